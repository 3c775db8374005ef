//go:build linux

package main

import (
	"context"
	"fmt"
	"slices"
	"testing"
	"time"

	"github.com/stretchr/testify/require"
)

// answered returns how many errors with this SQLSTATE the server returned through all proxies.
func (s *system) answered(state string) (times int) {
	for _, l := range s.links {
		times += l.Stats().Errors[state]
	}
	return times
}

// Each fault must actually reach the working processes, or the test would prove nothing. No job may be lost.
func TestSystemDatabaseErrorsLoseNothing(t *testing.T) {
	begin(t)
	s := assembled(t, config{Jobs: 3000, For: 10 * time.Second, Settle: 3 * time.Minute})
	done := make(chan struct{})
	go func() {
		defer close(done)
		s.callers.work(t.Context())
	}()
	for _, c := range []struct {
		kind  kind
		state string
	}{
		{databaseFailedOver, "25006"}, // a standby rejects writes
		{databaseFull, "53100"},
		{connectionsExceeded, "53300"},
		{backendsTerminated, "57P01"},
	} {
		until(t, "processes have connections", func() bool { return s.connections(t.Context()) > 0 })
		before := s.answered(c.state)
		awaitError := func() {
			until(t, fmt.Sprintf("%s is felt", c.kind), func() bool { return s.answered(c.state) > before })
		}
		s.server.beforeRepair = awaitError
		require.NoError(t, s.inflict(t.Context(), fault{Kind: c.kind, For: 1500 * time.Millisecond, Count: 100}))
		awaitError() // terminated backends need no repair
	}

	slowCtx, endSlow := context.WithCancel(t.Context())
	defer endSlow()
	slow := make(chan error, 1)
	go func() { slow <- s.inflict(slowCtx, fault{Kind: databaseSlow, For: patience}) }()
	until(t, "a backend stands still", s.someBackendIsStopped)
	pause(t.Context(), 1500*time.Millisecond)
	endSlow()
	if err := <-slow; err != nil {
		require.ErrorIs(t, err, context.Canceled)
	}

	<-done
	require.True(t, s.settle(t.Context()), s.standing(t.Context()))
	s.stopAll()
	r := &report{}
	require.NoError(t, s.account(t.Context(), r))
	require.Empty(t, r.Violations)
}

func (s *system) someBackendIsStopped() bool {
	pids, _ := s.server.backends(context.Background())
	return slices.ContainsFunc(pids, isStopped)
}

//go:build linux

package main

import (
	"testing"
	"time"

	"github.com/stretchr/testify/require"
)

// Commits hang while the standby is unavailable, so callers time out and retry. Every response they get must still hold on the
// standby, which is promoted with only the data it has.
func TestSystemNothingAcceptedIsMissingAfterAFailover(t *testing.T) {
	begin(t)
	s := assembled(t, config{Jobs: 1500, For: 5 * time.Second, Settle: patience, Failovers: 1})
	done := make(chan struct{})
	go func() {
		defer close(done)
		s.callers.work(t.Context())
	}()
	until(t, "jobs are accepted", func() bool { return s.callers.accepted.Load() > 0 })
	former := s.server.address()
	require.NoError(t, s.inflict(t.Context(), fault{Kind: standbyLeft, For: shortestAbsence}))
	require.NotEqual(t, former, s.server.address())
	<-done
	require.Positive(t, s.callers.lost.Load(), "somebody gave up")
	require.True(t, s.settle(t.Context()), s.standing(t.Context()))
	s.stopAll()
	r := &report{}
	require.NoError(t, s.account(t.Context(), r))
	t.Logf("\n%s", r)
	require.Empty(t, r.Violations)
}

// Connections to a vanished host never fail, so a component reaches the new primary only through its own timeouts.
func TestSystemEveryComponentReconnectsToANewPrimary(t *testing.T) {
	begin(t)
	s := assembled(t, config{Settle: patience, Failovers: 1})
	ids := s.schedule(t, "before", 5)
	for _, p := range s.parts() { // startup has its own, longer timeout: see dbpool.AwaitSchema
		until(t, p.name+" works", func() bool { return p.works(t.Context(), time.Time{}) })
	}
	require.NoError(t, s.inflict(t.Context(), fault{Kind: primaryVanished}))
	r := &report{}
	s.accountForComebacks(r)
	require.Len(t, r.Worst, len(s.parts()))
	require.Empty(t, r.Violations)
	ids = append(ids, s.schedule(t, "after", 5)...)
	until(t, "they are delivered", func() bool { return s.called(ids, 1) })
	requireKept(t, s)
}

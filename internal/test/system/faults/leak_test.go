//go:build linux

package main

import (
	"context"
	"math"
	"net/http"
	"sync"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/notifyq/notifyq/internal/test/faultproxy"
	"github.com/notifyq/notifyq/internal/test/level"
)

// No process is restarted here, so leaks accumulate: goroutines, files or connections over hundreds of reconnections, and memory
// over 20,000 jobs, their failing webhooks and 1,000 clients that disconnect mid-request.
func TestSystemNeitherWorkNorReconnectingLeaks(t *testing.T) {
	begin(t)
	scale := level.Size(1, 5)
	warmUp := 800 * scale
	s := assembled(t, config{Jobs: warmUp + 4000*scale, For: time.Duration(scale) * 2400 * time.Millisecond, Settle: 3 * time.Minute})
	onlyWorkers(t, s)
	s.callers.library = nil
	jobs := s.callers.wanted
	s.callers.wanted = warmUp
	s.callers.work(t.Context())
	require.True(t, s.settle(t.Context()), s.standing(t.Context()))
	before := s.leastUsage(t)

	s.callers.wanted = jobs
	letBe := s.receiver.temper.take(failing)
	var cutting sync.WaitGroup
	for _, p := range s.processes() {
		cutting.Go(func() { cutRepeatedly(t.Context(), p.link, 40*scale) })
	}
	cutting.Go(func() { s.callers.leave(t.Context(), 200*scale) })
	s.callers.work(t.Context())
	cutting.Wait()
	letBe()
	require.True(t, s.whileDraining(t.Context(), func(left backlog) bool { return left.Pending+left.Processing == 0 }), s.standing(t.Context()))
	for _, p := range s.processes() {
		was, now := before[p], usage{}
		const few, some = 5, 4 << 20
		recovered := s.whileDraining(t.Context(), func(backlog) bool {
			var err error
			now, err = usageOf(t.Context(), p)
			return err == nil && now.goroutines <= was.goroutines+few && now.files <= was.files+few && now.heap <= was.heap+some
		})
		require.True(t, recovered, "%s held %+v and holds %+v", p.name, was, now)
		t.Logf("%s held %+v and holds %+v", p.name, was, now)
		require.LessOrEqual(t, p.link.Stats().Conns, poolSize+ownConnections)
	}
}

// whileDraining waits for done as long as the backlog keeps shrinking, because the total time depends on the machine. The test
// does not wait for all events, which take another minute if their claims were interrupted.
func (s *system) whileDraining(ctx context.Context, done func(backlog) bool) bool {
	fewest, since := math.MaxInt, time.Now()
	for ; time.Since(since) < patience; pause(ctx, 100*time.Millisecond) {
		left, err := s.backlog(ctx)
		if err != nil {
			continue
		}
		if done(left) {
			return true
		}
		if work := 2*(left.Pending+left.Processing) + left.Events; work < fewest { // a job becomes an event
			fewest, since = work, time.Now()
		}
	}
	return false
}

// leastUsage returns each process's minimum resource use over a period in which idle connections close.
func (s *system) leastUsage(t *testing.T) map[*process]usage {
	t.Helper()
	least := map[*process]usage{}
	for end := time.Now().Add(6 * time.Second); time.Now().Before(end); pause(t.Context(), 100*time.Millisecond) {
		for _, p := range s.processes() {
			u, err := usageOf(t.Context(), p)
			require.NoError(t, err)
			if l, ok := least[p]; ok {
				u = usage{min(l.goroutines, u.goroutines), min(l.files, u.files), min(l.heap, u.heap)}
			}
			least[p] = u
		}
	}
	return least
}

// leave repeatedly replays a request and disconnects within a few milliseconds.
func (c *callers) leave(ctx context.Context, times int) {
	for i := range times {
		call, cancel := context.WithTimeout(ctx, time.Duration(1+i%8)*time.Millisecond)
		_, _, _ = c.ask(call, http.MethodPost, "/notifications", c.at(0).body())
		cancel()
	}
}

// cutRepeatedly cuts a process's connections each time it reconnects.
func cutRepeatedly(ctx context.Context, l *faultproxy.Proxy, times int) {
	for ; times > 0 && ctx.Err() == nil; pause(ctx, 10*time.Millisecond) {
		if l.Stats().Conns > 0 {
			l.Cut()
			times--
		}
	}
}

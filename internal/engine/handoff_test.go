package engine

import (
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/notifyq/notifyq/internal/policy/breaker"
	"github.com/notifyq/notifyq/internal/store"
)

// quietBoard has two slots and room for ten jobs for channels A and B, and has found nothing due.
func quietBoard() *board {
	b := boardOf(2, 10, LaneConfig{Channel: "A"}, LaneConfig{Channel: "B"})
	b.claimed(b.plan(time.Now(), true), nil, store.Turn{}, time.Now())
	return b
}

func TestHandoffIsReservedOnlyIfNoJobIsAhead(t *testing.T) {
	t.Parallel()
	for name, change := range map[string]func(b *board, l *lane){
		"there may be due jobs": func(_ *board, l *lane) { l.wake() },
		"a claim may fill the room": func(b *board, l *lane) {
			l.wake()
			require.Equal(t, 10-b.byChannel["B"].share.claimLeast, b.plan(time.Now(), true)[0].Limit)
		},
		"the last claim was cut short": func(_ *board, l *lane) { l.backlog = normal },
		"a job waits":                  func(b *board, _ *lane) { b.put([]*Job{jobOf("A", 1)}, time.Now()) },
		"a circuit is open": func(_ *board, l *lane) {
			l.providers[0].breaker.Failed(&breaker.Call{}, breaker.Failure{Cause: breaker.Misconfigured})
		},
		"the starts are paced": func(_ *board, l *lane) { l.pace.rate = 5 },
		"every permit is taken": func(b *board, _ *lane) {
			b.put([]*Job{jobOf("A", 1)}, time.Now())
			b.next(time.Now())
			b.concurrency = 1
		},
		"outcomes can't be written": func(b *board, _ *lane) { b.stall(true) },
		"the worker stops":          func(b *board, _ *lane) { b.drain() },
	} {
		b := quietBoard()
		change(b, b.byChannel["A"])
		require.Empty(t, b.reserve(map[string]int{"A": 1}, time.Now()), name)
	}
	require.Equal(t, map[string]int{"A": 1}, quietBoard().reserve(map[string]int{"A": 1, "C": 1}, time.Now()))
}

func TestHandoffIsReservedBehindShortBacklog(t *testing.T) {
	t.Parallel()
	b := quietBoard()
	a, began := b.byChannel["A"], time.Now()
	for range 3 {
		b.put([]*Job{jobOf("A", 1)}, began)
		j, _ := b.next(began)
		b.finish(j, began)
	}
	b.put([]*Job{jobOf("A", 1)}, began)
	a.wake()
	require.Empty(t, b.reserve(map[string]int{"A": 3}, began), "three pass in a moment, and one is before them")
	require.NotEmpty(t, b.reserve(map[string]int{"A": 2}, began))
	require.Empty(t, b.reserve(map[string]int{"A": 1}, began), "those that are promised come before it, too")
	b.endHandoff(nil, map[string]int{"A": 2}, began)
	require.NotEmpty(t, b.reserve(map[string]int{"A": 1}, began.Add(rateWindow)))
	b.endHandoff(nil, map[string]int{"A": 1}, began)
	require.Empty(t, b.reserve(map[string]int{"A": 1}, began.Add(2*rateWindow)), "nothing has passed of late")
}

// Handoffs can keep the board full, which would stop claims although an urgent job may be due.
func TestClaimsRunPeriodicallyWhenBoardIsFull(t *testing.T) {
	t.Parallel()
	b := boardOf(1, 10, LaneConfig{Channel: "A"})
	now := time.Now()
	b.claimed(b.plan(now, true), nil, store.Turn{}, now)
	b.poll = time.Hour
	require.NotEmpty(t, b.reserve(map[string]int{"A": 5}, now))
	b.endHandoff([]*Job{jobOf("A", 1), jobOf("A", 1), jobOf("A", 1), jobOf("A", 1), jobOf("A", 1)}, map[string]int{"A": 5}, now)
	for range 3 {
		b.put([]*Job{jobOf("A", 1)}, now)
	}
	b.wantMore()
	require.Empty(t, b.plan(now.Add(rateWindow/2), true))
	require.NotEmpty(t, b.plan(now.Add(rateWindow), true))
}

func TestReservedSlotsCountAgainstCapacity(t *testing.T) {
	t.Parallel()
	b := quietBoard()
	a, now := b.byChannel["A"], time.Now()
	require.Empty(t, b.reserve(map[string]int{"A": 6}, now), "half is left to claims")
	require.NotEmpty(t, b.reserve(map[string]int{"A": 5}, now))
	require.Empty(t, b.reserve(map[string]int{"A": 1}, now))
	a.wake()
	plans := b.plan(now, true)
	require.Equal(t, 5-b.byChannel["B"].share.claimLeast, plans[0].Limit, "and B's own part to it")
	b.claimed(plans, nil, store.Turn{}, now)

	jobs := []*Job{jobOf("A", 2), jobOf("A", 2)}
	require.Empty(t, b.endHandoff(jobs, map[string]int{"A": 5}, now))
	require.Equal(t, 2, a.claimed)
	require.Zero(t, b.promised)
	j, direct := b.next(now)
	require.Same(t, jobs[0], j)
	require.True(t, direct)
}

func TestDrainWaitsForLastHandoff(t *testing.T) {
	t.Parallel()
	b := quietBoard()
	room := map[string]int{"A": 1}
	require.NotEmpty(t, b.reserve(room, time.Now()))
	require.NotEmpty(t, b.reserve(room, time.Now()))
	b.drain()
	b.endHandoff(nil, room, time.Now())
	select {
	case <-b.settled:
		t.Fatal("one is left")
	default:
	}
	b.endHandoff(nil, room, time.Now())
	<-b.settled
	require.Nil(t, b.reserve(room, time.Now()))
}

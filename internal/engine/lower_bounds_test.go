package engine

import (
	"context"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/notifyq/notifyq/internal/base/timing"
	"github.com/notifyq/notifyq/internal/maintenance"
	"github.com/notifyq/notifyq/internal/store"
)

func TestLowerBoundsNeverHideAKnownJob(t *testing.T) {
	t.Parallel()
	cj, now := newTestJobs(1, 10, ChannelConfig{Channel: "A"}), time.Now()
	ch := cj.byChannel["A"]
	found := func(at time.Time) []store.Oldest { return []store.Oldest{{Channel: "A", Priority: normal, At: at}} }
	lowerBound := func() time.Time {
		p := channelPlan{channel: ch, fullScan: true}
		p.add(store.Range{Priority: normal})
		return p.Ranges[0].LowerBound
	}
	require.False(t, cj.setLowerBounds(found(now)))
	require.Equal(t, now, lowerBound())
	require.True(t, cj.setLowerBounds(found(now.Add(-time.Minute))), "a late commit needs a claim")

	cj.beginLowerBoundSearch()
	j := jobOf("A", normal)
	j.NextAttemptAt = now.Add(-time.Hour)
	ch.rewind(j)
	require.True(t, lowerBound().Before(j.NextAttemptAt))
	cj.setLowerBounds(found(now))
	require.True(t, lowerBound().Before(j.NextAttemptAt), "the search saw the job while it was claimed")

	cj.beginLowerBoundSearch()
	cj.setLowerBounds(found(now))
	require.Equal(t, now, lowerBound())

	p := channelPlan{Lane: store.Lane{Limit: 10}, channel: ch, fullScan: true}
	p.add(store.Range{Priority: normal, Limit: 10})
	p.advance(nil, now.Add(time.Minute), now)
	require.Equal(t, now, lowerBound(), "the claims of a paused channel find nothing")

	require.True(t, cj.setLowerBounds(nil))
	require.Zero(t, lowerBound())
}

// lowerBoundBubble runs the task with searches that take a given time.
type lowerBoundBubble struct {
	claimer        *claimer
	took, searches atomic.Int64
}

func inLowerBoundBubble(t *testing.T, test func(t *testing.T, b *lowerBoundBubble, cj *claimedJobs)) {
	synctest.Test(t, func(t *testing.T) {
		e := &Engine{jobs: newTestJobs(1, 10, ChannelConfig{Channel: "A"}), searchLowerBounds: make(chan struct{}, 1)}
		b := &lowerBoundBubble{claimer: &claimer{engine: e}}
		b.took.Store(int64(slowScan))
		s := &lowerBoundSearch{jobs: e.jobs, oldestDue: func(ctx context.Context, _ []string) ([]store.Oldest, time.Duration, error) {
			b.searches.Add(1)
			took := time.Duration(b.took.Load())
			timing.Sleep(ctx, took)
			return []store.Oldest{{Channel: "A", Priority: normal, At: time.Now()}}, took, nil
		}}
		task := e.lowerBoundTask()
		task.Step = s.step
		go maintenance.Run(t.Context(), []maintenance.Task{task}, func() float64 { return 0.5 })
		time.Sleep(time.Second)
		require.True(t, e.jobs.usesLowerBounds())
		b.searches.Store(0)
		test(t, b, e.jobs)
	})
}

// claimEvery makes fast claims for ten seconds, and returns the number of searches.
func (b *lowerBoundBubble) claimEvery(gap time.Duration) int64 {
	for range 10 * time.Second / gap {
		b.claimer.noteScan(false, 0, 0)
		time.Sleep(gap)
	}
	return b.searches.Swap(0)
}

func TestLowerBoundsAreSearchedOnlyAsOftenAsTheyAreUsed(t *testing.T) {
	t.Parallel()
	inLowerBoundBubble(t, func(t *testing.T, b *lowerBoundBubble, _ *claimedJobs) {
		require.EqualValues(t, 10, b.claimEvery(time.Second))
		require.InDelta(t, int(10*time.Second/(lowerBoundShare*slowScan)), b.claimEvery(time.Millisecond), 2)
		b.took.Store(int64(time.Millisecond)) // the snapshot has ended
		require.LessOrEqual(t, b.claimEvery(time.Millisecond), int64(2))
	})
}

func TestADelayedSearchDoesNotHideLateCommits(t *testing.T) {
	t.Parallel()
	inLowerBoundBubble(t, func(t *testing.T, b *lowerBoundBubble, cj *claimedJobs) {
		b.took.Store(int64(time.Minute))
		b.claimer.noteScan(true, 0, 0)
		time.Sleep(2 * lowerBoundPatience)
		require.False(t, cj.usesLowerBounds())
		require.Len(t, cj.kick, 1, "the next poll may be far away")

		b.took.Store(int64(slowScan))
		time.Sleep(time.Minute)
		b.searches.Store(0)
		require.EqualValues(t, 10, b.claimEvery(time.Second), "one stall does not delay the next searches")
	})
}

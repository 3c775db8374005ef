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

func TestFloorsNeverHideAKnownJob(t *testing.T) {
	t.Parallel()
	cj, now := newTestJobs(1, 10, ChannelConfig{Channel: "A"}), time.Now()
	ch := cj.byChannel["A"]
	found := func(at time.Time) []store.Oldest { return []store.Oldest{{Channel: "A", Priority: normal, At: at}} }
	floor := func() time.Time {
		p := channelPlan{channel: ch, full: true}
		p.add(store.Range{Priority: normal})
		return p.Ranges[0].Floor
	}
	require.False(t, cj.setFloors(found(now)))
	require.Equal(t, now, floor())
	require.True(t, cj.setFloors(found(now.Add(-time.Minute))), "a late commit needs a claim")

	cj.beginFloorSearch()
	j := jobOf("A", normal)
	j.NextAttemptAt = now.Add(-time.Hour)
	ch.rewind(j)
	require.True(t, floor().Before(j.NextAttemptAt))
	cj.setFloors(found(now))
	require.True(t, floor().Before(j.NextAttemptAt), "the search saw the job while it was claimed")

	cj.beginFloorSearch()
	cj.setFloors(found(now))
	require.Equal(t, now, floor())

	p := channelPlan{Lane: store.Lane{Limit: 10}, channel: ch, full: true}
	p.add(store.Range{Priority: normal, Limit: 10})
	p.advance(nil, now.Add(time.Minute), now)
	require.Equal(t, now, floor(), "the claims of a paused channel find nothing")

	require.True(t, cj.setFloors(nil))
	require.Zero(t, floor())
}

// floorBubble runs the task with searches that take a given time.
type floorBubble struct {
	claimer        *claimer
	took, searches atomic.Int64
}

func inFloorBubble(t *testing.T, test func(t *testing.T, b *floorBubble, cj *claimedJobs)) {
	synctest.Test(t, func(t *testing.T) {
		e := &Engine{jobs: newTestJobs(1, 10, ChannelConfig{Channel: "A"}), searchFloors: make(chan struct{}, 1)}
		b := &floorBubble{claimer: &claimer{e: e}}
		b.took.Store(int64(slowScan))
		s := &floorSearch{jobs: e.jobs, oldestDue: func(ctx context.Context, _ []string) ([]store.Oldest, time.Duration, error) {
			b.searches.Add(1)
			took := time.Duration(b.took.Load())
			timing.Sleep(ctx, took)
			return []store.Oldest{{Channel: "A", Priority: normal, At: time.Now()}}, took, nil
		}}
		task := e.floorTask()
		task.Step = s.step
		go maintenance.Run(t.Context(), []maintenance.Task{task}, func() float64 { return 0.5 })
		time.Sleep(time.Second)
		require.True(t, e.jobs.usesFloors())
		b.searches.Store(0)
		test(t, b, e.jobs)
	})
}

// claimEvery makes fast claims for ten seconds, and returns the number of searches.
func (b *floorBubble) claimEvery(gap time.Duration) int64 {
	for range 10 * time.Second / gap {
		b.claimer.noteScan(false, 0, 0)
		time.Sleep(gap)
	}
	return b.searches.Swap(0)
}

func TestFloorsAreSearchedOnlyAsOftenAsTheyAreUsed(t *testing.T) {
	t.Parallel()
	inFloorBubble(t, func(t *testing.T, b *floorBubble, _ *claimedJobs) {
		require.EqualValues(t, 10, b.claimEvery(time.Second))
		require.InDelta(t, int(10*time.Second/(floorShare*slowScan)), b.claimEvery(time.Millisecond), 2)
		b.took.Store(int64(time.Millisecond)) // the snapshot has ended
		require.LessOrEqual(t, b.claimEvery(time.Millisecond), int64(2))
	})
}

func TestADelayedSearchDoesNotHideLateCommits(t *testing.T) {
	t.Parallel()
	inFloorBubble(t, func(t *testing.T, b *floorBubble, cj *claimedJobs) {
		b.took.Store(int64(time.Minute))
		b.claimer.noteScan(true, 0, 0)
		time.Sleep(2 * floorPatience)
		require.False(t, cj.usesFloors())
		require.Len(t, cj.kick, 1, "the next poll may be far away")

		b.took.Store(int64(slowScan))
		time.Sleep(time.Minute)
		b.searches.Store(0)
		require.EqualValues(t, 10, b.claimEvery(time.Second), "one stall does not delay the next searches")
	})
}

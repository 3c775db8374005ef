package engine

import (
	"testing"
	"time"

	"github.com/google/uuid"
	"github.com/stretchr/testify/require"

	"github.com/notifyq/notifyq/internal/base/timing"
	"github.com/notifyq/notifyq/internal/policy/breaker"
	"github.com/notifyq/notifyq/internal/store"
)

func boardOf(concurrency, batch int, lanes ...LaneConfig) *board {
	for i := range lanes {
		lanes[i].Concurrency = max(lanes[i].Concurrency, concurrency)
		lanes[i].Timeout = time.Second
	}
	return newBoard(Config{
		Lanes: lanes, Concurrency: concurrency, BatchSize: batch, Lease: time.Minute,
		Pauses: breaker.Pauses{First: time.Second, Max: 4 * time.Second}, Random: func() float64 { return 0 },
	})
}

// put adds jobs as a claim would, and returns those that are to be released.
func (b *board) put(jobs []*Job, now time.Time) (surplus []*Job) {
	for _, l := range b.lanes {
		surplus = append(surplus, b.add(l, ofChannel(jobs, l.Channel), now)...)
	}
	return surplus
}

func jobOf(channel string, priority int16) *Job {
	j := &Job{Claimed: new(store.Claimed), claimedAt: time.Now(), leaseFrom: time.Now(), leaseFor: time.Minute}
	j.ID, j.Channel, j.Priority = uuid.New(), channel, priority
	return j
}

func TestHighPriorityOvertakesPrefetchedJobs(t *testing.T) {
	t.Parallel()
	b := boardOf(1, 10, LaneConfig{Channel: "A"}, LaneConfig{Channel: "B"})
	low, normal, high := jobOf("A", 1), jobOf("B", 2), jobOf("A", 3)
	b.put([]*Job{low, normal}, time.Now())
	b.put([]*Job{high}, time.Now())
	var got []*Job
	for j, _ := b.next(time.Now()); j != nil; j, _ = b.finish(j, time.Now()) {
		got = append(got, j)
	}
	require.Equal(t, []*Job{high, normal, low}, got)
}

func TestChannelsOfEqualPriorityAlternate(t *testing.T) {
	t.Parallel()
	b := boardOf(1, 20, LaneConfig{Channel: "A"}, LaneConfig{Channel: "B"})
	for range 3 {
		b.put([]*Job{jobOf("A", 2)}, time.Now())
	}
	for range 3 {
		b.put([]*Job{jobOf("B", 2)}, time.Now())
	}
	var got string
	for j, _ := b.next(time.Now()); j != nil; j, _ = b.finish(j, time.Now()) {
		got += j.Channel
	}
	require.Equal(t, "ABABAB", got)
}

// No channel takes the whole batch or all slots, however many there are.
func TestChannelLeavesRoomForTheOthers(t *testing.T) {
	t.Parallel()
	for _, c := range []struct{ lanes, concurrency, batch int }{{1, 10, 100}, {2, 10, 100}, {3, 4, 20}, {5, 5, 5}, {4, 1, 1}} {
		var lanes []LaneConfig
		for i := range c.lanes {
			lanes = append(lanes, LaneConfig{Channel: string(rune('A' + i))})
		}
		b := boardOf(c.concurrency, c.batch, lanes...)
		for _, l := range b.lanes {
			if c.concurrency >= c.lanes {
				require.Equal(t, 1, l.share.runLeast)
			}
			if c.batch >= c.lanes {
				require.Positive(t, l.share.claimLeast)
				require.LessOrEqual(t, c.lanes*l.share.claimLeast, c.batch)
			}
		}
	}
}

func TestOnlyProbesPassAnOpenCircuit(t *testing.T) {
	t.Parallel()
	b := boardOf(1, 10, LaneConfig{Channel: "A"}, LaneConfig{Channel: "B"})
	now := time.Now()
	first := jobOf("A", 2)
	b.put([]*Job{first}, now)
	b.next(now)
	v := b.judge(first, &Result{Class: ClassMisconfigured}, now)
	require.True(t, v.Held)
	b.finish(first, now)
	b.recorded([]outcome{{job: first}})
	a, other := jobOf("A", 2), jobOf("B", 2)
	require.Equal(t, []*Job{a}, b.put([]*Job{a, other}, now))
	j, _ := b.next(now)
	require.Equal(t, other, j)
	require.Len(t, b.jobs, 2, "its release is still to be written")
	b.recorded([]outcome{{job: a}})
	require.Zero(t, b.byChannel["A"].claimed)
	probe := jobOf("A", 2)
	probe.probe, probe.provider = true, b.byChannel["A"].providers[0]
	require.Empty(t, b.put([]*Job{probe}, now))
}

// The monotonic clock may stop while the machine is suspended, and the wall clock may be set back.
func TestElapsedUsesClockThatAdvancedMore(t *testing.T) {
	t.Parallel()
	var clock *timing.Clock
	from := time.Now()
	slept := from.Round(0).Add(time.Hour) // no monotonic reading: an hour has passed on the wall clock
	require.Equal(t, time.Hour, clock.Elapsed(from, slept))
	to := from.Add(time.Minute)
	require.Equal(t, time.Minute, clock.Elapsed(from, to))
	j := jobOf("A", 2)
	j.lane = &lane{needLease: 30 * time.Second}
	require.False(t, j.needsStarter(time.Now()))
	require.True(t, j.needsStarter(slept), "after a sleep the lease is not to be trusted")
}

func TestAtMostOnceJobIsMarkedBeforeItStarts(t *testing.T) {
	t.Parallel()
	j := jobOf("A", 2)
	j.lane = &lane{}
	j.Park = true
	require.True(t, j.needsStarter(time.Now()))
	j.marked = true
	require.False(t, j.needsStarter(time.Now()))
}

func TestAdmissionExpiresAfterSlack(t *testing.T) {
	t.Parallel()
	j := jobOf("A", 2)
	j.lane = &lane{slack: 40 * time.Millisecond}
	now := time.Now()
	require.True(t, j.needsStarter(now))
	j.admittedAt = now
	require.False(t, j.needsStarter(now.Add(40*time.Millisecond)))
	require.True(t, j.needsStarter(now.Add(41*time.Millisecond)))
}

func TestJobIsSettledOnlyOnce(t *testing.T) {
	t.Parallel()
	j := jobOf("A", 2)
	require.True(t, j.settle())
	require.False(t, j.settle())
}

func TestFifoReturnsItemsInOrder(t *testing.T) {
	t.Parallel()
	var f fifo
	a, b, c := jobOf("A", 2), jobOf("A", 2), jobOf("A", 2)
	for _, j := range []*Job{a, b, c} {
		f.push(j)
	}
	require.Equal(t, a, f.pop())
	require.True(t, f.remove(b))
	require.False(t, f.remove(a), "it is out already")
	require.Equal(t, 1, f.len())
	require.Equal(t, c, f.pop())
	require.Zero(t, f.len())
	require.Zero(t, f.head, "and the memory too")
}

func TestPacerSpacesStartsWithMinimalBurst(t *testing.T) {
	t.Parallel()
	p := pacer{rate: 10}
	now := time.Now()
	require.True(t, p.ready(now))
	p.take(now)
	require.False(t, p.ready(now.Add(99*time.Millisecond)), "nor does the first start bring the second forward")
	require.True(t, p.ready(now.Add(100*time.Millisecond)))
	p.take(now.Add(115 * time.Millisecond))
	require.True(t, p.ready(now.Add(200*time.Millisecond)), "a timer that is late does not move what follows")
	now = now.Add(time.Hour)
	p.take(now)
	require.False(t, p.ready(now.Add(99*time.Millisecond)), "an idle hour does not allow a burst")
	p.refund()
	require.True(t, p.ready(now), "what did not start does not count")
}

package engine

import (
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/notifyq/notifyq/internal/store"
)

func TestBatchFollowsThroughput(t *testing.T) {
	t.Parallel()
	cj := newClaimedJobs(Config{
		Channels: []ChannelConfig{{Channel: "A", Concurrency: 10}, {Channel: "B", Concurrency: 10}}, Concurrency: 10, BatchSize: 100, MaxBatchSize: 10_000,
		PollInterval: time.Second, Lease: time.Minute, Random: func() float64 { return 0 },
	})
	now := time.Now()
	delivered := func(jobs int) {
		for range jobs {
			cj.byChannel["A"].deliveries.add(now)
		}
		cj.plan(now, true)
	}
	delivered(50)
	require.Equal(t, 200, cj.batch.size)
	delivered(950)
	require.Equal(t, 2100, cj.batch.size)
	require.Equal(t, 2100, cj.byChannel["A"].share.maxClaimed)
	require.Equal(t, 100, cj.byChannel["B"].share.maxClaimed, "a slow channel must not keep jobs from other workers")
	delivered(100_000)
	require.Equal(t, 10_000, cj.batch.size)

	now = now.Add(shrinkAfter / 2)
	delivered(0)
	require.Equal(t, 10_000, cj.batch.size, "deliveries may end in bursts")
	now = now.Add(shrinkAfter)
	delivered(0)
	require.Equal(t, 100, cj.batch.size)
}

func TestConfiguredBatchSizeIsFixed(t *testing.T) {
	t.Parallel()
	cj := newClaimedJobs(Config{
		Channels: []ChannelConfig{{Channel: "A", Concurrency: 10}}, Concurrency: 10, BatchSize: 100,
		PollInterval: time.Second, Lease: time.Minute, Random: func() float64 { return 0 },
	})
	now := time.Now()
	for range 1000 {
		cj.channels[0].deliveries.add(now)
	}
	cj.plan(now, true)
	require.Equal(t, 100, cj.batch.size)
}

func TestLargeConfiguredBatchIsFilledOnlyAtHighThroughput(t *testing.T) {
	t.Parallel()
	for delivered, want := range map[int]int{0: 1012, 200: 1412, 5000: 8000} {
		cj := newTestJobs(10, 8000, ChannelConfig{Channel: "A", Concurrency: 10})
		now := time.Now()
		for range delivered {
			cj.channels[0].deliveries.add(now)
		}
		cj.plan(now, true)
		require.Equal(t, want, cj.channels[0].share.maxClaimed, "after %d deliveries", delivered)
	}
}

func TestLargeConfiguredBatchAllowsConcurrentCallsOfASlowHook(t *testing.T) {
	t.Parallel()
	cj := newTestJobs(100, 8000, ChannelConfig{Channel: "A", Concurrency: 100})
	ch, now := cj.channels[0], time.Now()
	ch.hooks = store.HookResolve
	ch.priorities[low].hooks = hookState{calls: 1, unreserved: maxJobsPerHookCall, slow: true}
	cj.batch.resize(now)
	withUsers := &partition{DuePartition: store.DuePartition{Partition: store.Partition{Subqueue: store.HookResolve.AppendTo("")}}}
	require.True(t, newAllowance(&cj.slots, ch, low, now).allowsHooks(withUsers))
}

// No channel takes the whole batch or all slots, however many there are.
func TestChannelLeavesRoomForTheOthers(t *testing.T) {
	t.Parallel()
	for _, c := range []struct{ channels, concurrency, batch int }{{1, 10, 100}, {2, 10, 100}, {3, 4, 20}, {5, 5, 5}, {4, 1, 1}} {
		var channels []ChannelConfig
		for i := range c.channels {
			channels = append(channels, ChannelConfig{Channel: string(rune('A' + i))})
		}
		cj := newTestJobs(c.concurrency, c.batch, channels...)
		for _, ch := range cj.channels {
			if c.concurrency >= c.channels {
				require.Equal(t, 1, ch.share.minRunning)
			}
			if c.batch >= c.channels {
				require.Positive(t, ch.share.minClaimed)
				require.LessOrEqual(t, c.channels*ch.share.minClaimed, c.batch)
			}
		}
	}
}

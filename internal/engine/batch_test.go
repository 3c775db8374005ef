package engine

import (
	"testing"
	"time"

	"github.com/stretchr/testify/require"
)

func TestBatchFollowsThroughput(t *testing.T) {
	t.Parallel()
	b := newBoard(Config{
		Lanes: []LaneConfig{{Channel: "A", Concurrency: 10}, {Channel: "B", Concurrency: 10}}, Concurrency: 10, BatchSize: 100, BatchMost: 10_000,
		PollInterval: time.Second, Lease: time.Minute, Random: func() float64 { return 0 },
	})
	now := time.Now()
	delivered := func(jobs int) {
		for range jobs {
			b.byChannel["A"].deliveries.add(now)
		}
		b.plan(now, true)
	}
	delivered(50)
	require.Equal(t, 200, b.batch)
	delivered(950)
	require.Equal(t, 2100, b.batch)
	require.Equal(t, 2100, b.byChannel["A"].share.claimMost)
	require.Equal(t, 100, b.byChannel["B"].share.claimMost, "a slow channel must not keep jobs from other workers")
	delivered(100_000)
	require.Equal(t, 10_000, b.batch)

	now = now.Add(shrinkAfter / 2)
	delivered(0)
	require.Equal(t, 10_000, b.batch, "deliveries may end in bursts")
	now = now.Add(shrinkAfter)
	delivered(0)
	require.Equal(t, 100, b.batch)
}

func TestConfiguredBatchSizeIsFixed(t *testing.T) {
	t.Parallel()
	b := newBoard(Config{
		Lanes: []LaneConfig{{Channel: "A", Concurrency: 10}}, Concurrency: 10, BatchSize: 100,
		PollInterval: time.Second, Lease: time.Minute, Random: func() float64 { return 0 },
	})
	now := time.Now()
	for range 1000 {
		b.lanes[0].deliveries.add(now)
	}
	b.plan(now, true)
	require.Equal(t, 100, b.batch)
}

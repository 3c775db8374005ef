package engine

import (
	"testing"
	"time"

	"github.com/stretchr/testify/require"
)

func TestOnlyJobsThatLackASlotCountAsWaitingForOne(t *testing.T) {
	t.Parallel()
	for name, c := range map[string]struct {
		jobs   int
		change func(cj *claimedJobs, ch *channelState, now time.Time)
		want   bool
	}{
		"a backlog":  {jobs: 20, want: true},
		"no backlog": {jobs: 4},
		"a backlog in the database": {
			jobs:   4,
			change: func(_ *claimedJobs, ch *channelState, _ time.Time) { ch.backlogPriority = normal },
			want:   true,
		},
		"a slot is free": {
			jobs:   20,
			change: func(cj *claimedJobs, ch *channelState, _ time.Time) { cj.returnSlotLocked(ch.slots[0]) },
		},
		"the channel's own concurrency": {
			jobs:   20,
			change: func(cj *claimedJobs, _ *channelState, _ time.Time) { cj.slots.concurrency = 10 },
		},
		"a send rate": {
			jobs:   20,
			change: func(_ *claimedJobs, ch *channelState, _ time.Time) { ch.sendRate = rateLimiter{rate: 1, shared: true} },
		},
		"an open circuit": {
			jobs: 20,
			change: func(cj *claimedJobs, ch *channelState, now time.Time) {
				require.True(t, cj.observeCall(ch.slots[0], &Result{Class: ClassMisconfigured}, now).CircuitOpen)
			},
		},
		"payload memory": {
			jobs: 20,
			change: func(cj *claimedJobs, ch *channelState, _ time.Time) {
				next := ch.priorities[normal].queues[0].front()
				next.Packed = true
				next.packed = new(packedPayload)
				next.packed.manifest.Bytes = 1
				cj.memory[smallPayloads].free = 0
			},
		},
		"slow admissions": {
			jobs: 20,
			change: func(_ *claimedJobs, ch *channelState, _ time.Time) {
				ch.slots[0].state = starting
				ch.slots[1].state = starting
			},
		},
		"outcomes cannot be written": {
			jobs:   20,
			change: func(cj *claimedJobs, _ *channelState, _ time.Time) { cj.stalled = true },
		},
	} {
		cj := newTestJobs(4, 100, ChannelConfig{Channel: "EMAIL"})
		ch := cj.channels[0]
		now := time.Now()
		require.Empty(t, cj.put(tenantJobs(c.jobs, "EMAIL", "", normal), now))
		cj.markRunning(now, startAll(cj, now)...)
		if c.change != nil {
			c.change(cj, ch, now)
		}

		cj.sampleSlotWaits(now.Add(-watchEvery), now)
		require.Equal(t, c.want, ch.slotWait.value(now) > 0, name)
	}
}

func TestAWaitForSlotsMustLastAndEndsByItself(t *testing.T) {
	t.Parallel()
	var wait slotWait
	now := time.Now()
	repeat := func(seconds int, waiting time.Duration) time.Duration {
		for range seconds {
			now = now.Add(time.Second)
			wait.add(now.Add(-waiting), now)
		}
		return wait.value(now)
	}

	require.Less(t, repeat(600, 600*time.Millisecond), longSlotWait, "slots are often free, as between slow claims")
	require.Less(t, repeat(3, time.Second), longSlotWait, "a burst")
	require.GreaterOrEqual(t, repeat(600, 800*time.Millisecond), longSlotWait)
	require.Less(t, wait.value(now.Add(3*time.Second)), longSlotWait)
}

package engine

import (
	"fmt"
	"slices"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/notifyq/notifyq/internal/store"
)

// This is the example at the top of slots.go.
func TestSlotsExample(t *testing.T) {
	t.Parallel()
	cj := newTestJobs(6, 100, ChannelConfig{Channel: "EMAIL"}, ChannelConfig{Channel: "SMS"})
	now := time.Now()
	for _, ch := range cj.channels {
		ch.highSlot = true
		ch.highSeenAt = now
	}
	add := func(jobs []*Job) []*Job {
		require.Empty(t, cj.put(jobs, now))
		return startAll(cj, now)
	}

	a := tenantJobs(10, "EMAIL", "A", normal)
	b := tenantJobs(10, "EMAIL", "B", normal)
	c := tenantJobs(10, "EMAIL", "C", low)
	require.Equal(t, jobIDs([]*Job{a[0], b[0], a[1], b[1]}), jobIDs(add(slices.Concat(c, a, b))), "step 1")

	require.Equal(t, "A", cj.byChannel["EMAIL"].priorities[normal].queues[0].partition.Tenant, "step 2: whose turn it is")
	next, _ := cj.finish(b[0], now)
	require.Same(t, b[2], next, "step 2")

	codes := tenantJobs(2, "EMAIL", "A", high)
	require.Equal(t, jobIDs(codes[:1]), jobIDs(add(codes)), "step 3")

	next, _ = cj.finish(a[0], now)
	require.Nil(t, next, "step 4")

	code := tenantJobs(1, "EMAIL", "B", high)
	require.Equal(t, jobIDs(code), jobIDs(add(code)), "step 5")

	text := tenantJobs(1, "SMS", "C", low)
	require.Equal(t, jobIDs(text), jobIDs(add(text)), "step 6")
	require.Equal(t, 6, cj.slots.active)
}

func TestHighPriorityOvertakesPrefetchedJobs(t *testing.T) {
	t.Parallel()
	cj := newTestJobs(1, 10, ChannelConfig{Channel: "A"}, ChannelConfig{Channel: "B"})
	low := jobOf("A", 1)
	normal := jobOf("B", 2)
	high := jobOf("A", 3)
	cj.put([]*Job{low, normal}, time.Now())
	cj.put([]*Job{high}, time.Now())
	var got []*Job
	for j, _ := cj.takeNext(time.Now()); j != nil; j, _ = cj.finish(j, time.Now()) {
		got = append(got, j)
	}
	require.Equal(t, []*Job{high, normal, low}, got)
}

func TestChannelsOfEqualPriorityAlternate(t *testing.T) {
	t.Parallel()
	cj := newTestJobs(1, 20, ChannelConfig{Channel: "A"}, ChannelConfig{Channel: "B"})
	for range 3 {
		cj.put([]*Job{jobOf("A", 2)}, time.Now())
	}
	for range 3 {
		cj.put([]*Job{jobOf("B", 2)}, time.Now())
	}
	var got string
	for j, _ := cj.takeNext(time.Now()); j != nil; j, _ = cj.finish(j, time.Now()) {
		got += j.Channel
	}
	require.Equal(t, "ABABAB", got)
}

// With fewer slots than channels none can be reserved, but every channel is served.
func TestChannelsAlternateWhenSlotsAreFewerThanChannels(t *testing.T) {
	t.Parallel()
	for _, c := range []struct{ batch, channels int }{{1, 2}, {1, 3}, {2, 3}, {2, 5}, {4, 5}, {5, 5}, {4, 9}} {
		t.Run(fmt.Sprintf("%d of %d", c.batch, c.channels), func(t *testing.T) {
			t.Parallel()
			var channels []ChannelConfig
			for i := range c.channels {
				channels = append(channels, ChannelConfig{Channel: fmt.Sprintf("C%d", i), Concurrency: c.batch})
			}
			cj := newTestJobs(c.batch, c.batch, channels...)
			claimed := make(map[string]int)
			now := time.Now()
			for range 200 {
				now = now.Add(time.Minute)
				plans := cj.plan(now, true)
				var jobs []*Job
				for _, p := range plans {
					claimed[p.Channel] += p.Limit
					for range p.Limit {
						jobs = append(jobs, jobOf(p.Channel, 2))
					}
				}
				cj.addClaimed(plans, jobs, store.ClaimLock{}, now)
				for j, _ := cj.takeNext(now); j != nil; {
					next, _ := cj.finish(j, now)
					cj.removeRecorded([]outcome{{job: j}})
					j = next
				}
			}
			for _, cc := range channels {
				require.Greater(t, claimed[cc.Channel], 200*c.batch/c.channels/2, "%v", claimed)
			}
		})
	}
}

package engine

import (
	"testing"
	"time"

	"github.com/google/uuid"
	"github.com/stretchr/testify/require"

	"github.com/notifyq/notifyq/internal/policy/breaker"
	"github.com/notifyq/notifyq/internal/store"
)

func newTestJobs(concurrency, batch int, channels ...ChannelConfig) *claimedJobs {
	for i := range channels {
		channels[i].Concurrency = max(channels[i].Concurrency, concurrency)
		channels[i].Timeout = time.Second
	}
	return newClaimedJobs(Config{
		Channels: channels, Concurrency: concurrency, BatchSize: batch, Lease: time.Minute,
		Cooldown: breaker.Cooldown{First: time.Second, Max: 4 * time.Second}, Random: func() float64 { return 0 },
	})
}

// put adds jobs as a claim would, and returns those that are to be released.
func (cj *claimedJobs) put(jobs []*Job, now time.Time) (surplus []*Job) {
	for _, ch := range cj.channels {
		surplus = append(surplus, cj.addLocked(ch, jobsOfChannel(jobs, ch.Channel), now)...)
	}
	return surplus
}

func jobOf(channel string, priority int16) *Job {
	j := &Job{Claimed: new(store.Claimed), claimedAt: time.Now(), leaseFrom: time.Now(), leaseFor: time.Minute}
	j.ID = uuid.New()
	j.Channel = channel
	j.Priority = priority
	return j
}

// tenantJobs returns n jobs of a tenant, all to one domain.
func tenantJobs(n int, channel, tenant string, priority int16) []*Job {
	jobs := make([]*Job, n)
	for i := range jobs {
		jobs[i] = jobOf(channel, priority)
		jobs[i].Tenant = tenant
		jobs[i].traits = breaker.TraitsOf(tenant, "user@example.com")
	}
	return jobs
}

// startAll returns the jobs that get a slot, in order.
func startAll(cj *claimedJobs, now time.Time) (started []*Job) {
	for j, _ := cj.takeNext(now); j != nil; j, _ = cj.takeNext(now) {
		started = append(started, j)
	}
	return started
}

func TestOnlyProbesPassAnOpenCircuit(t *testing.T) {
	t.Parallel()
	cj := newTestJobs(1, 10, ChannelConfig{Channel: "A"}, ChannelConfig{Channel: "B"})
	now := time.Now()
	first := jobOf("A", 2)
	cj.put([]*Job{first}, now)
	cj.takeNext(now)
	v := cj.observeCall(first, &Result{Class: ClassMisconfigured}, now)
	require.True(t, v.CircuitOpen)
	cj.finish(first, now)
	cj.removeRecorded([]outcome{{job: first}})
	a, other := jobOf("A", 2), jobOf("B", 2)
	require.Equal(t, []*Job{a}, cj.put([]*Job{a, other}, now))
	j, _ := cj.takeNext(now)
	require.Equal(t, other, j)
	require.Len(t, cj.all, 2, "its release is still to be written")
	cj.removeRecorded([]outcome{{job: a}})
	require.Zero(t, cj.byChannel["A"].claimed)
	newest := jobOf("A", 2)
	newest.newest = true
	require.Equal(t, []*Job{newest}, cj.put([]*Job{newest}, now), "it shares a queue with the probes, and would block them")
	probe := jobOf("A", 2)
	probe.probe, probe.provider = true, cj.byChannel["A"].providers[0]
	require.Empty(t, cj.put([]*Job{probe}, now))
}

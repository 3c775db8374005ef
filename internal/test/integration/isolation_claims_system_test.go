//go:build system

package integration

import (
	"fmt"
	"slices"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/notifyq/notifyq"
)

func TestSystemIsolationPauseStopsPrefetchedJobs(t *testing.T) {
	t.Parallel()
	s := newScenario(t)
	ids, restore := s.slowDown(time.Second)
	require.NoError(t, s.client.PauseChannel(t.Context(), notifyq.ChannelEmail, notifyq.Operation{}))
	before := s.countCalls(anyCall)
	s.until("no job is processing", func() bool { return s.count(`@notification_queue where status = 1`) == 0 })
	further := s.countCalls(anyCall) - before
	t.Logf("%d calls after the pause", further)
	require.LessOrEqual(t, further, 3*s.slots())

	restore()
	require.NoError(t, s.client.ResumeChannel(t.Context(), notifyq.ChannelEmail, notifyq.Operation{}))
	s.awaitCount(notifyq.StatusSent, len(ids))
	require.Equal(t, len(ids), s.countCalls(anyCall))
}

func TestSystemIsolationReleasedJobsCanBeCancelledAndKeepTheirOrder(t *testing.T) {
	t.Parallel()
	s := newScenario(t)
	s.fleet.concurrency = 1
	ids, restore := s.slowDown(time.Hour)
	next := s.countCalls(anyCall)
	s.cancelWhenPending(ids[next])
	s.until("the prefetched jobs are released", func() bool { return s.count(`@notification_queue where status = 1`) == 1 })
	restore()
	want := slices.Delete(ids, next, next+1)
	s.awaitCalls(len(want), acceptedCall)
	for i, c := range s.callsWhere(anyCall)[next:] {
		require.Equal(t, next+i, slices.Index(want, c.Key), "position in the queue")
		require.Equal(t, 1, c.Attempt)
	}
}

// At 20 calls a second of 3 s each, 60 calls overlap.
func TestSystemIsolationRateIsReachedWithSlowCalls(t *testing.T) {
	t.Parallel()
	for _, shared := range []bool{false, true} {
		t.Run(fmt.Sprint("shared=", shared), func(t *testing.T) {
			t.Parallel()
			s := newScenario(t)
			s.fleet.concurrency = 100
			s.add(3000)
			s.serve(acceptAfter(3*time.Second), func(_ *notifyq.WorkerConfig, p *notifyq.ProviderConfig) {
				p.RatePerSecond, p.RateShared = 20, shared
			})
			s.awaitCalls(60, acceptedCall)
			s.awaitCalls(54, runningCall)
			calls := s.callsWhere(anyCall)
			elapsed := time.Since(calls[0].started).Seconds()
			t.Logf("%.1f calls a second", float64(len(calls))/elapsed)
			require.LessOrEqual(t, float64(len(calls)), 20*(elapsed+2))
		})
	}
}

func TestSystemIsolationHighSlotSurvivesRestart(t *testing.T) {
	t.Parallel()
	s := newScenario(t)
	s.serve(hangFaulty())
	s.send("an earlier code", loginCode)
	s.until("the use of HIGH jobs is stored", func() bool { return s.count(`@channel_states where urgent_at is not null`) == 1 })
	s.shutDown()
	s.add(100, faultyRecipient)
	s.serve(hangFaulty(), noTimeout)
	s.awaitCalls(9, runningCall)
	s.send("the code", loginCode)
	require.Equal(t, 9, s.countCalls(runningCall))
}

func TestSystemIsolationHighSlotIsAbsentWithoutHighJobs(t *testing.T) {
	t.Parallel()
	s := newScenario(t)
	s.add(100, faultyRecipient)
	s.serve(hangFaulty(), noTimeout)
	s.awaitCalls(10, runningCall)
	s.add(1, loginCode)
	s.observe(1500 * time.Millisecond)
	require.Equal(t, 10, s.countCalls(anyCall), "Concurrency is a hard cap")
}

func TestSystemIsolationHeldBacklogIsNotClaimedRepeatedly(t *testing.T) {
	t.Parallel()
	const backlog = 5000
	for name, c := range map[string]struct {
		edit jobEdit
		err  error
	}{
		"failing tenant":   {fromTenant(faulty), errNo},
		"failing domain":   {faultyDomain, errNo},
		"throttled domain": {faultyDomain, notifyq.SlowDown(errNo, 0)},
	} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			onFleets(t, func(t *testing.T, s *scenario) {
				s.add(backlog, c.edit)
				s.serve(failFaulty(c.err))
				for range 2 {
					s.settleFailures()
					s.send("a healthy mail")
				}
				s.awaitHeld()
				t.Logf("%d claims, %d calls", s.claimed(), s.countCalls(anyCall))
				require.Less(t, s.claimed()-s.countCalls(anyCall), backlog*5/4, "a job is claimed once, to move it to a subqueue")
			})
		})
	}
}

// The test is not parallel because it keeps the processors busy.
func TestSystemIsolationTenantWaitsOneRound(t *testing.T) {
	const tenants = 10_000
	backlog := 100_000
	if fullIsolation() {
		backlog = 1_000_000
	}
	s := newScenario(t)
	s.add(backlog, fromTenant("large"))
	i := 0
	s.add(3*tenants, func(n *notifyq.Notification) {
		n.Tenant = fmt.Sprintf("tenant-%05d", i%tenants)
		i++
	})
	// With larger claims, a turn is several jobs, and the length of a round depends on the machine.
	s.serve(acceptAfter(2*time.Millisecond), func(cfg *notifyq.WorkerConfig, _ *notifyq.ProviderConfig) { cfg.BatchSize = 100 })
	s.awaitCalls(100, acceptedCall)
	// A round is one call for each tenant. The margin covers the jobs that start before the next survey.
	for _, tenant := range []string{"", "tenant-05000a"} {
		require.Less(t, s.send(fmt.Sprintf("tenant %q", tenant), fromTenant(tenant)), tenants*3/2)
	}
	s.send("the code", fromTenant("urgent"), loginCode)
	require.Less(t, s.countCalls(func(c providerCall) bool { return c.Tenant == "large" }), tenants)
}

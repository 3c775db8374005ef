package integration

import (
	"fmt"
	"slices"
	"testing"
	"time"

	"github.com/google/uuid"
	"github.com/stretchr/testify/require"

	"github.com/notifyq/notifyq"
	"github.com/notifyq/notifyq/internal/test/level"
)

func TestSystemIsolationPauseStopsPrefetchedJobs(t *testing.T) {
	t.Parallel()
	s := newScenario(t)
	ids, restore := s.hangAfterPrefetch()
	require.NoError(t, s.client.PauseChannel(t.Context(), notifyq.ChannelEmail, notifyq.Operation{}))
	s.until("only running jobs are processing", func() bool {
		return s.count(`@notification_queue where status = 1`) == s.countCalls(runningCall)
	})
	before := s.countCalls(anyCall)
	restore()
	s.until("no job is processing", func() bool { return s.count(`@notification_queue where status = 1`) == 0 })
	require.LessOrEqual(t, s.countCalls(anyCall)-before, s.slots())

	require.NoError(t, s.client.ResumeChannel(t.Context(), notifyq.ChannelEmail, notifyq.Operation{}))
	s.awaitCount(notifyq.StatusSent, len(ids))
	require.Equal(t, len(ids), s.countCalls(anyCall))
}

func TestSystemIsolationReleasedJobsCanBeCancelledAndKeepTheirOrder(t *testing.T) {
	level.Slow(t)
	t.Parallel()
	s := newScenario(t)
	s.fleet.concurrency = 1
	ids, restore := s.hangAfterPrefetch()
	// A stall also releases jobs, and others can overtake them. The calls so far may therefore not be the first jobs.
	made := s.callsWhere(anyCall)
	want := slices.DeleteFunc(ids, func(id uuid.UUID) bool {
		return slices.ContainsFunc(made, func(c providerCall) bool { return c.Key == id })
	})
	s.cancelWhenPending(want[0])
	want = want[1:]
	s.until("the prefetched jobs are released", func() bool { return s.count(`@notification_queue where status = 1`) == 1 })
	restore()
	s.awaitCalls(len(made)+len(want), acceptedCall)
	for i, c := range s.callsWhere(anyCall)[len(made):] {
		require.Equal(t, i, slices.Index(want, c.Key), "position in the queue")
		require.Equal(t, 1, c.Attempt)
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
	const backlog = 2000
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

// The simulator checks that a tenant waits for only one round.
func TestSystemIsolationManyTenantsPassALargeBacklog(t *testing.T) {
	t.Parallel()
	tenants, backlog := 1000, 20_000
	if fullIsolation() {
		tenants, backlog = 10_000, 1_000_000
	}
	s := newScenario(t)
	s.add(backlog, fromTenant("large"))
	i := 0
	s.add(tenants, func(n *notifyq.Notification) {
		n.Tenant = fmt.Sprintf("tenant-%05d", i)
		i++
	})
	s.serve(acceptAfter(mockLatency), func(cfg *notifyq.WorkerConfig, _ *notifyq.ProviderConfig) { cfg.BatchSize = 100 })
	isLarge := func(c providerCall) bool { return c.Tenant == "large" }
	s.awaitCalls(100, acceptedCall)
	s.send("a job without a tenant")
	s.send("a new tenant's job", fromTenant("tenant-00500a"))
	s.send("the code", fromTenant("login"), loginCode)
	s.awaitCalls(tenants+3, func(c providerCall) bool { return !isLarge(c) })
	large, ahead := 0, 0
	for _, c := range s.callsWhere(anyCall) {
		if isLarge(c) {
			large++
		} else if len(c.Tenant) == len("tenant-00000") {
			ahead = large
		}
	}
	require.Less(t, ahead, tenants, "calls of the large tenant before the last of the small ones")
	require.Less(t, large, backlog/2)
}

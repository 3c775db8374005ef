//go:build !race

package engine

import (
	"fmt"
	"slices"
	"strconv"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/notifyq/notifyq/internal/store"
	"github.com/notifyq/notifyq/internal/test/level"
)

func TestSystemWhicheverProviderRecoversFirstTakesTheBacklog(t *testing.T) {
	level.Slow(t)
	t.Parallel()
	for first, second := range map[string]string{"a": "b", "b": "a"} {
		t.Run(first, func(t *testing.T) {
			ends := map[string]time.Duration{first: 3 * time.Minute, second: time.Hour}
			simulateWith(t, simConfig{workers: 2, route: &Route{Failover: named("a", "b")}}, downUntil(ends, simRefused), func(t *testing.T, s *simFleet) {
				s.mails(0, 2000, 50)
				s.run(4 * time.Minute)
				s.requireAllSent()
				require.Less(t, s.count(20*time.Second, 3*time.Minute, anyJob), 3*160, "about one probe a second for each")
			})
		})
	}
}

func TestSystemTenantThatCannotFailOverGetsAHold(t *testing.T) {
	level.Slow(t)
	route := &Route{Failover: named("a", "b"), ForTenant: func(tenant string) string { return map[string]string{"bound": "a"}[tenant] }}
	simulateWith(t, simConfig{workers: 2, route: route}, downUntil(map[string]time.Duration{"a": time.Minute}, simRefused), func(t *testing.T, s *simFleet) {
		for i, j := range s.mails(2*time.Second, 300, 50) {
			j.Tenant = strconv.Itoa(i % 6)
		}
		for _, j := range s.mails(5*time.Second, 100, 50) {
			j.Tenant = "bound"
		}
		held := func() bool {
			return slices.ContainsFunc(s.simQueue.channels["EMAIL"].provider("a").holds, func(h *simHold) bool {
				return h.Scope == store.Scope{Kind: store.ScopeTenant, Tenant: "bound"} && !h.FailedOver && h.expiresAt.After(time.Now())
			})
		}
		for at := 10 * time.Second; at < time.Minute; at += time.Second {
			s.run(at)
			require.True(t, held(), at)
		}
		s.run(4 * time.Minute)
		s.requireAllSent()
		require.False(t, held())
	})
}

func TestSystemEachProviderKeepsItsOwnRate(t *testing.T) {
	level.Slow(t)
	t.Parallel()
	for _, workers := range []int{1, 3} {
		t.Run(strconv.Itoa(workers), func(t *testing.T) {
			route := &Route{Failover: named("shared"), Accounts: named("own"), ForTenant: func(tenant string) string { return tenant }}
			route.Failover[0].RatePerSecond, route.Failover[0].RateShared = 40, workers > 1
			route.Accounts[0].RatePerSecond, route.Accounts[0].RateShared = 5, workers > 1
			simulateWith(t, simConfig{workers: workers, route: route}, failsUntil(0, simSent), func(t *testing.T, s *simFleet) {
				for _, j := range s.mails(0, 1000, 50) {
					j.Tenant = "own"
				}
				s.mails(0, 3000, 50)
				codes := s.trickle(time.Second, 25*time.Second, 2*time.Second, high)
				s.run(30 * time.Second)
				for name, rate := range map[string]float64{"shared": 40, "own": 5} {
					calls := s.count(5*time.Second, 25*time.Second, func(j *simJob) bool { return j.provider == name })
					require.InDelta(t, 19.5*rate, calls, rate/2+1, name)
				}
				require.Zero(t, late(codes, 2*time.Second))
				require.Less(t, s.released, 2*len(s.calls))
			})
		})
	}
}

func TestSystemBatchesFillEachCallOfARate(t *testing.T) {
	level.Slow(t)
	t.Parallel()
	batching := Batching{Max: 100, Accepts: func(*Job) bool { return true }}
	routed := named("a", "b")
	routed[0].Batching, routed[0].RatePerSecond = batching, 2
	for name, cfg := range map[string]simConfig{
		"configured": {workers: 1, rate: 2},
		"shared":     {workers: 3, rate: 2, sharedRate: true},
		"learned":    {workers: 1},
		"routed":     {workers: 1, route: &Route{Failover: routed}},
	} {
		t.Run(name, func(t *testing.T) {
			cfg.batching = batching
			limit := tokenBucket{perSecond: 2}
			simulateWith(t, cfg, func(*simFleet, *simJob) Result {
				if limit.take() {
					return simSent
				}
				return Result{Class: ClassTransient, Error: "429", Throttled: true, Scope: store.ScopeProvider, NotAccepted: true}
			}, func(t *testing.T, s *simFleet) {
				campaign := s.mails(0, 10_000, 50)
				for i, j := range campaign {
					j.Tenant = strconv.Itoa(i % 20)
				}
				codes := s.trickle(time.Second, 40*time.Second, 5*time.Second, high)
				s.run(time.Hour)
				require.Zero(t, late(campaign, 90*time.Second), "done after %v and %d calls", s.now(), len(s.calls))
				require.Less(t, longestWait(codes), 2*time.Second)
			})
		})
	}
}

func TestSystemJobsThatEveryProviderDefersBackOff(t *testing.T) {
	level.Slow(t)
	simulateWith(t, simConfig{workers: 1, route: &Route{Failover: named("a", "b")}}, func(_ *simFleet, j *simJob) Result {
		if j.Priority == high {
			return simDeferred
		}
		return simSent
	}, func(t *testing.T, s *simFleet) {
		s.trickle(0, time.Minute, 200*time.Millisecond, normal)
		codes := s.trickle(time.Second, 5*time.Second, time.Second, high)
		s.run(time.Minute)
		for _, j := range codes {
			require.Less(t, j.calls, 15)
		}
	})
}

// The secondary's circuit covers only the one destination, and the primary's covers the tenant.
func TestSystemJobsWaitInTheQueueWhileCircuitsOfDifferentScopesAreOpen(t *testing.T) {
	level.Slow(t)
	simulateWith(t, simConfig{workers: 1, route: &Route{Failover: named("a", "b")}}, func(s *simFleet, j *simJob) Result {
		switch {
		case j.provider == "b":
			return simDeferred
		case s.now() < time.Minute:
			return simRefused
		}
		return simSent
	}, func(t *testing.T, s *simFleet) {
		s.trickle(0, time.Minute, 200*time.Millisecond, normal)
		s.run(4 * time.Minute)
		s.requireAllSent()
		require.Less(t, s.released, 3*len(s.all))
	})
}

func TestSystemJobsCalledBeforeTheRouteExistedDoNotProbeTheSecondary(t *testing.T) {
	level.Slow(t)
	ends := map[string]time.Duration{"a": time.Hour, "b": time.Hour}
	simulateWith(t, simConfig{workers: 1, route: &Route{Failover: named("a", "b")}}, downUntil(ends, simRefused), func(t *testing.T, s *simFleet) {
		s.mails(0, 200, 50)
		for _, j := range s.mails(20*time.Second, 200, 50) {
			j.InDoubt = true
		}
		s.run(time.Minute)
		require.Zero(t, s.count(0, time.Minute, func(j *simJob) bool { return j.InDoubt && j.provider == "b" }))
	})
}

func TestSystemJobsWithoutEvidenceSpendNoProbe(t *testing.T) {
	level.Slow(t)
	checkObstacles(t, obstacles, 1, 5)
}

func TestSystemOpenCircuitSparesPrimaries(t *testing.T) {
	level.Slow(t)
	checkFallbackOutage(t, 15*time.Minute, 1, 10)
}

func TestSystemCodesAvoidAProviderThatLeavesCallsUnanswered(t *testing.T) {
	level.Slow(t)
	t.Parallel()
	for _, workers := range []int{1, 3} {
		for _, share := range []float64{0.01, 0.2, 0.5, 0.7} {
			t.Run(fmt.Sprint(workers, "/", share), func(t *testing.T) { checkPartialHang(t, workers, share) })
		}
	}
}

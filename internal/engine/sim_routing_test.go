//go:build !race

package engine

import (
	"fmt"
	"slices"
	"strconv"
	"testing"
	"testing/synctest"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/notifyq/notifyq/internal/store"
)

var (
	simRefused  = Result{Class: ClassUnavailable, Error: "refused", NotAccepted: true}
	simLogin    = Result{Class: ClassMisconfigured, Error: "401", Scope: store.ScopeProvider, NotAccepted: true}
	simQuota    = Result{Class: ClassTransient, Error: "429", Scope: store.ScopeProvider, Throttled: true, RetryAfter: time.Minute, NotAccepted: true}
	simDeferred = Result{Class: ClassTransient, Error: "451", NotAccepted: true}
	simUnclear  = Result{Class: ClassAmbiguous, Error: "500"}
)

func named(names ...string) (all []ProviderConfig) {
	for _, name := range names {
		all = append(all, ProviderConfig{Name: name, Timeout: simTimeout, Concurrency: 10})
	}
	return all
}

// simulateWith is like simulate, and fails if two providers may have accepted one job.
func simulateWith(t *testing.T, cfg simConfig, respond func(s *simFleet, j *simJob) Result, test func(t *testing.T, s *simFleet)) {
	t.Parallel()
	cfg.concurrency, cfg.channels = 10, []string{"EMAIL"}
	synctest.Test(t, func(t *testing.T) {
		var s *simFleet
		acceptedBy := make(map[*simJob]string)
		s = newSimFleet(t, 1, cfg, func(_ int, j *simJob) (Result, time.Duration) {
			if earlier, ok := acceptedBy[j]; ok {
				require.Equal(t, earlier, j.provider)
			}
			r := respond(s, j)
			if !r.NotAccepted {
				acceptedBy[j] = j.provider
			}
			if r.Unanswered {
				return r, simTimeout
			}
			return r, 100 * time.Millisecond
		})
		test(t, s)
	})
}

// downUntil fails the calls of each named provider from the first second until the given time.
func downUntil(ends map[string]time.Duration, r Result) func(*simFleet, *simJob) Result {
	return func(s *simFleet, j *simJob) Result { return failsUntil(ends[j.provider], r)(s, j) }
}

// late counts the jobs that were not sent within d of being due.
func late(jobs []*simJob, d time.Duration) int {
	return len(slices.DeleteFunc(slices.Clone(jobs), func(j *simJob) bool { return !j.sent.IsZero() && j.sent.Sub(j.due) <= d }))
}

func TestJobsFailOverAndReturn(t *testing.T) {
	t.Parallel()
	for _, fault := range []Result{simRefused, simLogin, simQuota} {
		for _, size := range []struct{ workers, campaign int }{{1, 0}, {1, 3000}, {3, 3000}} {
			t.Run(fmt.Sprint(fault.Error, size), func(t *testing.T) {
				cfg := simConfig{workers: size.workers, route: &Route{Failover: named("a", "b")}}
				simulateWith(t, cfg, downUntil(map[string]time.Duration{"a": 2 * time.Minute}, fault), func(t *testing.T, s *simFleet) {
					campaign := s.mails(0, size.campaign, 50)
					codes := s.trickle(0, 5*time.Minute, 3*time.Second, high)
					s.run(time.Hour)
					require.Zero(t, late(codes, 2*time.Second))
					require.Zero(t, late(campaign, 42*time.Second/time.Duration(size.workers)), "80 % of the usual throughput")
					require.Equal(t, "a", codes[len(codes)-1].provider)
					require.Less(t, len(s.calls)-len(s.all), 50*size.workers, "calls to the failing provider")
				})
			})
		}
	}
}

func TestJobsThatMayHaveBeenAcceptedStayWithTheirProvider(t *testing.T) {
	t.Parallel()
	for _, fault := range []Result{simUnclear, simHang, simError} {
		t.Run(fault.Error, func(t *testing.T) {
			cfg := simConfig{workers: 2, route: &Route{Failover: named("a", "b")}}
			simulateWith(t, cfg, downUntil(map[string]time.Duration{"a": 10 * time.Minute}, fault), func(t *testing.T, s *simFleet) {
				campaign := s.mails(0, 3000, 50)
				s.trickle(0, 15*time.Minute, 10*time.Second, normal)
				codes := s.trickle(15*time.Second, 10*time.Minute, 5*time.Second, high)
				s.run(25 * time.Hour)
				s.requireAllSent()
				require.Less(t, late(campaign, time.Minute), 60)
				require.Less(t, late(codes, 5*time.Second), len(codes)/20)
				require.Less(t, s.released, 3000)
			})
		})
	}
}

func TestWhicheverProviderRecoversFirstTakesTheBacklog(t *testing.T) {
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

func TestEachProviderKeepsItsOwnRate(t *testing.T) {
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

func TestBatchesFillEachCallOfARate(t *testing.T) {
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

func TestJobsInSubqueuesAreBatched(t *testing.T) {
	t.Parallel()
	for name, c := range map[string]struct {
		subqueue string
		outage   time.Duration
	}{
		"large group":           {subqueue: "#~1"},
		"recovered destination": {outage: 12 * time.Second},
	} {
		t.Run(name, func(t *testing.T) {
			cfg := simConfig{workers: 1, rate: 2, batching: Batching{Max: 100, Accepts: func(*Job) bool { return true }}}
			simulateWith(t, cfg, failsUntil(c.outage, simUnclear), func(_ *testing.T, s *simFleet) {
				for _, j := range s.mails(0, 2000, 1) {
					j.Subqueue = c.subqueue
				}
				s.run(time.Minute)
				s.requireAllSent()
			})
		})
	}
}

func TestJobsThatEveryProviderDefersBackOff(t *testing.T) {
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
func TestJobsWaitInTheQueueWhileCircuitsOfDifferentScopesAreOpen(t *testing.T) {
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

func TestJobsCalledBeforeTheRouteExistedDoNotProbeTheSecondary(t *testing.T) {
	ends := map[string]time.Duration{"a": time.Hour, "b": time.Hour}
	simulateWith(t, simConfig{workers: 1, route: &Route{Failover: named("a", "b")}}, downUntil(ends, simRefused), func(t *testing.T, s *simFleet) {
		s.mails(0, 200, 50)
		for _, j := range s.mails(20*time.Second, 200, 50) {
			j.MayBeDelivered = true
		}
		s.run(time.Minute)
		require.Zero(t, s.count(0, time.Minute, func(j *simJob) bool { return j.MayBeDelivered && j.provider == "b" }))
	})
}

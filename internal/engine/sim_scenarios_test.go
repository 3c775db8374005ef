//go:build !race

package engine

import (
	"context"
	"fmt"
	"slices"
	"strconv"
	"testing"
	"testing/synctest"
	"time"

	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"

	"github.com/notifyq/notifyq/internal/policy/breaker"
	"github.com/notifyq/notifyq/internal/policy/presend"
	"github.com/notifyq/notifyq/internal/store"
	"github.com/notifyq/notifyq/internal/test/level"
)

// The quick tests have one scenario of each kind. The variations are in the sim_*_system_test.go files.

func TestOutageLosesNothing(t *testing.T) { checkOutages(t, 20*time.Minute, 1, 3, 100) }

func checkOutages(t *testing.T, length time.Duration, sizes ...int) {
	t.Parallel()
	for _, fault := range []Result{simError, simAccount, simHang} {
		for _, n := range sizes {
			t.Run(fmt.Sprint(fault.Error, "/", n), func(t *testing.T) {
				simulate(t, 2, failsUntil(length, fault), func(t *testing.T, s *simFleet) {
					s.mails(0, 20, 5)
					s.mails(2*time.Second, n, 5)
					s.mails(length+time.Minute, 5, 5) // only a success at its own destination brings a last call forward
					s.run(25 * time.Hour)
					s.requireAllSent()
					calls := s.count(time.Second, length, anyJob)
					t.Logf("%d calls during the outage; all sent %v after it", calls, (s.now() - length).Round(time.Second))
					require.Less(t, calls, 300+2*n+int(length/(15*time.Second)), "each job is tried once, and then one per cooldown")
					require.Less(t, s.now()-length, time.Hour)
				})
			})
		}
	}
}

func TestCircuitClosesWhenItHoldsNothing(t *testing.T) {
	simulate(t, 2, failsUntil(time.Hour, simError), func(t *testing.T, s *simFleet) {
		jobs := s.mails(2*time.Second, 500, 5)
		s.run(10 * time.Second)
		require.NotEmpty(t, s.fleet[0].Outages())
		for _, j := range jobs {
			for !j.pending {
				s.run(s.now() + time.Millisecond)
			}
			s.take(j) // cancelled
		}
		s.run(35 * time.Second)
		require.Empty(t, s.fleet[0].Outages())
		require.Empty(t, s.simQueue.channels["EMAIL"].held())
	})
}

func TestJobsResumeWhenRandomTimeoutsStop(t *testing.T) {
	respond := func(s *simFleet, _ *simJob) Result {
		return map[bool]Result{true: simHang, false: simSent}[s.now() < 2*time.Minute && s.random.IntN(3) == 0]
	}
	simulate(t, 2, respond, func(t *testing.T, s *simFleet) {
		s.trickle(0, 3*time.Minute, 400*time.Millisecond, normal)
		s.run(4 * time.Minute)
		require.True(t, slices.ContainsFunc(s.all, func(j *simJob) bool { return j.copies == 3 }))
		s.requireAllSent()
	})
}

func TestCodesPassABrokenCampaignOfTheirOwnTenantAndPriority(t *testing.T) {
	t.Parallel()
	template := Result{Class: ClassMisconfigured, Error: "template", Scope: breaker.ScopeMessage, NotAccepted: true}
	for _, fault := range []Result{simError, simAccount, template, simHang} {
		t.Run(fault.Error, func(t *testing.T) {
			simulateAt(t, 14, 1, brokenJobsGet(fault, 1), func(t *testing.T, s *simFleet) {
				s.broken(3000, 500, high)
				codes := s.trickle(time.Second, 2*time.Minute, 4*time.Second, high)
				s.run(140 * time.Second)
				limit := 2 * time.Second
				if fault.Unanswered { // hanging HIGH calls of the same tenant also take the HIGH slot
					limit += simTimeout
				}
				require.Less(t, longestWait(codes), limit)
			})
		})
	}
}

func TestThrottledDestinationsDoNotSlowOthers(t *testing.T) {
	limits := map[string]*tokenBucket{"d0": {perSecond: 1}, "d1": {perSecond: 1}}
	limit := func(j *simJob) *tokenBucket { return limits[j.Recipient[len(j.Recipient)-2:]] }
	respond := func(_ *simFleet, j *simJob) Result {
		if b := limit(j); b != nil && !b.take() {
			return Result{Class: ClassTransient, Error: "429", Throttled: true}
		}
		return simSent
	}
	simulate(t, 1, respond, func(t *testing.T, s *simFleet) {
		s.mails(0, 3000, 3)
		s.run(12 * time.Second)
		require.Equal(t, 1000, s.count(0, time.Hour, func(j *simJob) bool { return limit(j) == nil }))
	})
}

func TestDestinationThatHangsOnSomeCallsGetsHalfOfTheSlots(t *testing.T) {
	t.Parallel()
	for _, share := range []float64{0.3, 0.7, 1} {
		t.Run(fmt.Sprint(share), func(t *testing.T) {
			simulate(t, 1, brokenJobsGet(simHang, share), func(t *testing.T, s *simFleet) {
				for i, j := range s.mails(0, 4500, 3) {
					j.broken = i%3 == 0
				}
				s.run(45 * time.Second)
				require.Greater(t, s.count(25*time.Second, 45*time.Second, isHealthy)/20, 45, "of 100 a second")
			})
		})
	}
}

func TestSlowDestinationGetsHalfOfASingleSlot(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		s := newSimFleet(t, 1, simConfig{workers: 1, concurrency: 1, channels: []string{"EMAIL"}}, func(_ int, j *simJob) (Result, time.Duration) {
			return simSent, map[bool]time.Duration{true: 4 * time.Second, false: 100 * time.Millisecond}[j.broken]
		})
		for i, j := range s.mails(0, 1500, 3) {
			j.broken = i%3 == 0
		}
		s.run(2 * time.Minute)
		require.InDelta(t, 45, s.slotTime(30*time.Second, 2*time.Minute, isHealthy).Seconds(), 5, "of 90 s")
	})
}

func TestTenantsWithSingleJobsDoNotStarveABacklog(t *testing.T) {
	simulate(t, 1, brokenJobsGet(simError, 0), func(t *testing.T, s *simFleet) {
		s.mails(0, 2000, 1)
		for i, j := range s.trickle(0, 20*time.Second, 8*time.Millisecond, normal) {
			j.Tenant = strconv.Itoa(i % 99)
		}
		s.run(20 * time.Second)
		require.InDelta(t, 15, s.count(5*time.Second, 20*time.Second, func(j *simJob) bool { return j.Tenant == "" }), 4, "one of 100 tenants")
	})
}

func TestConfiguredRateIsReachedAndKept(t *testing.T) {
	t.Parallel()
	for _, c := range []struct {
		workers, concurrency int
		rate                 float64
		shared               bool
		call                 time.Duration
	}{
		{1, 50, 10, false, 3 * time.Second},
		{1, 10, 0.2, false, time.Millisecond},
		{1, 10, 50, false, 150 * time.Millisecond},
		{1, 50, 10, true, 3 * time.Second},
		{1, 10, 50, true, 150 * time.Millisecond},
		{20, 10, 14, true, 100 * time.Millisecond},
		{5, 10, 0.5, true, time.Second},
	} {
		synctest.Test(t, func(t *testing.T) {
			cfg := simConfig{workers: c.workers, concurrency: c.concurrency, channels: []string{"EMAIL"}, rate: c.rate, sharedRate: c.shared}
			s := newSimFleet(t, 1, cfg, func(int, *simJob) (Result, time.Duration) { return simSent, c.call })
			s.mails(0, 3000, 5)
			code := s.mails(21*time.Second, 1, 1)[0]
			code.Priority = high
			s.run(50 * time.Second)
			calls := float64(s.count(10*time.Second, 50*time.Second, anyJob))
			assert.GreaterOrEqual(t, calls, 0.95*40*c.rate, "%+v", c)
			assert.LessOrEqual(t, calls, 40*c.rate+1, "%+v", c)
			assert.Less(t, code.waited().Seconds(), 1+1/c.rate, "%+v", c)
		})
	}
}

func TestLowPriorityShareIsKeptAndDelaysNoCode(t *testing.T) {
	t.Parallel()
	for _, call := range []time.Duration{50 * time.Millisecond, time.Second} {
		for _, share := range []float64{0.1, 0.5, 0.9} {
			synctest.Test(t, func(t *testing.T) {
				cfg := simConfig{workers: 1, concurrency: 4, channels: []string{"EMAIL"}, lowShare: share}
				s := newSimFleet(t, 1, cfg, func(int, *simJob) (Result, time.Duration) { return simSent, call })
				for _, j := range s.mails(0, 2000, 5)[:1000] {
					j.Priority = low
				}
				code := s.mails(100*call, 1, 1)[0]
				code.Priority = high
				s.run(200 * call)
				lows := s.count(0, time.Hour, func(j *simJob) bool { return j.Priority == low })
				assert.InEpsilon(t, share, float64(lows)/float64(len(s.calls)), 0.2, "%v, %v", call, share)
				assert.Less(t, code.firstCall.Sub(code.due), call+300*time.Millisecond, "%v, %v", call, share)
			})
		}
	}
}

func TestSystemJobsFailOverAndReturn(t *testing.T) {
	level.Slow(t)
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

func TestSystemJobsThatMayHaveBeenAcceptedStayWithTheirProvider(t *testing.T) {
	level.Slow(t)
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

// Two tenants send a LOW campaign, next to login codes and a second channel whose provider hangs.
func TestLargeFixedBatchServesMixedTraffic(t *testing.T) {
	t.Parallel()
	for name, c := range map[string]struct {
		concurrency, perCall, campaign int
		call, within                   time.Duration
	}{
		"single calls": {100, 1, 5000, 10 * time.Millisecond, 1500 * time.Millisecond},
		"batches":      {20, 400, 10_000, 900 * time.Millisecond, 6 * time.Second},
	} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			synctest.Test(t, func(t *testing.T) {
				cfg := simConfig{
					workers: 1, concurrency: c.concurrency, channels: []string{"EMAIL", "SMS"}, batchSize: 10_000,
					batching: Batching{Max: c.perCall, Accepts: func(*Job) bool { return true }},
				}
				s := newSimFleet(t, 1, cfg, func(_ int, j *simJob) (Result, time.Duration) {
					switch {
					case j.Channel == "SMS":
						return simHang, simTimeout
					case j.Sensitive:
						return simSent, 10 * time.Millisecond
					}
					return simSent, c.call
				})
				campaign := s.mails(100*time.Millisecond, c.campaign, 5)
				for i, j := range campaign {
					j.Priority, j.Tenant = low, strconv.Itoa(i%2)
				}
				for _, j := range s.mails(100*time.Millisecond, c.concurrency/2, 5) {
					j.Priority, j.Channel = low, "SMS"
				}
				codes := s.trickle(0, 2*time.Second, 130*time.Millisecond, high)
				for _, j := range codes {
					j.Sensitive = true
				}
				s.run(7 * time.Second)
				assert.Zero(t, late(codes, 300*time.Millisecond), "codes")
				assert.Zero(t, late(campaign, c.within), "campaign")
			})
		})
	}
}

// slowCheck passes every job, but so late that the verdict is already too old.
type slowCheck struct{ calls int }

func (*slowCheck) Applies(*store.Claimed) bool { return true }

func (c *slowCheck) Decide(context.Context, time.Time, []*presend.Job) error {
	c.calls++
	time.Sleep(2 * presend.MaxAge)
	return nil
}

func TestLateVerdictIsCheckedAgainButTheJobStarts(t *testing.T) {
	simulate(t, 1, failsUntil(0, simError), func(t *testing.T, s *simFleet) {
		check := &slowCheck{}
		s.setCheck(check)
		s.mails(0, 1, 1)
		s.run(time.Minute)
		s.requireAllSent()
		require.Equal(t, 3, check.calls, "after the claim, before the start, and once more")
	})
}

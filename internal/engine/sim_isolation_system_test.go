//go:build !race

package engine

import (
	"cmp"
	"fmt"
	"slices"
	"strconv"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"

	"github.com/notifyq/notifyq/internal/store"
	"github.com/notifyq/notifyq/internal/test/level"
)

// fastCall is the duration of a healthy call in onFleets.
const fastCall = 20 * time.Millisecond

// onFleets runs test on one worker with default settings, and on four variations of it. base may set the rate of all
// fleets, and the concurrency of the smallest.
func onFleets(t *testing.T, base simConfig, respond func(*simFleet, *simJob) (Result, time.Duration), test func(*testing.T, *simFleet)) {
	t.Parallel()
	for name, cfg := range map[string]simConfig{
		"default":       {workers: 1, concurrency: 10},
		"three workers": {workers: 3, concurrency: 10},
		"fewest slots":  {workers: 1, concurrency: cmp.Or(base.concurrency, 1)},
		"low share":     {workers: 1, concurrency: 10, lowShare: 0.5},
		"shared rate":   {workers: 2, concurrency: 10, rate: 200, sharedRate: true},
	} {
		cfg.channels, cfg.rate = []string{"EMAIL"}, cmp.Or(base.rate, cfg.rate)
		t.Run(name, func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				var s *simFleet
				s = newSimFleet(t, 1, cfg, func(_ int, j *simJob) (Result, time.Duration) { return respond(s, j) })
				test(t, s)
			})
		})
	}
}

// brokenJobsTake fails the calls for broken jobs after the given time.
func brokenJobsTake(r Result, took time.Duration) func(*simFleet, *simJob) (Result, time.Duration) {
	return func(_ *simFleet, j *simJob) (Result, time.Duration) {
		if j.broken {
			return r, took
		}
		return simSent, fastCall
	}
}

func isBroken(j *simJob) bool { return j.broken }

// single schedules one healthy mail.
func (s *simFleet) single(at time.Duration, tenant string, priority int16) *simJob {
	j := s.mails(at, 1, 1)[0]
	j.Tenant, j.Priority = tenant, priority
	return j
}

// requireStartsWithin checks that j, which is due at the given time, is called within limit.
// Unlike waited, the limit includes waiting for running calls.
func (s *simFleet) requireStartsWithin(j *simJob, at, limit time.Duration) {
	s.t.Helper()
	s.run(at + limit)
	require.Equal(s.t, 1, j.calls, "calls within %v", limit)
}

// callsAhead counts the calls that started while j waited.
func (s *simFleet) callsAhead(j *simJob) int {
	return s.count(j.due.Sub(s.start), j.firstCall.Sub(s.start), anyJob)
}

func TestSystemHeldBacklogIsOnlyProbed(t *testing.T) {
	level.Slow(t)
	t.Parallel()
	const backlog = 2000
	tenant := func(j *simJob) { j.Tenant = "a" }
	domain := func(j *simJob) { j.Recipient += ".bad" }
	for name, c := range map[string]struct {
		edit  func(*simJob)
		fault Result
	}{
		"misconfigured tenant": {tenant, simAccount},
		"stated tenant":        {tenant, Result{Class: ClassMisconfigured, Error: "sender", Scope: store.ScopeTenant, NotAccepted: true}},
		"failing tenant":       {tenant, simError},
		"failing codes": {func(j *simJob) {
			j.Tenant = "a"
			j.Priority = high
			j.Recipient = fmt.Sprint("+", j.ID)
		}, simError},
		"failing domain":   {domain, simError},
		"throttled domain": {domain, Result{Class: ClassTransient, Error: "429", Throttled: true}},
	} {
		t.Run(name, func(t *testing.T) {
			onFleets(t, simConfig{}, brokenJobsTake(c.fault, fastCall), func(t *testing.T, s *simFleet) {
				for _, j := range s.mails(0, backlog, 1) {
					j.broken = true
					c.edit(j)
				}
				code, mail := s.single(3*time.Second, "b", high), s.single(3*time.Second, "", low)
				s.requireStartsWithin(code, 3*time.Second, 2*time.Second)
				s.requireStartsWithin(mail, 3*time.Second, 10*time.Second)
				s.run(20 * time.Second)
				require.LessOrEqual(t, s.count(10*time.Second, 20*time.Second, isBroken), 5*10, "five calls a second")
				require.Less(t, s.released, backlog*5/4, "a job is released once, to move it to a subqueue")
				require.Equal(t, backlog, s.live)
			})
		})
	}
}

func TestSystemHealthyJobsFinishBeforeThrottledOnesAreTried(t *testing.T) {
	level.Slow(t)
	t.Parallel()
	domain := func(s *simFleet) {
		for i, j := range s.mails(0, 1000, 3) {
			j.broken = i%3 == 0
		}
	}
	chat := func(s *simFleet) {
		for i, j := range s.mails(0, 200, 1) {
			j.broken, j.Recipient = i < 100, fmt.Sprint("C", max(i, 99))
		}
	}
	for name, c := range map[string]struct {
		schedule func(*simFleet)
		scope    store.ScopeKind
		wait     time.Duration
	}{
		"domain":        {domain, 0, 0},
		"stated domain": {domain, store.ScopeDestination, 0},
		"chat":          {chat, 0, time.Second},
		"stated chat":   {chat, store.ScopeRecipient, time.Second},
	} {
		t.Run(name, func(t *testing.T) {
			throttled := Result{Class: ClassTransient, Error: "429", Throttled: true, Scope: c.scope, RetryAfter: c.wait}
			onFleets(t, simConfig{}, brokenJobsTake(throttled, fastCall), func(t *testing.T, s *simFleet) {
				c.schedule(s)
				healthy := slices.DeleteFunc(slices.Clone(s.all), isBroken)
				s.run(30 * time.Second)
				require.Zero(t, late(healthy, 30*time.Second))
				last := slices.MaxFunc(healthy, func(a, b *simJob) int { return a.sent.Compare(b.sent) })
				require.Less(t, s.count(0, last.sent.Sub(s.start), isBroken), len(s.all)-len(healthy))
			})
		})
	}
}

func TestSystemSingleRecipientsDoNotStopTheChannel(t *testing.T) {
	level.Slow(t)
	t.Parallel()
	full := Result{Class: ClassTransient, Error: "452", Scope: store.ScopeRecipient}
	for name, c := range map[string]struct {
		fault     Result
		jobs      int
		every     time.Duration
		tolerated int // failures before the channel may stop; 0: it never may
	}{
		"few full mailboxes":  {fault: full, jobs: 3},
		"many full mailboxes": {fault: full, jobs: 50},
		"bad tokens":          {fault: Result{Class: ClassMisconfigured, Error: "token", Scope: store.ScopeRecipient, NotAccepted: true}, jobs: 300},
		"no stated scope":     {fault: simError, jobs: 3, tolerated: 10},
		// A single burst of failures never opens a circuit, so these are spread out.
		"RetryAfter": {fault: Result{Class: ClassTransient, Error: "later", RetryAfter: 3 * time.Hour}, jobs: 20, every: 150 * time.Millisecond},
	} {
		t.Run(name, func(t *testing.T) {
			onFleets(t, simConfig{}, brokenJobsTake(c.fault, fastCall), func(t *testing.T, s *simFleet) {
				for i := range c.jobs {
					s.mails(time.Duration(i)*c.every, 1, 1)[0].broken = true
				}
				code := s.single(10*time.Second, "", high)
				for s.now() < 10*time.Second && (c.tolerated == 0 || len(s.calls) < c.tolerated) {
					for _, w := range s.fleet {
						require.Empty(t, w.Outages(), "after %d calls", len(s.calls))
					}
					s.run(s.now() + time.Millisecond)
				}
				s.requireStartsWithin(code, 10*time.Second, 2*time.Second)
			})
		})
	}
}

// fastCalls is how many calls of slowsDown take a millisecond, which makes the workers prefetch. Later ones take 2 s.
const fastCalls = 1500

func slowsDown(s *simFleet, _ *simJob) (Result, time.Duration) {
	if len(s.calls) <= fastCalls {
		return simSent, time.Millisecond
	}
	return simSent, 2 * time.Second
}

func (s *simFleet) runUntilSlow() {
	s.mails(0, 2*fastCalls, 1)
	for len(s.calls) <= fastCalls {
		s.run(s.now() + time.Millisecond)
	}
}

func TestSystemCodePassesPrefetchedJobs(t *testing.T) {
	level.Slow(t)
	onFleets(t, simConfig{}, slowsDown, func(t *testing.T, s *simFleet) {
		s.runUntilSlow()
		at := s.now() + time.Second
		code := s.single(at, "", high)
		s.requireStartsWithin(code, at, 4*time.Second) // a running call, and the target of 2 s
		require.LessOrEqual(t, s.callsAhead(code), 2*s.workers*s.concurrency)
	})
}

// A job that is back in the queue can be paused, cancelled or claimed by another worker.
func TestSystemPrefetchedJobsAreReleasedWhenCallsSlowDown(t *testing.T) {
	level.Slow(t)
	onFleets(t, simConfig{}, slowsDown, func(t *testing.T, s *simFleet) {
		s.runUntilSlow()
		for end := s.now() + 5*time.Second; s.now() < end; s.run(s.now() + 10*time.Millisecond) {
			for _, w := range s.fleet {
				require.Empty(t, w.jobs.pick(func(j *Job) bool {
					return j.state == waiting && time.Since(j.claimedAt) > 1300*time.Millisecond // a second, and the next tick
				}))
			}
		}
		require.Positive(t, s.released)
	})
}

func TestSystemCodePassesHangingCalls(t *testing.T) {
	level.Slow(t)
	t.Parallel()
	for name, edit := range map[string]func(*simJob){
		"LOW":            func(j *simJob) { j.Priority = low },
		"HIGH to domain": func(j *simJob) { j.Priority, j.Recipient = high, j.Recipient+".bad" },
		"HIGH of tenant": func(j *simJob) { j.Priority, j.Tenant = high, "a" },
	} {
		t.Run(name, func(t *testing.T) {
			onFleets(t, simConfig{concurrency: minHighSlotConcurrency}, brokenJobsTake(simHang, time.Hour), func(t *testing.T, s *simFleet) {
				slots := s.workers * s.concurrency
				s.single(0, "", high) // so that the HIGH slot is kept
				for _, j := range s.mails(time.Second, 10*slots, 1) {
					j.broken = true
					edit(j)
				}
				s.requireStartsWithin(s.single(3*time.Second, "", high), 3*time.Second, 2*time.Second)
				require.GreaterOrEqual(t, s.count(0, 3*time.Second, isBroken), slots/2)
			})
		})
	}
}

func TestSystemCodePassesAnotherTenantsHighBacklog(t *testing.T) {
	level.Slow(t)
	onFleets(t, simConfig{rate: 14}, brokenJobsTake(simSent, fastCall), func(_ *testing.T, s *simFleet) {
		for _, j := range s.mails(0, 20_000, 1) {
			j.Tenant, j.Priority = "a", high
		}
		s.requireStartsWithin(s.single(2*time.Second, "b", high), 2*time.Second, 2*time.Second)
	})
}

func TestSystemTenantWaitsOneRound(t *testing.T) {
	level.Slow(t)
	const tenants = 2000
	simulate(t, 1, failsUntil(0, simSent), func(t *testing.T, s *simFleet) {
		for i, j := range s.mails(0, 13*tenants, 1) {
			j.Tenant = "large"
			if i >= 10*tenants {
				j.Tenant = fmt.Sprint(i % tenants)
			}
		}
		mail, code := s.single(2*time.Second, "new", normal), s.single(2*time.Second, "other", high)
		s.requireStartsWithin(code, 2*time.Second, 2*time.Second)
		s.requireStartsWithin(mail, 2*time.Second, 35*time.Second)
		require.Less(t, s.callsAhead(mail), tenants*3/2, "a round is one call for each tenant")
		require.Less(t, s.count(0, time.Hour, func(j *simJob) bool { return j.Tenant == "large" }), tenants/5)
	})
}

// Together they open the tenant's circuit, and a probe to a healthy destination closes it.
func TestSystemHangingDestinationsStaySlowWhenTheirTenantsCircuitCloses(t *testing.T) {
	level.Slow(t)
	simulate(t, 1, brokenJobsGet(simHang, 1), func(t *testing.T, s *simFleet) {
		for i, j := range s.mails(0, 4000, 6) {
			j.broken = i%6 < 3
		}
		s.run(20 * time.Second)
		require.Greater(t, s.count(10*time.Second, 20*time.Second, isHealthy), 300)
	})
}

func TestSystemProbesTakeLittleOfAConfiguredRate(t *testing.T) {
	level.Slow(t)
	t.Parallel()
	for rate, domains := range map[float64]int{1: 1, 14: 20} {
		t.Run(fmt.Sprint(rate), func(t *testing.T) {
			simulateAt(t, rate, 1, brokenJobsGet(simError, 1), func(t *testing.T, s *simFleet) {
				for i, j := range s.mails(0, 3000, 3*domains) {
					j.broken = i%3 == 0
				}
				s.run(2 * time.Minute)
				require.Greater(t, float64(s.count(time.Minute, 2*time.Minute, isHealthy))/60, 0.8*rate)
			})
		})
	}
}

func TestSystemNewCodeIsProbedFirstAmongHeldTenants(t *testing.T) {
	level.Slow(t)
	simulate(t, 1, brokenJobsGet(Result{Class: ClassMisconfigured, Error: "sender", Scope: store.ScopeTenant, NotAccepted: true}, 1), func(t *testing.T, s *simFleet) {
		for i, j := range s.broken(3000, 1, low) {
			j.Tenant = strconv.Itoa(i % 100)
		}
		codes := s.trickle(10*time.Second, 30*time.Second, 15*time.Second, high)
		codes[0].Tenant = "7"
		codes[1].Tenant = "7"
		codes[0].broken = true
		s.run(40 * time.Second)
		require.Less(t, longestWait(codes), 2*time.Second)
	})
}

func TestSystemManyThrottledDestinationsDoNotSlowOthers(t *testing.T) {
	level.Slow(t)
	t.Parallel()
	for _, domains := range []int{3, 10, 25} {
		t.Run(fmt.Sprint(domains), func(t *testing.T) {
			limits := make(map[string]*tokenBucket)
			respond := func(_ *simFleet, j *simJob) Result {
				_, domain, _ := strings.Cut(j.Recipient, "@")
				if limits[domain] == nil {
					limits[domain] = &tokenBucket{perSecond: 1}
				}
				if j.broken && !limits[domain].take() {
					return Result{Class: ClassTransient, Error: "429", Throttled: true}
				}
				return simSent
			}
			simulate(t, 1, respond, func(t *testing.T, s *simFleet) {
				for i, j := range s.mails(0, 6000, 2*domains) {
					j.broken = i%2 == 0
				}
				s.run(25 * time.Second)
				healthy := s.count(0, 25*time.Second, isHealthy)
				require.Greater(t, healthy, (100-domains)*25*8/10, "80% of the calls that the throttled destinations do not accept")
			})
		})
	}
}

// Each failing job has its own recipient, so only the age of the healthy job sets it apart.
func TestSystemNewestJobIsTriedBehindFailuresWithNothingInCommon(t *testing.T) {
	level.Slow(t)
	t.Parallel()
	throttled := Result{Class: ClassTransient, Error: "429", Throttled: true}
	later := Result{Class: ClassTransient, Error: "later", RetryAfter: time.Hour}
	for _, fault := range []Result{simError, simAccount, throttled, later} {
		for _, domains := range []int{1, 3000} {
			t.Run(fmt.Sprint(fault.Error, "/", domains), func(t *testing.T) {
				respond := func(_ *simFleet, j *simJob) Result { return map[bool]Result{true: fault, false: simSent}[j.broken] }
				simulate(t, 2, respond, func(t *testing.T, s *simFleet) {
					for _, j := range s.mails(0, 3000, domains) {
						j.broken = true
					}
					for _, at := range []time.Duration{2 * time.Second, 14 * time.Second, 26 * time.Second} {
						newest := s.mails(at, 1, 1)[0]
						s.run(at + 10*time.Second)
						require.False(t, newest.sent.IsZero(), "due at %v", at)
					}
				})
			})
		}
	}
}

func TestSystemSlowChannelGetsAnEqualShareOrItsPriority(t *testing.T) {
	level.Slow(t)
	t.Parallel()
	for priority, slots := range map[int16]float64{low: 1, normal: 5, high: 8} {
		synctest.Test(t, func(t *testing.T) {
			took := map[string]time.Duration{"EMAIL": 2 * time.Second, "SMS": 20 * time.Millisecond}
			cfg := simConfig{workers: 1, concurrency: 10, channels: []string{"EMAIL", "SMS"}}
			s := newSimFleet(t, 1, cfg, func(_ int, j *simJob) (Result, time.Duration) { return simSent, took[j.Channel] })
			for _, j := range s.mails(0, 200, 5) {
				j.Priority = priority
			}
			for _, j := range s.mails(time.Second, 8000, 1) {
				j.Channel = "SMS"
			}
			s.run(15 * time.Second)
			mails := s.count(5*time.Second, 15*time.Second, func(j *simJob) bool { return j.Channel == "EMAIL" })
			assert.InDelta(t, slots, float64(mails)/5, 0.5, "priority %d", priority)
		})
	}
}

// simSetups combines the settings that change how starts and slots are handed out.
func simSetups() map[string]simConfig {
	batching := Batching{Max: 20, Accepts: func(*Job) bool { return true }}
	routed := func(edit func(*ProviderConfig)) *Route {
		providers := named("a", "b")
		edit(&providers[0])
		return &Route{Failover: providers}
	}
	return map[string]simConfig{
		"plain":                  {},
		"rate":                   {rate: 14},
		"shared rate":            {rate: 14, sharedRate: true},
		"low share":              {lowShare: 0.2},
		"shared rate, low share": {rate: 14, sharedRate: true, lowShare: 0.2},
		"batches":                {batching: batching},
		"batches, shared rate":   {batching: batching, rate: 4, sharedRate: true},
		"failover":               {route: routed(func(*ProviderConfig) {})},
		"provider's slots":       {route: routed(func(p *ProviderConfig) { p.Concurrency = 5 })},
		"provider's shared rate": {route: routed(func(p *ProviderConfig) { p.RatePerSecond, p.RateShared = 14, true })},
		"provider's batches":     {route: routed(func(p *ProviderConfig) { p.RatePerSecond, p.Batching = 4, batching })},
	}
}

func TestSystemCodesPassACampaignInEverySetup(t *testing.T) {
	level.Slow(t)
	t.Parallel()
	throttled := Result{Class: ClassTransient, Error: "429", Throttled: true}
	for name, cfg := range simSetups() {
		for _, result := range []Result{simSent, simHang, simError, simAccount, throttled} {
			for _, c := range []struct {
				workers, tenants int
				priority         int16
			}{{1, 3, low}, {3, 3, low}, {2, 1, high}} {
				cfg.workers = c.workers
				simulateAs(t, fmt.Sprint(name, "/", result.Error, "/", c), cfg, brokenJobsGet(result, 1), func(t *testing.T, s *simFleet) {
					s.trickle(0, 7*time.Second, time.Second, high) // until every worker knows that HIGH jobs are in use
					for i, j := range s.mails(7*time.Second, 600, 60) {
						j.broken = true
						j.Priority = c.priority
						j.Tenant = fmt.Sprint(i % c.tenants)
						j.Recipient += ".bad"
					}
					codes := s.trickle(8*time.Second, 32*time.Second, 1700*time.Millisecond, high)
					others := s.trickle(8*time.Second, 24*time.Second, 2300*time.Millisecond, c.priority)
					s.run(35 * time.Second)
					if !result.Unanswered || cfg.route == nil { // blocked does not count waiting for a provider's own slots
						require.Less(t, longestWait(others), 10*time.Second)
					}
					for _, j := range codes {
						j.blocked = 0 // no campaign may take the HIGH slot
					}
					require.Less(t, longestWait(codes), 2*time.Second)
				})
			}
		}
	}
}

func simulateAs(t *testing.T, name string, cfg simConfig, respond func(*simFleet, *simJob) Result, test func(*testing.T, *simFleet)) {
	t.Run(name, func(t *testing.T) { simulateWith(t, cfg, respond, test) })
}

// Like chatwebhook, the provider makes four calls to a hanging server and postpones the rest.
func TestSystemPostponedCallsHoldBackNoOtherWebhook(t *testing.T) {
	level.Slow(t)
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		var s *simFleet
		var hangUntil []time.Duration
		s = newSimFleet(t, 1, simConfig{workers: 1, concurrency: 10, channels: []string{"CHAT"}}, func(_ int, j *simJob) (Result, time.Duration) {
			if !j.broken {
				return simSent, 50 * time.Millisecond
			}

			hangUntil = slices.DeleteFunc(hangUntil, func(end time.Duration) bool { return end <= s.now() })
			if len(hangUntil) < 4 {
				hangUntil = append(hangUntil, s.now()+simTimeout)
				return simHang, simTimeout
			}

			untilStalled := hangUntil[3] - simTimeout + time.Second - s.now()
			postponed := simDeferred
			postponed.Postponed = true
			postponed.RetryAfter = max(s.now()/2, 2*time.Second)
			return postponed, max(untilStalled, time.Millisecond)
		})

		for i := range 200 {
			j := s.newJob("CHAT", "acme", fmt.Sprint("hook", i/5), normal)
			j.broken = true
			s.schedule(0, j)
		}

		var healthy []*simJob
		for at := 3 * time.Second; at < 90*time.Second; at += 3700 * time.Millisecond {
			j := s.newJob("CHAT", "acme", "elsewhere", normal)
			s.schedule(at, j)
			healthy = append(healthy, j)
		}

		s.run(100 * time.Second)
		require.Zero(t, late(healthy, 2*time.Second))
	})
}

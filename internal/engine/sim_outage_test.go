//go:build !race

package engine

import (
	"fmt"
	"testing"
	"testing/synctest"
	"time"

	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"

	"github.com/notifyq/notifyq/internal/store"
)

var (
	simSent    = Result{Class: ClassSent}
	simError   = Result{Class: ClassTransient, Error: "503"}
	simAccount = Result{Class: ClassMisconfigured, Error: "402"}
	simHang    = Result{Class: ClassTimeout, Error: "timeout", Unanswered: true}
)

func anyJob(*simJob) bool { return true }

// simulate runs a test on a fleet whose calls take 100 ms, unless they time out.
func simulate(t *testing.T, workers int, respond func(s *simFleet, j *simJob) Result, test func(t *testing.T, s *simFleet)) {
	simulateAt(t, 0, workers, respond, test)
}

// simulateAt is simulate with a configured rate.
func simulateAt(t *testing.T, rate float64, workers int, respond func(s *simFleet, j *simJob) Result, test func(t *testing.T, s *simFleet)) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		var s *simFleet
		s = newSimFleet(t, 1, simConfig{workers: workers, rate: rate, concurrency: 10, channels: []string{"EMAIL"}}, func(_ int, j *simJob) (Result, time.Duration) {
			r := respond(s, j)
			if r.Unanswered {
				return r, simTimeout
			}
			return r, 100 * time.Millisecond
		})
		test(t, s)
	})
}

// mails schedules n mails that are spread over some domains.
func (s *simFleet) mails(at time.Duration, n, domains int) []*simJob {
	jobs := make([]*simJob, n)
	for i := range jobs {
		jobs[i] = s.newJob("EMAIL", "", fmt.Sprintf("u%d@d%d", len(s.all), i%domains), normal)
	}
	s.schedule(at, jobs...)
	return jobs
}

func failsUntil(end time.Duration, r Result) func(*simFleet, *simJob) Result {
	return func(s *simFleet, _ *simJob) Result {
		if s.now() > time.Second && s.now() < end {
			return r
		}
		return simSent
	}
}

func (s *simFleet) requireAllSent() {
	s.t.Helper()
	for i, j := range s.all {
		require.False(s.t, j.sent.IsZero(), "job %d after %d calls: %s", i, j.calls, j.ended)
	}
}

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

func TestRecoveryRampsUp(t *testing.T) {
	simulate(t, 3, failsUntil(time.Minute, simError), func(t *testing.T, s *simFleet) {
		s.mails(0, 3000, 20)
		s.run(time.Hour)
		s.requireAllSent()
		require.InDelta(t, 40, s.count(20*time.Second, time.Minute, anyJob), 10, "the fleet probes once a second")
		require.Less(t, s.count(time.Minute, time.Minute+1500*time.Millisecond, anyJob), 120, "of 450 at full speed")
		require.Greater(t, s.count(time.Minute+5*time.Second, time.Minute+6*time.Second, anyJob), 250)
	})
}

func TestProviderThatNeverRespondsDeliversFiveCopies(t *testing.T) {
	simulate(t, 1, func(*simFleet, *simJob) Result { return simHang }, func(t *testing.T, s *simFleet) {
		jobs := s.mails(0, 2, 1)
		jobs[1].code, jobs[1].Priority = true, high
		s.run(48 * time.Hour)
		for i, end := range []time.Duration{24*time.Hour + time.Minute, 5 * time.Minute} {
			require.Equal(t, 5, jobs[i].copies)
			require.Equal(t, "ambiguous", jobs[i].ended)
			require.Equal(t, 1, s.count(end*85/100, end, func(j *simJob) bool { return j == jobs[i] }), "the last call is near the end")
		}
	})
}

func TestStatedWaitIsRespected(t *testing.T) {
	wait := Result{Class: ClassTransient, Error: "429", Throttled: true, RetryAfter: time.Minute, Scope: store.ScopeProvider}
	simulate(t, 5, failsUntil(time.Minute, wait), func(t *testing.T, s *simFleet) {
		s.mails(0, 2000, 20)
		s.run(time.Hour)
		s.requireAllSent()
		require.Zero(t, s.count(2*time.Second, time.Minute, anyJob))
		require.Less(t, s.now(), 90*time.Second)
	})
}

func TestRefusedLoginIsRepeatedOncePerCooldown(t *testing.T) {
	login := Result{Class: ClassMisconfigured, Error: "535", Scope: store.ScopeProvider}
	simulate(t, 5, failsUntil(5*time.Minute, login), func(t *testing.T, s *simFleet) {
		s.mails(0, 2000, 20)
		s.run(time.Hour)
		s.requireAllSent()
		require.Less(t, s.count(2*time.Second, 5*time.Minute, anyJob), 20)
	})
}

func TestGreylistingDoesNotStallACampaign(t *testing.T) {
	greylist := func(_ *simFleet, j *simJob) Result {
		return map[bool]Result{true: simError, false: simSent}[j.calls == 1]
	}
	simulate(t, 1, greylist, func(t *testing.T, s *simFleet) {
		s.mails(0, 1000, 1)
		s.run(time.Minute) // 20 s of calls
		s.requireAllSent()
	})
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

func TestAccountRateIsLearnedAndLeavesRoomForCodes(t *testing.T) {
	t.Parallel()
	for _, c := range []struct{ workers, domains int }{{1, 1}, {1, 5}, {1, 60}, {5, 1}, {5, 60}} {
		t.Run(fmt.Sprint(c), func(t *testing.T) {
			limit := tokenBucket{perSecond: 14}
			respond := func(*simFleet, *simJob) Result {
				return map[bool]Result{true: simSent, false: {Class: ClassTransient, Error: "429", Throttled: true}}[limit.take()]
			}
			simulate(t, c.workers, respond, func(t *testing.T, s *simFleet) {
				s.mails(0, 1400, c.domains)
				code := s.mails(30*time.Second, 1, 1)[0]
				code.Priority = high
				s.run(120 * time.Second) // 100 s at the limit
				s.requireAllSent()
				require.Less(t, code.firstCall.Sub(code.due), 2*time.Second)
				require.Less(t, len(s.calls), 1400*3/2)
			})
		})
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

func TestSlowChannelGetsAnEqualShareOrItsPriority(t *testing.T) {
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

// Each failing job has its own recipient, so only the age of the healthy job sets it apart.
func TestNewestJobIsTriedBehindFailuresWithNothingInCommon(t *testing.T) {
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

//go:build !race

package engine

import (
	"context"
	"fmt"
	"slices"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/notifyq/notifyq/internal/policy/breaker"
	"github.com/notifyq/notifyq/internal/policy/presend"
	"github.com/notifyq/notifyq/internal/store"
)

// simCheck is a check that gives each job a verdict.
type simCheck func(*store.Claimed) presend.Verdict

func (simCheck) Applies(*store.Claimed) bool { return true }

func (g simCheck) Decide(_ context.Context, _ time.Time, jobs []*presend.Job) error {
	for _, j := range jobs {
		j.Verdict = g(j.Claimed)
	}
	return nil
}

func (s *simFleet) setCheck(check presend.Check) {
	for _, w := range s.fleet {
		w.cfg.Checks = presend.Checks{check}
		w.jobs.channels[0].checks = w.cfg.Checks
		w.starter.rules.readAt = time.Now().Add(48 * time.Hour) // the simulator stores no rules
	}
}

// obstacle is what keeps broken jobs from giving evidence: a check's verdict, or else the result of their calls.
type obstacle struct {
	name    string
	verdict presend.Verdict
	result  Result
	jobs    int // on each side of the invoice
}

var obstacles = []obstacle{
	{name: "paused", verdict: presend.Verdict{Action: presend.Wait, Delay: time.Hour}, jobs: 1000},
	{name: "refused", result: Result{Class: ClassPermanent, Error: "550", NotAccepted: true}, jobs: 40},
	{name: "cancelled", verdict: presend.Verdict{Action: presend.Cancel, Reason: "suppressed"}, jobs: 1000},
	{name: "broken", result: Result{Class: ClassTransient, Error: "template", Scope: breaker.ScopeMessage, NotAccepted: true}, jobs: 40},
}

func TestJobsWithoutEvidenceSpendNoProbe(t *testing.T) { checkObstacles(t, obstacles[:2], 2) }

// The provider recovers while an invoice waits among jobs that cannot show it.
func checkObstacles(t *testing.T, obstacles []obstacle, fleets ...int) {
	t.Parallel()
	const recovery = 20 * time.Second
	for _, o := range obstacles {
		for _, workers := range fleets {
			t.Run(fmt.Sprint(o.name, "/", workers), func(t *testing.T) {
				simulate(t, workers, func(s *simFleet, j *simJob) Result {
					if j.broken {
						return o.result
					}
					return failsUntil(recovery, simRefused)(s, j)
				}, func(t *testing.T, s *simFleet) {
					first := s.mails(2*time.Second, 30*workers, 5)
					s.setCheck(simCheck(func(c *store.Claimed) presend.Verdict {
						switch j := s.jobs[c.ID]; {
						case j.broken:
							return o.verdict
						case s.now() > recovery-5*time.Second && slices.Contains(first, j):
							return presend.Verdict{Action: presend.Cancel, Reason: "cancelled"}
						}
						return presend.Verdict{}
					}))
					backlog := s.mails(recovery, 2*o.jobs+1, 5)
					for i, j := range backlog {
						j.broken = i != o.jobs
					}
					s.run(recovery)
					require.NotEmpty(t, s.fleet[0].Outages())
					s.run(recovery + 6*time.Second)
					t.Logf("the invoice waited %v", backlog[o.jobs].waited())
					require.False(t, backlog[o.jobs].sent.IsZero())
				})
			})
		}
	}
}

func TestJobsWithoutEvidenceAddNoFailingCalls(t *testing.T) {
	simulate(t, 3, failsUntil(time.Hour, simRefused), func(t *testing.T, s *simFleet) {
		s.setCheck(simCheck(func(c *store.Claimed) (v presend.Verdict) {
			if s.jobs[c.ID].broken {
				v = obstacles[0].verdict
			}
			return v
		}))
		for i, j := range s.mails(2*time.Second, 2000, 5) {
			j.broken = i%10 != 0
		}
		s.run(40 * time.Second)
		require.InDelta(t, 30, s.count(10*time.Second, 40*time.Second, anyJob), 6, "about one probe a second")
	})
}

func TestOpenCircuitSparesPrimaries(t *testing.T) { checkFallbackOutage(t, 3*time.Minute, 2) }

// Each broken job is a fallback whose first call cancels its primary.
func checkFallbackOutage(t *testing.T, length time.Duration, fleets ...int) {
	t.Parallel()
	const opened = 30 * time.Second
	for _, others := range []string{"plain jobs", "retries", "none"} {
		for _, workers := range fleets {
			t.Run(fmt.Sprint(others, "/", workers), func(t *testing.T) {
				simulate(t, workers, failsUntil(length, simRefused), func(t *testing.T, s *simFleet) {
					s.setCheck(simCheck(func(c *store.Claimed) presend.Verdict {
						j := s.jobs[c.ID]
						if j.calls > 0 && others == "none" {
							return presend.Verdict{Action: presend.Cancel, Reason: "expired"}
						}
						return presend.Verdict{Displaces: j.broken && j.calls == 0}
					}))
					fallbacks := slices.Concat(s.mails(2*time.Second, 15*workers, 5), s.trickle(3*time.Second, length, 2*time.Second, normal))
					for _, j := range fallbacks {
						j.broken = true
					}
					if others == "plain jobs" {
						s.trickle(0, length, 10*time.Second, normal)
					}
					s.run(length + 45*time.Second)
					lost := len(slices.DeleteFunc(slices.Clone(fallbacks), func(j *simJob) bool {
						return j.firstCall.Before(s.start.Add(opened)) || j.firstCall.After(s.start.Add(length))
					}))
					last := fallbacks[len(fallbacks)-1]
					t.Logf("%d of %d primaries lost; %d releases; resumed after %v", lost, len(fallbacks), s.released, last.sent.Sub(s.start)-length)
					require.False(t, last.sent.IsZero(), "the circuit is still open")
					require.LessOrEqual(t, lost, map[string]int{"retries": 1, "none": int(length / (20 * time.Second))}[others])
				})
			})
		}
	}
}

var simBusy = Result{Class: ClassTransient, Error: "429", Throttled: true, RetryAfter: time.Hour, NotAccepted: true}

func TestRetryAfterBelongsToItsProvider(t *testing.T) {
	t.Parallel()
	stated := simBusy
	stated.Scope = store.ScopeProvider
	for name, c := range map[string]struct {
		primary, secondary Result
		outage             time.Duration // of the primary
		traffic            bool          // which the secondary accepts
		within             time.Duration // of the primary's recovery
	}{
		"one error":         {simDeferred, simBusy, 2100 * time.Millisecond, false, 4 * time.Second},
		"one error, stated": {simDeferred, stated, 2100 * time.Millisecond, false, 4 * time.Second},
		"no connection":     {simRefused, simBusy, 2100 * time.Millisecond, false, 4 * time.Second},
		"outage":            {simDeferred, simBusy, 20 * time.Second, false, 20 * time.Second},
		"open circuit":      {simDeferred, simBusy, 20 * time.Second, true, 20 * time.Second},
	} {
		t.Run(name, func(t *testing.T) {
			refusals := 0
			simulateWith(t, simConfig{workers: 1, route: &Route{Failover: named("a", "b")}}, func(s *simFleet, j *simJob) Result {
				if j.provider == "b" && j.code {
					refusals++
					return c.secondary
				}
				return downUntil(map[string]time.Duration{"a": c.outage}, c.primary)(s, j)
			}, func(t *testing.T, s *simFleet) {
				code := s.mails(2*time.Second, 1, 1)[0]
				code.code, code.Priority = true, high
				if c.traffic {
					s.trickle(0, 2*time.Minute, 200*time.Millisecond, high)
				}
				s.run(5 * time.Minute)
				s.requireAllSent()
				require.Equal(t, 1, refusals)
				require.Less(t, code.sent.Sub(s.start), c.outage+c.within)
			})
		})
	}
}

func TestJobWaitsForTheShortestRetryAfter(t *testing.T) {
	waits := map[string]time.Duration{"a": time.Hour, "b": time.Minute}
	simulateWith(t, simConfig{workers: 1, route: &Route{Failover: named("a", "b")}}, func(_ *simFleet, j *simJob) Result {
		if j.calls > 2 {
			return simSent
		}
		return Result{Class: ClassTransient, Error: "451", RetryAfter: waits[j.provider], NotAccepted: true}
	}, func(t *testing.T, s *simFleet) {
		j := s.mails(0, 1, 1)[0]
		s.run(2 * time.Minute)
		require.Equal(t, "b", j.provider)
		require.InDelta(t, 61, j.sent.Sub(s.start).Seconds(), 1)
	})
}

func TestCodesAvoidAProviderThatLeavesCallsUnanswered(t *testing.T) { checkPartialHang(t, 1, 0.3) }

func checkPartialHang(t *testing.T, workers int, share float64) {
	const end = 5 * time.Minute
	simulateWith(t, simConfig{workers: workers, route: &Route{Failover: named("a", "b")}}, func(s *simFleet, j *simJob) Result {
		if j.provider == "a" && s.now() < end && s.random.Float64() < share {
			return simHang
		}
		return simSent
	}, func(t *testing.T, s *simFleet) {
		s.trickle(0, end+2*time.Minute, time.Second/time.Duration(workers), normal)
		codes := s.trickle(30*time.Second, end, 2*time.Second, high)
		after := s.trickle(end+time.Minute, end+2*time.Minute, 10*time.Second, high)
		s.run(end + 2*time.Minute)
		diverted := len(slices.DeleteFunc(slices.Clone(codes), func(j *simJob) bool { return j.provider == "a" }))
		t.Logf("of %d codes, %d were late and %d diverted", len(codes), late(codes, 5*time.Second), diverted)
		if share < 0.05 {
			require.Less(t, diverted, len(codes)/10)
		} else {
			require.Less(t, late(codes, 5*time.Second), len(codes)/15)
		}
		require.False(t, slices.ContainsFunc(after, func(j *simJob) bool { return j.provider != "a" }))
	})
}

func TestAccountErrorWithAnUnknownEffectUsesAnAttempt(t *testing.T) {
	unknown := Result{Class: ClassMisconfigured, Error: "402"}
	simulate(t, 1, failsUntil(10*time.Minute, unknown), func(t *testing.T, s *simFleet) {
		j := s.mails(2*time.Second, 1, 1)[0]
		s.run(time.Hour)
		s.requireAllSent()
		require.Greater(t, j.calls, 6, "it is not blamed on the job")
		require.EqualValues(t, j.calls, j.AttemptCount)
	})
}

func TestOnlyARedriveFreesAJobFromARemovedProvider(t *testing.T) {
	simulateWith(t, simConfig{workers: 1, route: &Route{Failover: named("a", "b")}}, func(_ *simFleet, j *simJob) Result {
		if j.provider == "" {
			return simAccount
		}
		return simSent
	}, func(t *testing.T, s *simFleet) {
		jobs := s.mails(0, 2, 1)
		for _, j := range jobs {
			j.Subqueue = store.Routing{Provider: "removed", Pinned: true}.Subqueue("")
			j.RedriveCount = 1
			j.InDoubt = true
		}
		redriven, calledSince := jobs[0], jobs[1]
		calledSince.AttemptCount = 1
		s.run(time.Minute)
		require.Equal(t, "a", redriven.provider)
		require.True(t, calledSince.sent.IsZero())
	})
}

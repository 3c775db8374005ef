//go:build !race

package engine

import (
	"fmt"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/notifyq/notifyq/internal/store"
	"github.com/notifyq/notifyq/internal/test/level"
)

func TestSystemLongOutageLosesNothing(t *testing.T) {
	level.Slow(t)
	length, sizes := level.Size(2*time.Hour, 14*time.Hour), []int{3}
	if *simFull {
		length, sizes = 14*time.Hour, []int{1, 3, 100, 10_000}
	}
	checkOutages(t, length, sizes...)
}

func TestSystemLargeBacklogSurvivesAnOutage(t *testing.T) {
	level.Slow(t)
	checkOutages(t, 20*time.Minute, 10_000)
}

func TestSystemRecoveryRampsUp(t *testing.T) {
	level.Slow(t)
	simulate(t, 3, failsUntil(time.Minute, simError), func(t *testing.T, s *simFleet) {
		s.mails(0, 3000, 20)
		s.run(time.Hour)
		s.requireAllSent()
		require.InDelta(t, 40, s.count(20*time.Second, time.Minute, anyJob), 10, "the fleet probes once a second")
		require.Less(t, s.count(time.Minute, time.Minute+1500*time.Millisecond, anyJob), 120, "of 450 at full speed")
		require.Greater(t, s.count(time.Minute+5*time.Second, time.Minute+6*time.Second, anyJob), 250)
	})
}

func TestSystemProviderThatNeverRespondsDeliversFiveCopies(t *testing.T) {
	level.Slow(t)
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

func TestSystemStatedWaitIsRespected(t *testing.T) {
	level.Slow(t)
	wait := Result{Class: ClassTransient, Error: "429", Throttled: true, RetryAfter: time.Minute, Scope: store.ScopeProvider}
	simulate(t, 5, failsUntil(time.Minute, wait), func(t *testing.T, s *simFleet) {
		s.mails(0, 2000, 20)
		s.run(time.Hour)
		s.requireAllSent()
		require.Zero(t, s.count(2*time.Second, time.Minute, anyJob))
		require.Less(t, s.now(), 90*time.Second)
	})
}

func TestSystemRefusedLoginIsRepeatedOncePerCooldown(t *testing.T) {
	level.Slow(t)
	login := Result{Class: ClassMisconfigured, Error: "535", Scope: store.ScopeProvider, NotAccepted: true}
	simulate(t, 5, failsUntil(5*time.Minute, login), func(t *testing.T, s *simFleet) {
		s.mails(0, 2000, 20)
		s.run(time.Hour)
		s.requireAllSent()
		require.Less(t, s.count(2*time.Second, 5*time.Minute, anyJob), 20)
	})
}

func TestSystemGreylistingDoesNotStallACampaign(t *testing.T) {
	level.Slow(t)
	greylist := func(_ *simFleet, j *simJob) Result {
		return map[bool]Result{true: simError, false: simSent}[j.calls == 1]
	}
	simulate(t, 1, greylist, func(t *testing.T, s *simFleet) {
		s.mails(0, 1000, 1)
		s.run(time.Minute) // 20 s of calls
		s.requireAllSent()
	})
}

func TestSystemAccountRateIsLearnedAndLeavesRoomForCodes(t *testing.T) {
	level.Slow(t)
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

func TestSystemLearnedRateDoesNotOutliveABlackout(t *testing.T) {
	level.Slow(t)
	simulate(t, 1, failsUntil(time.Minute, Result{Class: ClassTransient, Error: "429", Throttled: true}), func(t *testing.T, s *simFleet) {
		s.mails(0, 3000, 1)
		codes := s.trickle(61*time.Second, 70*time.Second, 300*time.Millisecond, high)
		s.run(75 * time.Second)
		require.Less(t, longestWait(codes), 2*time.Second)
		require.Greater(t, s.count(70*time.Second, 75*time.Second, anyJob), 400)
	})
}

func TestSystemSuccessElsewhereDoesNotUseTheLastCall(t *testing.T) {
	level.Slow(t)
	simulate(t, 3, brokenJobsGet(simHang, 1), func(t *testing.T, s *simFleet) {
		hanging := s.broken(30, 3, normal)
		s.trickle(time.Minute, 3*time.Hour, 10*time.Minute, normal)
		s.run(3 * time.Hour)
		for _, j := range hanging {
			require.Empty(t, j.ended)
		}
	})
}

func TestSystemUnavailableDestinationUsesAttemptsWhileOthersSucceed(t *testing.T) {
	level.Slow(t)
	dead := Result{Class: ClassUnavailable, Error: "refused", Scope: store.ScopeDestination}
	simulate(t, 1, brokenJobsGet(dead, 1), func(t *testing.T, s *simFleet) {
		jobs := s.broken(5, 1, normal)
		for _, j := range jobs {
			j.MaxAttempts = 8
		}
		s.trickle(0, time.Hour, time.Minute, normal)
		s.run(time.Hour)
		for _, j := range jobs {
			require.Equal(t, "exhausted", j.ended)
		}
	})
}

func TestSystemRefusedTokensBackOffAndEnd(t *testing.T) {
	level.Slow(t)
	refused := Result{Class: ClassMisconfigured, Error: "BadDeviceToken", Scope: store.ScopeRecipient, NotAccepted: true}
	simulate(t, 1, brokenJobsGet(refused, 1), func(t *testing.T, s *simFleet) {
		s.broken(30, 1, normal)
		s.run(24 * time.Hour)
		require.Equal(t, 30, s.live)
		s.run(26 * time.Hour)
		require.Zero(t, s.live)
		require.Less(t, len(s.calls), 30*35)
	})
}

package engine

import (
	"time"

	"github.com/notifyq/notifyq/internal/policy/gate"
	"github.com/notifyq/notifyq/internal/policy/ratelimit"
)

// slack returns how long an admission of j stays valid, or 0 if j needs none.
func (j *Job) slack() time.Duration {
	if j.lane.slack == 0 && j.verdict.Quota != nil {
		return ratelimit.QuotaSlack
	}
	return j.lane.slack
}

// quota returns the category limits to check j against. A waiting job is screened only if its policy is current and
// Prepare can no longer snooze it.
func (j *Job) quota(canStart bool, now time.Time) *ratelimit.Quota {
	if !canStart && (j.lane.prepares || j.needsCheck(now)) {
		return nil
	}
	return j.verdict.Quota
}

// stopOverQuota cancels or requeues a job that its category's limits refused.
func (s *starter) stopOverQuota(j *Job, canStart bool, a ratelimit.Decision) {
	if canStart {
		s.tenants.refund(j)
		s.e.board.finishStarting(j)
	} else if !s.e.board.withdraw(j) {
		return // it has taken a slot meanwhile and will be checked again
	}
	if a.Drop {
		j.verdict = gate.Verdict{Action: gate.Cancel, Reason: "category_limit"}
	} else {
		delay := time.Until(a.At) - time.Duration(s.e.clockOffset.Load())
		j.verdict = gate.Verdict{Action: gate.Wait, Reason: j.verdict.Quota.WaitsFor, Until: a.At, Delay: delay}
	}
	s.e.stop(j)
}

package engine

import (
	"math"
	"time"

	"github.com/notifyq/notifyq/internal/policy/breaker"
	"github.com/notifyq/notifyq/internal/store"
	"github.com/notifyq/notifyq/notifyqtype"
)

// RetryPolicy decides what follows a failed attempt of a job that has been failing for tried. random is in [0, 1).
type RetryPolicy func(job *Job, r Result, tried time.Duration, random float64) Decision

// Decision is the next step after a failed attempt: retry after Delay, or finish with Status.
type Decision struct {
	Retry     bool
	Delay     time.Duration
	Status    int16
	Reason    string
	LogEvent  string
	Resumable bool // Delay spaces out unanswered calls, and a success may end it
	LastCall  bool // one more unanswered call ends the job
}

// RetryRules are a worker's settings for retries; see notifyq.RetryPolicy.
type RetryRules struct {
	BaseDelay          time.Duration
	MaxDelay           time.Duration
	GiveUpAfter        time.Duration
	MaxUnansweredCalls int

	// Deduplicates reports whether the job's provider ignores a repeated call.
	Deduplicates func(*Job) bool
}

// Stored values. The root package has their public constants.
const (
	DefaultMaxAttempts = 1000
)

const (
	// maxRetryAfter bounds the delay that a provider may ask for.
	maxRetryAfter = 24 * time.Hour
	// blamedAttempts is how many account errors that are a job's own fault end it, in about half a minute.
	blamedAttempts = 6

	// ownErrorBackoffFactor multiplies the time for which a job has been refused, to give its next delay.
	ownErrorBackoffFactor = 3

	// maxHeldAttempts is how many of the delays that an open circuit shortens fit into GiveUpAfter.
	maxHeldAttempts = 500
)

// retryOrEnd chooses between retrying and ending a job that has been failing for tried.
//
// Recovery follows the same rule in SQL, with two exceptions: a job whose worker died in its last attempt gets one more,
// because that attempt may never have started, and GiveUpAfter is checked only by the next attempt.
// TestRecoveryMatchesRetryPolicy compares the two.
func (r RetryRules) retryOrEnd(job *Job, result Result, tried time.Duration, random float64) Decision {
	unknown := result.Class == ClassAmbiguous || result.Class == ClassTimeout || result.Class == ClassPanic
	refused := result.Class == ClassPermanent || (result.Class == ClassMisconfigured && job.Blamed+1 >= blamedAttempts)

	switch {
	case result.Refunded && isOwnError(result) && job.RefusedFor >= r.GiveUpAfter:
		return finalDecision(store.StatusDeadLettered, notifyqtype.ReasonExhausted)
	case result.Refunded:
		// A refunded attempt counts against neither MaxAttempts nor GiveUpAfter.
		tried = 0
	case unknown && job.Park, refused && job.MayBeDelivered:
		return finalDecision(store.StatusDeadLettered, notifyqtype.ReasonAmbiguous)
	case refused:
		return finalDecision(store.StatusFailed, notifyqtype.ReasonRefused)
	case job.AttemptCount >= job.MaxAttempts, limitedByTime(job) && tried >= r.GiveUpAfter:
		return finalDecision(store.StatusDeadLettered, notifyqtype.ReasonExhausted)
	}

	return Decision{Retry: true, Delay: r.nextDelay(job, result, tried, random)}
}

// isOwnError reports whether a failure concerns only the job's message or recipient.
func isOwnError(result Result) bool {
	return result.Scope == breaker.ScopeMessage || result.Scope == store.ScopeRecipient
}

// nextDelay adjusts the backoff to the kind of failure, the job's deadlines and the provider's request.
func (r RetryRules) nextDelay(job *Job, result Result, tried time.Duration, random float64) time.Duration {
	delay := r.Delay(int(job.AttemptCount), random)
	switch {
	case result.Refunded && isOwnError(result):
		// No circuit limits these calls, so the delay must grow quickly.
		refusedFor := min(job.RefusedFor, r.MaxDelay)
		delay = max(delay, min(ownErrorBackoffFactor*refusedFor, r.MaxDelay))
	case result.CircuitOpen && !result.Unanswered:
		// The circuit already limits the calls, so shorten the delay to have the job due when it closes. Too short a delay
		// would use up the attempts before GiveUpAfter.
		delay = min(delay, max(breaker.MaxHeldBackoff, r.GiveUpAfter/maxHeldAttempts))
	case result.Refunded: // the attempt count does not grow, so back off by time
		delay = max(delay, min(job.RefusedFor/2, r.MaxDelay, breaker.MaxHeldBackoff))
	}

	if limitedByTime(job) {
		delay = min(delay, r.GiveUpAfter-tried) // the last attempt comes when the time is up
	}

	// Wait at most half of the time until expiry, to leave room for further attempts.
	if job.ExpiresIn != 0 {
		timeLeft := job.ExpiresIn - result.SinceClaim
		delay = min(delay, max(timeLeft/2, time.Second))
	}

	requested := min(result.RetryAfter, maxRetryAfter)
	return max(delay, requested)
}

// Decide is a [RetryPolicy]. It adds the bound on unanswered calls to retryOrEnd.
func (r RetryRules) Decide(job *Job, result Result, tried time.Duration, random float64) Decision {
	decision := r.retryOrEnd(job, result, tried, random)
	if !result.Unanswered || !limitedByTime(job) {
		return decision
	}
	if r.Deduplicates(job) && !result.KeyMayChange {
		return decision
	}

	callsLeft := r.MaxUnansweredCalls - job.Unanswered - 1
	switch {
	case callsLeft <= 0, !decision.Retry:
		return finalDecision(store.StatusDeadLettered, notifyqtype.ReasonAmbiguous)
	case job.Unanswered == 0 && callsLeft > 1: // a single timeout is common
		return decision
	}

	// Each further call may send a duplicate, so few are left. Spread them over the retry period, or over about nine
	// tenths of the job's lifetime if that is shorter.
	end := r.GiveUpAfter
	if job.ExpiresIn != 0 {
		lifetime := tried + min(job.ExpiresIn-result.SinceClaim, 2*end)
		margin := max(lifetime/10, 2*time.Second)
		end = min(end, lifetime-margin)
	}

	if delay := geometricDelay(tried, end, callsLeft); delay > decision.Delay {
		decision.Delay = delay
		decision.Resumable = true
		decision.LastCall = callsLeft == 1
	}
	return decision
}

// geometricDelay returns the wait before the next of a number of calls whose times grow geometrically from tried to end. Whenever
// an outage ends, the delay that remains is then at most a fixed multiple of its length.
// For example, three calls between 1 and 1,000 minutes are made at 10, 100 and 1,000 minutes.
func geometricDelay(tried, end time.Duration, calls int) time.Duration {
	if calls == 1 || end <= tried {
		return end - tried
	}

	from := float64(max(tried, time.Millisecond))
	growth := math.Pow(float64(end)/from, 1/float64(calls))
	return time.Duration(from*growth) - tried
}

// limitedByTime reports whether GiveUpAfter ends job's retries. Stored jobs cannot distinguish an unset MaxAttempts from
// its default, so both mean that.
func limitedByTime(job *Job) bool { return job.MaxAttempts >= DefaultMaxAttempts }

func finalDecision(status int16, reason string) Decision {
	event := "job.dead_letter"
	if status == store.StatusFailed {
		event = "job.fail"
	}
	return Decision{Status: status, Reason: reason, LogEvent: event}
}

// Delay implements the method of notifyq.RetryPolicy.
func (r RetryRules) Delay(attempt int, random float64) time.Duration {
	d := r.BaseDelay
	for i := 1; i < attempt && d < r.MaxDelay; i++ {
		d *= 2 // at most once past MaxDelay, which is 24 h: it can't overflow
	}
	d = min(d, r.MaxDelay)
	return d/2 + time.Duration(random*float64(d-d/2))
}

package notifyq

import (
	"fmt"
	"math"
	"time"

	"github.com/notifyq/notifyq/internal/engine"
	"github.com/notifyq/notifyq/internal/policy/breaker"
	"github.com/notifyq/notifyq/internal/store"
)

// Defaults of RetryPolicy.
const (
	DefaultBaseRetryDelay = time.Second
	DefaultMaxRetryDelay  = time.Hour
	DefaultGiveUpAfter    = 24 * time.Hour
)

// RetryPolicy configures capped exponential backoff with jitter, and when a failing job is dead-lettered. The defaults
// make about 40 attempts in a day, because provider outages can last for hours.
type RetryPolicy struct {
	// BaseDelay is the delay after the first attempt, before jitter. It doubles with each attempt. The default is 1 s and
	// the minimum 1 ms.
	BaseDelay time.Duration

	// MaxDelay caps the delay. The default is 1 h. It must be between BaseDelay and 24 h.
	MaxDelay time.Duration

	// GiveUpAfter is the time from a job's first attempt to its last. The default is 24 h; the range is 1 s to 365
	// days. The period restarts after a redrive and after an account error that is not the job's fault. It does not
	// apply to a job whose MaxAttempts is below 1,000.
	GiveUpAfter time.Duration
}

// Delay returns the wait after the given attempt, counted from 1. With d = BaseDelay·2^(attempt−1), capped at MaxDelay,
// the result is d/2 + random·d/2, where random is in [0, 1). The fixed half keeps the delay from collapsing, and the
// random half spreads out jobs that failed together.
func (p RetryPolicy) Delay(attempt int, random float64) time.Duration {
	d := p.BaseDelay
	for i := 1; i < attempt && d < p.MaxDelay; i++ {
		d *= 2 // at most once past MaxDelay, which is 24 h: it can't overflow
	}
	d = min(d, p.MaxDelay)
	return d/2 + time.Duration(random*float64(d-d/2))
}

func (p RetryPolicy) withDefaults() RetryPolicy {
	if p.BaseDelay == 0 {
		p.BaseDelay = DefaultBaseRetryDelay
	}
	if p.MaxDelay == 0 {
		p.MaxDelay = max(DefaultMaxRetryDelay, p.BaseDelay)
	}
	if p.GiveUpAfter == 0 {
		p.GiveUpAfter = DefaultGiveUpAfter
	}
	return p
}

func (p RetryPolicy) validate() error {
	if p.BaseDelay < time.Millisecond {
		return invalid("Retry.BaseDelay", "must be at least 1ms")
	}
	if p.MaxDelay < p.BaseDelay || p.MaxDelay > 24*time.Hour {
		return invalid("Retry.MaxDelay", fmt.Sprintf("must be between BaseDelay (%v) and 24h", p.BaseDelay))
	}
	if p.GiveUpAfter < time.Second || p.GiveUpAfter > Horizon {
		return invalid("Retry.GiveUpAfter", "must be between 1s and 365 days")
	}
	return nil
}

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

// decide chooses between retrying and ending a job that has been failing for tried.
//
// Recovery follows the same rule in SQL, with two exceptions: a job whose worker died in its last attempt gets one more,
// because that attempt may never have started, and GiveUpAfter is checked only by the next attempt.
// TestRecoveryMatchesRetryPolicy compares the two.
func (p RetryPolicy) decide(job *engine.Job, result engine.Result, tried time.Duration, random float64) engine.Decision {
	unknown := result.Class == engine.ClassAmbiguous || result.Class == engine.ClassTimeout || result.Class == engine.ClassPanic
	refused := result.Class == engine.ClassPermanent || (result.Class == engine.ClassMisconfigured && job.Blamed+1 >= blamedAttempts)

	switch {
	case result.Refunded && isOwnError(result) && job.RefusedFor >= p.GiveUpAfter:
		return finalDecision(StatusDeadLettered, ReasonExhausted)
	case result.Refunded:
		// A refunded attempt counts against neither MaxAttempts nor GiveUpAfter.
		tried = 0
	case unknown && job.Park, refused && job.MayBeDelivered:
		return finalDecision(StatusDeadLettered, ReasonAmbiguous)
	case refused:
		return finalDecision(StatusFailed, ReasonRefused)
	case job.AttemptCount >= job.MaxAttempts, limitedByTime(job) && tried >= p.GiveUpAfter:
		return finalDecision(StatusDeadLettered, ReasonExhausted)
	}

	return engine.Decision{Retry: true, Delay: p.nextDelay(job, result, tried, random)}
}

// isOwnError reports whether a failure concerns only the job's message or recipient.
func isOwnError(result engine.Result) bool {
	return result.Scope == breaker.ScopeMessage || result.Scope == store.ScopeRecipient
}

// nextDelay adjusts the backoff to the kind of failure, the job's deadlines and the provider's request.
func (p RetryPolicy) nextDelay(job *engine.Job, result engine.Result, tried time.Duration, random float64) time.Duration {
	delay := p.Delay(int(job.AttemptCount), random)
	switch {
	case result.Refunded && isOwnError(result):
		// No circuit limits these calls, so the delay must grow quickly.
		refusedFor := min(job.RefusedFor, p.MaxDelay)
		delay = max(delay, min(ownErrorBackoffFactor*refusedFor, p.MaxDelay))
	case result.CircuitOpen && !result.Unanswered:
		// The circuit already limits the calls, so shorten the delay to have the job due when it closes. Too short a delay
		// would use up the attempts before GiveUpAfter.
		delay = min(delay, max(breaker.MaxHeldBackoff, p.GiveUpAfter/maxHeldAttempts))
	case result.Refunded: // the attempt count does not grow, so back off by time
		delay = max(delay, min(job.RefusedFor/2, p.MaxDelay, breaker.MaxHeldBackoff))
	}

	if limitedByTime(job) {
		delay = min(delay, p.GiveUpAfter-tried) // the last attempt comes when the time is up
	}

	// Wait at most half of the time until expiry, to leave room for further attempts.
	if job.ExpiresIn != 0 {
		timeLeft := job.ExpiresIn - result.SinceClaim
		delay = min(delay, max(timeLeft/2, time.Second))
	}

	requested := min(result.RetryAfter, maxRetryAfter)
	return max(delay, requested)
}

// decide adds the bound on unanswered calls to the retry policy.
func (cfg *WorkerConfig) decide(job *engine.Job, result engine.Result, tried time.Duration, random float64) engine.Decision {
	decision := cfg.Retry.decide(job, result, tried, random)
	if !result.Unanswered || !limitedByTime(job) {
		return decision
	}
	if cfg.providerOf(job).Deduplicates && !result.KeyMayChange {
		return decision
	}

	callsLeft := cfg.MaxUnansweredCalls - job.Unanswered - 1
	switch {
	case callsLeft <= 0, !decision.Retry:
		return finalDecision(StatusDeadLettered, ReasonAmbiguous)
	case job.Unanswered == 0 && callsLeft > 1: // a single timeout is common
		return decision
	}

	// Each further call may send a duplicate, so few are left. Spread them over the retry period, or over about nine
	// tenths of the job's lifetime if that is shorter.
	end := cfg.Retry.GiveUpAfter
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
func limitedByTime(job *engine.Job) bool { return job.MaxAttempts >= DefaultMaxAttempts }

func finalDecision(s Status, reason string) engine.Decision {
	number, _ := s.number()
	event := "job.dead_letter"
	if s == StatusFailed {
		event = "job.fail"
	}
	return engine.Decision{Status: number, Reason: reason, LogEvent: event}
}

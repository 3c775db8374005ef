package notifyq

import (
	"fmt"
	"time"

	"github.com/notifyq/notifyq/internal/engine"
)

// Defaults of RetryPolicy.
const (
	DefaultBaseRetryDelay = time.Second
	DefaultMaxRetryDelay  = time.Hour
	DefaultGiveUpAfter    = 24 * time.Hour
)

// RetryPolicy configures capped exponential backoff with jitter, and when a failing job is dead-lettered. The defaults
// retry after about 1 s, 2 s, 4 s and so on up to an hour, about 40 times in a day, because provider outages can last
// for hours.
type RetryPolicy struct {
	// BaseDelay is the delay after the first attempt, before jitter. It doubles with each attempt. The default is 1 s and
	// the minimum 1 ms.
	BaseDelay time.Duration
	// MaxDelay caps the delay. The default is 1 h. It must be between BaseDelay and 24 h.
	MaxDelay time.Duration
	// GiveUpAfter is the time from a job's first attempt to its last. The default is 24 h; the range is 1 s to 365 days.
	// The period restarts after a redrive and after an account error that is not the job's fault.
	//
	// It applies to jobs whose MaxAttempts is unset or 1,000. A job with a lower MaxAttempts uses all its attempts,
	// however long that takes. No job gets more than 1,000 attempts.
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

// maxRetryAfter bounds what a provider may ask for.
const maxRetryAfter = 24 * time.Hour

// maxDelayInDoubt is how long a job waits at most while its provider is left alone: that costs no calls, and it should be there
// when the provider comes back.
const maxDelayInDoubt = 2 * time.Minute

// blamedAttempts is how often a notification is tried that the provider calls a matter of its settings while it takes others:
// within about half a minute. Those attempts count alone: others may have failed before, for other reasons.
const blamedAttempts = 6

// decide is the rule "retry or stop" for an attempt that the provider did not accept, of a job that has been tried for that
// long. Where nobody knows whether it was delivered, a job that must not be repeated ends. A refusal for good ends any job,
// whatever is left of its budget; if nobody knows of an earlier attempt, it says nothing of that. All else is tried again while
// attempts are left, or until it is time to give up.
//
// A worker that died decides nothing. Whoever recovers its jobs does so in one SQL statement, which follows this rule with
// two exceptions. A job that died in its last attempt gets one more, once, since that attempt may never have been made. And the
// time to give up is left to the next attempt. TestRecoveryFollowsTheRuleOfRetries compares the two.
func (p RetryPolicy) decide(j *engine.Job, r engine.Result, tried time.Duration, random float64) engine.Decision {
	timed := limitedByTime(j)
	unknown := r.Class == engine.ClassAmbiguous || r.Class == engine.ClassTimeout || r.Class == engine.ClassPanic
	refused := r.Class == engine.ClassPermanent || (r.Class == engine.ClassMisconfigured && !r.InDoubt && j.Blamed+1 >= blamedAttempts)
	switch {
	case unknown && j.Park, refused && j.MayBeDelivered:
		return stop(StatusDeadLettered, ReasonAmbiguous)
	case refused:
		return stop(StatusFailed, ReasonRefused)
	case j.AttemptCount >= j.MaxAttempts, timed && tried >= p.GiveUpAfter:
		return stop(StatusDeadLettered, ReasonExhausted)
	}
	delay := p.Delay(int(j.AttemptCount), random)
	if r.InDoubt {
		delay = min(delay, max(maxDelayInDoubt, p.GiveUpAfter/500)) // so that the attempts last until it is given up
	}
	if timed {
		delay = min(delay, p.GiveUpAfter-tried) // the last attempt comes when time is up, and not long before
	}
	delay = max(delay, min(r.RetryAfter, maxRetryAfter))
	return engine.Decision{Retry: true, Delay: delay}
}

// limitedByTime reports whether GiveUpAfter ends j's retries. Stored jobs cannot distinguish an unset MaxAttempts from
// its default, so both mean that.
func limitedByTime(j *engine.Job) bool { return j.MaxAttempts >= DefaultMaxAttempts }

func stop(s Status, reason string) engine.Decision {
	number, _ := s.number()
	event := "job.dead_letter"
	if s == StatusFailed {
		event = "job.fail"
	}
	return engine.Decision{Status: number, Reason: reason, LogEvent: event}
}

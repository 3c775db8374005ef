package notifyq

import (
	"fmt"
	"time"

	"github.com/notifyq/notifyq/internal/action"
	"github.com/notifyq/notifyq/internal/engine"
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
	return p.rules().Delay(attempt, random)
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
		return action.Invalid("Retry.BaseDelay", "must be at least 1ms")
	}
	if p.MaxDelay < p.BaseDelay || p.MaxDelay > 24*time.Hour {
		return action.Invalid("Retry.MaxDelay", fmt.Sprintf("must be between BaseDelay (%v) and 24h", p.BaseDelay))
	}
	if p.GiveUpAfter < time.Second || p.GiveUpAfter > Horizon {
		return action.Invalid("Retry.GiveUpAfter", "must be between 1s and 365 days")
	}
	return nil
}

func (p RetryPolicy) rules() engine.RetryRules {
	return engine.RetryRules{BaseDelay: p.BaseDelay, MaxDelay: p.MaxDelay, GiveUpAfter: p.GiveUpAfter}
}

// retryRules adds the bound on unanswered calls to the retry policy.
func (cfg *WorkerConfig) retryRules() engine.RetryRules {
	rules := cfg.Retry.rules()
	rules.MaxUnansweredCalls = cfg.MaxUnansweredCalls
	rules.Deduplicates = func(job *engine.Job) bool { return cfg.providerOf(job).Deduplicates }
	return rules
}

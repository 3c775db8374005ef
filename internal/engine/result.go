package engine

import (
	"time"

	"github.com/notifyq/notifyq/internal/store"
)

// Result is the result of one attempt.
type Result struct {
	Class              Class
	ProviderID         string
	Error              string // clean: valid UTF-8, no NUL, bounded
	ErrorCode, Warning string
	RetryAfter         time.Duration
	Scope              store.ScopeKind     // as the provider stated it, or breaker.ScopeMessage; 0: unknown
	Throttled          bool                // the provider rate-limited the call
	Unanswered         bool                // the request may have been sent, and no response came
	NotAccepted        bool                // the provider has certainly not accepted the job
	Suppressions       []store.Suppression // to store with the outcome

	// The engine sets the rest.
	CircuitOpen bool
	Refunded    bool // the failure is not the job's fault, and uses no attempt
	SinceClaim  time.Duration
}

// Withheld replaces text that could quote a sensitive payload.
const Withheld = "details are not stored for a sensitive job"

// withholdTexts keeps a warning that came only from the gate, which never quotes the payload.
func (r *Result) withholdTexts(gateWarning string) {
	if r.Error != "" {
		r.Error = "provider error (" + string(r.Class) + "): " + Withheld
	}
	if r.Warning != "" && r.Warning != gateWarning {
		r.Warning = Withheld
	}
}

// recorded returns the class to store for a counted attempt.
func (r *Result) recorded() Class {
	switch r.Class {
	case ClassMisconfigured:
		return ClassPermanent // Claimed.Blamed counts these
	case ClassUnavailable:
		return ClassTransient
	default:
		return r.Class
	}
}

// Class classifies results. The values match notification_attempts.class, except for ClassSent, ClassMisconfigured and
// ClassUnavailable.
type Class string

// The classes.
const (
	ClassSent          Class = "sent"
	ClassTransient     Class = "transient"
	ClassPermanent     Class = "permanent"
	ClassAmbiguous     Class = "ambiguous"
	ClassMisconfigured Class = "misconfigured"
	ClassUnavailable   Class = "unavailable"
	ClassTimeout       Class = "timeout"
	ClassPanic         Class = "panic"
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

package notifyq

import "github.com/notifyq/notifyq/internal/store"

// Status is the state of a job. The values match the notification_jobs view.
type Status string

// Job statuses. SENT, FAILED, DEAD_LETTERED and CANCELLED are terminal.
const (
	StatusPending      Status = "PENDING"       // waiting for its due time, a retry or a rate-limit slot
	StatusProcessing   Status = "PROCESSING"    // claimed by one worker under a lease
	StatusSent         Status = "SENT"          // the provider accepted it
	StatusFailed       Status = "FAILED"        // the provider returned a permanent error, or the job expired
	StatusDeadLettered Status = "DEAD_LETTERED" // retries are exhausted, or the outcome is unknown under AmbiguousPark
	StatusCancelled    Status = "CANCELLED"     // cancelled by a caller, an operator or the pre-send checks
)

// statuses maps stored status numbers to statuses.
var statuses = [...]Status{
	store.StatusPending:      StatusPending,
	store.StatusProcessing:   StatusProcessing,
	store.StatusSent:         StatusSent,
	store.StatusFailed:       StatusFailed,
	store.StatusDeadLettered: StatusDeadLettered,
	store.StatusCancelled:    StatusCancelled,
}

// The tables below list every change of status. TestTransitionsMatchTheDatabase compares them with what the statements do.

// initialStatuses lists the statuses of new jobs. A job starts as PROCESSING if a local worker takes it at once.
var initialStatuses = []Status{StatusPending, StatusProcessing}

// automaticTransitions lists the transitions that workers make.
var automaticTransitions = map[Status][]Status{
	StatusPending: {
		StatusProcessing, // claim
		StatusFailed,     // expiry
		StatusCancelled,  // added to a digest, settled against its fallback or primary, or cancelled during its last claim
	},
	StatusProcessing: {
		StatusPending,      // retry, deferral, release or recovery
		StatusSent,         // accepted by the provider
		StatusFailed,       // permanent error or expiry
		StatusDeadLettered, // no attempt is left, or none is allowed after an unknown outcome
		StatusCancelled,    // stopped by the pre-send checks, added to a digest, or cancelled during this claim
	},
}

// operatorTransitions lists the transitions that callers and operators can request: cancellation, which includes
// replacement and erasure, and redrive. The statements take their guards from this table alone.
var operatorTransitions = map[Status][]Status{
	StatusPending:      {StatusCancelled},
	StatusFailed:       {StatusPending},
	StatusDeadLettered: {StatusPending},
}

// reportTransitions lists the transitions that follow when a delivery report proves that an attempt with an unknown
// outcome was sent. Only the worker that holds a claimed job applies the report to it.
var reportTransitions = map[Status][]Status{
	StatusPending:      {StatusSent},
	StatusProcessing:   {StatusSent},
	StatusFailed:       {StatusSent},
	StatusDeadLettered: {StatusSent},
}

// replayTransitions lists the transitions of a replay after a restore.
var replayTransitions = map[Status][]Status{
	StatusPending:      {StatusSent, StatusCancelled, StatusDeadLettered},
	StatusProcessing:   {StatusSent, StatusCancelled, StatusDeadLettered},
	StatusFailed:       {StatusSent},
	StatusDeadLettered: {StatusSent},
	StatusCancelled:    {StatusSent},
}

// Terminal reports whether s is a final status, which only a redrive, a delivery report or [Client.Replay] can change.
func (s Status) Terminal() bool {
	return s.valid() && len(automaticTransitions[s]) == 0
}

func (s Status) valid() bool {
	_, ok := s.number()
	return ok
}

// number returns the stored representation of s.
func (s Status) number() (int16, bool) {
	for i, known := range statuses {
		if s == known {
			return int16(i), true
		}
	}
	return 0, false
}

func statusFromNumber(n int16) Status {
	if n < 0 || int(n) >= len(statuses) {
		return ""
	}
	return statuses[n]
}

// sourcesOf returns the stored statuses from which table allows a transition to target. The SQL uses them as a guard.
func sourcesOf(table map[Status][]Status, target Status) []int16 {
	var sources []int16
	for i, from := range statuses {
		for _, to := range table[from] {
			if to == target {
				sources = append(sources, int16(i))
			}
		}
	}
	return sources
}

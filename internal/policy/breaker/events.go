package breaker

import (
	"time"

	"github.com/google/uuid"

	"github.com/notifyq/notifyq/internal/store"
)

// Change is what happened to a circuit.
type Change int

// The changes.
const (
	Opened    Change = iota
	Confirmed        // no other worker has succeeded since it opened
	StillOpen        // a probe failed after a cooldown
	Closed
)

// Event is a change of a circuit, for the log.
type Event struct {
	Change   Change
	Kind     store.ScopeKind
	Wide     bool
	Cause    Cause
	Job      uuid.UUID
	Cooldown time.Duration
}

func (b *Breaker) emit(change Change, s *state, cooldown time.Duration) {
	k := &s.circuit
	b.events = append(b.events, Event{Change: change, Kind: s.Kind, Wide: k.wide, Cause: k.cause, Job: k.job, Cooldown: cooldown})
}

// Events returns the events since the last call.
func (b *Breaker) Events() (events []Event) {
	events, b.events = b.events, nil
	return events
}

// Outage reports whether a circuit is open while nothing else on the channel succeeds, with the time of its next probe
// and a job whose last error explains it.
func (b *Breaker) Outage() (probeAt time.Time, job uuid.UUID, ok bool) {
	for _, s := range b.restricted {
		if k := &s.circuit; k.open && k.wide && !b.successes.latest.After(k.openedAt) {
			return latest(k.probeAt, k.waitEnd), k.job, true
		}
	}
	return time.Time{}, uuid.Nil, false
}

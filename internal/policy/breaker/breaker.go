package breaker

import (
	"encoding/binary"
	"iter"
	"maps"
	"slices"
	"time"

	"github.com/google/uuid"

	"github.com/notifyq/notifyq/internal/store"
)

// Bounds of a Breaker's memory.
const (
	maxScopes  = 10_000
	maxTenants = 20_000
	// restrictedPerKind is added for each wider kind, so that narrow scopes cannot crowd out wide ones.
	restrictedPerKind = 250
	forgetScopeAfter  = 5 * time.Minute
)

// Config configures a Breaker.
type Config struct {
	Cooldown      Cooldown
	Concurrency   int // the most calls that can run at once
	Random        func() float64
	Serves        Serves
	Disabled      bool // restrict nothing
	IgnoreLatency bool // no call is slow
}

// Serves says whose jobs a provider sends.
type Serves int

// The values of Serves.
const (
	AllTenants  Serves = iota
	SomeTenants        // so its outage is not the channel's
	EachTenant         // through an account of its own, so one tenant's calls say nothing about another's
)

// Breaker holds one worker's knowledge of one provider. It is not safe for concurrent use.
type Breaker struct {
	cfg        Config
	scopes     map[store.Scope]*scopeState
	restricted []*scopeState
	version    int
	sweptAt    time.Time
	events     []Event

	failStreak int // failures since the last success
	streakAt   time.Time
	answers    answerHistory

	unthrottledAt time.Time // when a call last succeeded outside any lowered rate
	pausedUntil   time.Time // the end of the latest pause of any throttle

	successes successHistory
	latency   latency
	fleet     fleet
}

// scopeState is what is known about one scope.
type scopeState struct {
	store.Scope
	circuit   circuit
	throttle  throttle
	slowness  slowness
	timeouts  timeouts
	streakAt  time.Time // see FailedRecently
	listed    bool      // the scope is in Breaker.restricted
	touchedAt time.Time // when a failed or slow call last counted against the scope
}

// Call is a provider call.
type Call struct {
	Traits
	Job      uuid.UUID
	Priority int
	Started  time.Time
	Ended    time.Time
}

func (c *Call) jobKey() int64 { return int64(binary.BigEndian.Uint64(c.Job[8:])) }

// New returns a Breaker that restricts nothing yet.
func New(cfg Config) *Breaker {
	return &Breaker{cfg: cfg, scopes: make(map[store.Scope]*scopeState), latency: latency{usual: assumedLatency}}
}

// Restricted reports whether any scope is restricted.
func (b *Breaker) Restricted() bool { return len(b.restricted) > 0 }

// Version changes whenever waiting jobs must be checked again.
func (b *Breaker) Version() int { return b.version }

// statesOf yields the states of t's scopes, narrowest first.
func (b *Breaker) statesOf(t Traits) iter.Seq[*scopeState] {
	return func(yield func(*scopeState) bool) {
		for kind := store.ScopeRecipient; kind <= store.ScopeProvider && len(b.scopes) > 0; kind++ {
			scope, ok := t.scope(kind)
			if !ok {
				continue
			}
			if s := b.scopes[scope]; s != nil && !yield(s) {
				return
			}
		}
	}
}

// suspectScopes returns the states that a bad call is evidence against, narrowest first.
func (b *Breaker) suspectScopes(call *Call, stated store.ScopeKind) []*scopeState {
	// If the provider stated a scope, only that one is suspected. Otherwise all scopes of the call are.
	from := stated
	to := stated
	switch {
	case stated == 0:
		to = store.ScopeProvider
	case stated == store.ScopeDestination && call.Destination == "":
		from = store.ScopeRecipient
	case stated == store.ScopeDestination, stated == store.ScopeProvider:
		from-- // also the tenant's own part of that scope
	}

	if len(b.scopes) >= maxScopes {
		b.evict()
	}

	var states []*scopeState
	for scope := range call.Scopes {
		spansTenants := scope.Kind == store.ScopeDestination || scope.Kind == store.ScopeProvider
		if scope.Kind < from || scope.Kind > to || (spansTenants && b.cfg.Serves == EachTenant) {
			continue
		}

		s := b.scopes[scope]
		if s == nil {
			s = &scopeState{Scope: scope}
			b.scopes[scope] = s
		}

		s.touchedAt = call.Ended
		states = append(states, s)
	}

	return states
}

// evict forgets unrestricted scopes, narrowest first, until half of the room is free.
func (b *Breaker) evict() {
	for kind := store.ScopeRecipient; kind < store.ScopeProvider && len(b.scopes) > maxScopes/2; kind++ {
		maps.DeleteFunc(b.scopes, func(_ store.Scope, s *scopeState) bool { return s.Kind == kind && !s.listed })
	}
}

// restrict lists s as restricted, if there is room.
func (b *Breaker) restrict(s *scopeState) bool {
	if !s.listed {
		if b.cfg.Disabled || len(b.restricted) >= int(s.Kind)*restrictedPerKind {
			return false
		}
		s.listed = true
		b.restricted = append(b.restricted, s)
	}

	b.version++
	return true
}

// hasRestriction reports whether s is open, throttled, slow or still ramping up.
func (b *Breaker) hasRestriction(s *scopeState, now time.Time) bool {
	return s.circuit.open || s.throttle.Active() || s.slowness.slow || s.circuit.ramp.limit(now) < b.cfg.Concurrency
}

// Tick applies the changes that come with time. Call it a few times a second while calls run or Restricted is true.
func (b *Breaker) Tick(now time.Time) {
	b.confirmSlow(now)

	// Drop the scopes whose restrictions have all ended.
	b.restricted = slices.DeleteFunc(b.restricted, func(s *scopeState) bool {
		s.throttle.expire(now)
		s.slowness.expire(now)
		s.listed = b.hasRestriction(s, now)
		return !s.listed
	})

	if now.Sub(b.sweptAt) > time.Minute {
		b.sweptAt = now
		maps.DeleteFunc(b.scopes, func(_ store.Scope, s *scopeState) bool {
			return !s.listed && now.Sub(s.touchedAt) > forgetScopeAfter
		})
	}
}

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

func (b *Breaker) emit(change Change, s *scopeState, cooldown time.Duration) {
	circuit := &s.circuit
	b.events = append(b.events, Event{
		Change:   change,
		Kind:     s.Kind,
		Wide:     circuit.wide,
		Cause:    circuit.cause,
		Job:      circuit.job,
		Cooldown: cooldown,
	})
}

// Events returns the events since the last call.
func (b *Breaker) Events() []Event {
	events := b.events
	b.events = nil
	return events
}

// Outage reports whether a circuit is open while nothing else on the channel succeeds, with the time of its next probe
// and a job whose last error explains it.
func (b *Breaker) Outage() (probeAt time.Time, job uuid.UUID, ok bool) {
	for _, s := range b.restricted {
		if circuit := &s.circuit; circuit.open && circuit.wide && !b.successes.latest.After(circuit.openedAt) {
			return latest(circuit.probeAt, circuit.waitEnd), circuit.job, true
		}
	}
	return time.Time{}, uuid.Nil, false
}

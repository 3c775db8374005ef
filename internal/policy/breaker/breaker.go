// Package breaker decides which of a channel's jobs to hold back while calls fail, are throttled or are slow. It does no
// I/O and reads no clock.
//
// Every job belongs to up to five scopes: its recipient, its route (tenant and destination), its destination, its tenant
// and the provider. A bad call is evidence against all of them, unless the provider states one, and a good call clears
// them all. A scope is restricted only when its evidence spans several narrower scopes. There are three restrictions:
//
//   - Failures open a circuit, and only probes pass (circuit.go, probe.go).
//   - Throttling lowers the rate (throttle.go).
//   - Slow calls limit the share of slots (slow.go).
//
// A worker restricts only what has failed for itself, so one misconfigured worker cannot stop the others. Workers share
// their open circuits in order to take turns at probing (fleet.go).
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
	Cooldown      Pauses
	Concurrency   int // the channel's
	Random        func() float64
	Partial       bool // the provider serves only some tenants, so its outage is not the channel's
	Disabled      bool // restrict nothing
	IgnoreLatency bool // no call is slow
}

// Breaker holds one worker's knowledge of one provider. It is not safe for concurrent use.
type Breaker struct {
	cfg        Config
	scopes     map[store.Scope]*state
	restricted []*state
	version    int
	sweptAt    time.Time
	events     []Event

	failStreak int // failures since the last success
	streakAt   time.Time

	unthrottledAt time.Time // of the last success outside any lowered rate
	restUntil     time.Time // the latest of any throttle

	successes successes
	latency   latency
	fleet     fleet
}

// state is what is known about one scope.
type state struct {
	store.Scope
	circuit  circuit
	throttle throttle
	slowness slowness
	timeouts timeouts
	streakAt time.Time // see FailedRecently
	listed   bool      // in Breaker.restricted
	touched  time.Time // by a bad call
}

// Call is a provider call.
type Call struct {
	Traits
	Job            uuid.UUID
	Priority       int
	Started, Ended time.Time
}

func (c *Call) key() int64 { return int64(binary.BigEndian.Uint64(c.Job[8:])) }

// New returns a Breaker that restricts nothing yet.
func New(cfg Config) *Breaker {
	return &Breaker{cfg: cfg, scopes: make(map[store.Scope]*state), latency: latency{usual: assumedLatency}}
}

// Restricted reports whether any scope is restricted.
func (b *Breaker) Restricted() bool { return len(b.restricted) > 0 }

// Version changes whenever waiting jobs must be checked again.
func (b *Breaker) Version() int { return b.version }

// known yields the states of t's scopes, narrowest first.
func (b *Breaker) known(t Traits) iter.Seq[*state] {
	return func(yield func(*state) bool) {
		for kind := store.ScopeRecipient; kind <= store.ScopeProvider && len(b.scopes) > 0; kind++ {
			if scope, ok := t.scope(kind); ok {
				if s := b.scopes[scope]; s != nil && !yield(s) {
					return
				}
			}
		}
	}
}

// suspects returns the states that a bad call is evidence against, narrowest first.
func (b *Breaker) suspects(c *Call, stated store.ScopeKind) (states []*state) {
	from, to := stated, stated
	switch {
	case stated == 0:
		to = store.ScopeProvider
	case stated == store.ScopeDestination && c.Destination == "":
		from = store.ScopeRecipient
	case stated == store.ScopeDestination, stated == store.ScopeProvider:
		from--
	}
	if len(b.scopes) >= maxScopes {
		b.evict()
	}
	for scope := range c.Scopes {
		if scope.Kind < from || scope.Kind > to {
			continue
		}
		s := b.scopes[scope]
		if s == nil {
			s = &state{Scope: scope}
			b.scopes[scope] = s
		}
		s.touched = c.Ended
		states = append(states, s)
	}
	return states
}

// evict forgets unrestricted scopes, narrowest first, until half of the room is free.
func (b *Breaker) evict() {
	for kind := store.ScopeRecipient; kind < store.ScopeProvider && len(b.scopes) > maxScopes/2; kind++ {
		maps.DeleteFunc(b.scopes, func(_ store.Scope, s *state) bool { return s.Kind == kind && !s.listed })
	}
}

// restrict lists s as restricted, if there is room.
func (b *Breaker) restrict(s *state) bool {
	if !s.listed {
		if b.cfg.Disabled || len(b.restricted) >= int(s.Kind)*restrictedPerKind {
			return false
		}
		s.listed, b.restricted = true, append(b.restricted, s)
	}
	b.version++
	return true
}

// Tick applies the changes that come with time. Call it a few times a second while calls run or Restricted is true.
func (b *Breaker) Tick(now time.Time) {
	b.confirmSlow(now)
	b.restricted = slices.DeleteFunc(b.restricted, func(s *state) bool {
		s.throttle.expire(now)
		s.slowness.expire(now)
		s.listed = s.circuit.open || s.throttle.active() || s.slowness.slow || s.circuit.ramp.limit(now) < b.cfg.Concurrency
		return !s.listed
	})
	if now.Sub(b.sweptAt) > time.Minute {
		b.sweptAt = now
		maps.DeleteFunc(b.scopes, func(_ store.Scope, s *state) bool { return !s.listed && now.Sub(s.touched) > forgetScopeAfter })
	}
}

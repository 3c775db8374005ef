package breaker

import (
	"math"
	"slices"
	"time"

	"github.com/notifyq/notifyq/internal/store"
)

const (
	// A call is slow if it takes slowFactor times the channel's usual latency, which is kept within these bounds.
	slowFactor      = 4
	minUsualLatency = 25 * time.Millisecond
	maxUsualLatency = time.Second
	assumedLatency  = 200 * time.Millisecond
	// latencySmoothing is roughly how many fast calls the moving average of the usual latency covers.
	latencySmoothing = 16

	// minDistinctSlow is below minDistinct because each piece of evidence can block a slot for a whole timeout.
	minDistinctSlow = 2
	// confirmSlowAfter filters out pauses of the process, which make all running calls look slow.
	confirmSlowAfter = 200 * time.Millisecond
	maxSlowDebt      = 20 * time.Second
	forgetSlowAfter  = time.Minute
)

type latency struct {
	usual    time.Duration
	raisedAt time.Time
	suspects []*scopeState // awaiting confirmation
}

type slowness struct {
	calls      evidence
	lastFastAt time.Time // start of the latest call that was not slow

	// debt is the excess time of a destination's slow calls, which fast ones pay off. It catches a destination that hangs
	// on only some calls. A tenant that is already slow has a small, fixed debt.
	debt time.Duration

	suspectedAt time.Time
	slow        bool
}

func (s *slowness) applies(isHigh bool) bool {
	return s.slow && (!isHigh || s.calls.priority == high)
}

func (s *slowness) expire(now time.Time) {
	if s.slow && now.Sub(s.calls.last) > forgetSlowAfter {
		*s = slowness{}
	}
}

// SlowAfter returns the duration from which a call is slow.
func (b *Breaker) SlowAfter() time.Duration {
	if b.cfg.IgnoreLatency {
		return math.MaxInt64
	}
	return slowFactor * min(max(b.latency.usual, minUsualLatency), maxUsualLatency)
}

// RecordLatency records the duration of a call that has ended, or that is still running after SlowAfter.
func (b *Breaker) RecordLatency(call *Call, succeeded bool) {
	took := call.Ended.Sub(call.Started)
	if took < b.SlowAfter() {
		b.recordFast(call, took, succeeded)
	} else {
		b.recordSlow(call, took, succeeded)
	}
}

// recordFast pays off some debt of the call's scopes, and clears those that have none left.
func (b *Breaker) recordFast(call *Call, took time.Duration, succeeded bool) {
	if succeeded {
		b.latency.usual += (took - b.latency.usual) / latencySmoothing
	}

	for s := range b.statesOf(call.Traits) {
		s.slowness.debt -= b.SlowAfter()
		if s.slowness.debt > 0 {
			continue
		}

		if s.slowness.slow {
			b.version++
		}
		s.slowness = slowness{lastFastAt: latest(s.slowness.lastFastAt, call.Started)}
	}
}

// recordSlow counts a slow call as evidence against its scopes.
func (b *Breaker) recordSlow(call *Call, took time.Duration, succeeded bool) {
	if succeeded {
		b.raiseUsualLatency(call.Ended)
	}

	for scope := range b.statesOf(call.Traits) {
		if call.Started.Before(scope.circuit.closedAt) {
			return // part of an outage that is over
		}
	}

	for _, scope := range b.suspectScopes(call, 0) {
		state := &scope.slowness
		if scope.Kind == store.ScopeRoute || scope.Kind == store.ScopeDestination {
			state.debt = min(state.debt+took-b.SlowAfter(), maxSlowDebt)
		} else if scope.Kind == store.ScopeTenant && state.slow && !succeeded {
			state.debt = minDistinct * b.SlowAfter() // one lucky call must not clear a tenant that hangs on most
		}

		if state.debt == 0 && call.Started.Before(state.lastFastAt) {
			continue // a later call was fast
		}

		if state.slow && call.Priority == high && state.calls.priority < high {
			b.version++ // the restriction now applies to HIGH jobs too
		}

		state.calls.add(call)
		if state.suspectedAt.IsZero() && state.calls.spans(scope.Kind, 0, minDistinctSlow, minDistinct) {
			state.suspectedAt = call.Ended
			b.latency.suspects = append(b.latency.suspects, scope)
		}
	}
}

// clearSlowDebt is called when s recovers. If a whole tenant or provider hung, one fast call then clears a destination
// within it. The destination stays slow until then, because it may be what hung.
func (b *Breaker) clearSlowDebt(s *scopeState, now time.Time) {
	if s.Kind < store.ScopeTenant || s.circuit.cause != Unanswered {
		return
	}

	s.circuit.closedAt = now
	for _, other := range b.scopes {
		if s.Kind == store.ScopeProvider || (other.Kind <= store.ScopeRoute && other.Tenant == s.Tenant) {
			other.slowness.debt = 0
		}
	}
}

// raiseUsualLatency adapts to a provider that is simply slow. While all slow calls go to one or two destinations, it adapts
// gradually, which leaves time to find faster jobs behind them.
func (b *Breaker) raiseUsualLatency(now time.Time) {
	provider := b.scopes[store.Scope{Kind: store.ScopeProvider}]
	widespread := provider != nil && len(provider.slowness.calls.targets) >= minDistinct
	if !widespread && now.Sub(b.latency.raisedAt) < time.Second {
		return
	}

	usual := b.SlowAfter() / slowFactor
	b.latency.usual = usual * 21 / 20 // 5 % more
	b.latency.raisedAt = now
}

// ConfirmingSlow reports whether a scope may be about to count as slow.
func (b *Breaker) ConfirmingSlow() bool { return len(b.latency.suspects) > 0 }

func (b *Breaker) confirmSlow(now time.Time) {
	b.latency.suspects = slices.DeleteFunc(b.latency.suspects, func(s *scopeState) bool {
		state := &s.slowness

		// A fast call has cleared the suspicion, or the scope was evicted.
		if state.suspectedAt.IsZero() || b.scopes[s.Scope] != s {
			return true
		}
		if now.Sub(state.suspectedAt) < confirmSlowAfter {
			return false
		}

		state.slow = b.restrict(s)
		return true
	})
}

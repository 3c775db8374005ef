package breaker

import (
	"cmp"
	"time"

	"github.com/notifyq/notifyq/internal/store"
)

// Restriction is how the restrictions apply to a job or a partition. The zero value lets it pass.
type Restriction struct {
	Restricted  bool
	Open        bool // a circuit is open
	Wait        bool // a lowered rate or a ramp-up allows no start now
	Slow        bool
	Ineffective bool // most calls are refused despite an inferred rate, so it may be holding back healthy jobs
	narrowest   store.ScopeKind
}

// Subqueue returns the subqueue in which a job with this restriction blocks no other job of its tenant.
func (r Restriction) Subqueue(t Traits) string { return t.subqueue(r.narrowest) }

// Restriction checks a job or a partition.
func (b *Breaker) Restriction(traits Traits, priority int, now time.Time) (r Restriction) {
	if !b.Restricted() {
		return r
	}

	var widestSlow store.ScopeKind
	isHigh := priority == high
	for scope := range b.statesOf(traits) {
		if !scope.listed {
			continue
		}

		if scope.slowness.applies(isHigh) {
			r.Slow = true
			widestSlow = scope.Kind
		}

		open := scope.circuit.holds(priority)
		ramp := scope.circuit.ramp.limit(now)
		if open || scope.throttle.Active() || ramp < b.cfg.Concurrency {
			r.narrowest = cmp.Or(r.narrowest, scope.Kind)
		}

		if open {
			r.Open = true
		}
		if scope.Kind > store.ScopeRecipient && scope.throttle.ineffective() {
			r.Ineffective = true
		}
		if !scope.throttle.ready(isHigh, now) || !scope.circuit.ramp.ready(isHigh, now) {
			r.Wait = true
		}
	}

	// For slowness, the widest slow scope counts. It applies unless another restriction is narrower.
	if r.narrowest == 0 || (r.Slow && widestSlow < r.narrowest) {
		r.narrowest = widestSlow
	}

	r.Restricted = r.narrowest != 0
	return r
}

// Acquire counts a start against the rates and ramp-ups of t's scopes.
func (b *Breaker) Acquire(t Traits, now time.Time) {
	if !b.Restricted() {
		return
	}

	for s := range b.statesOf(t) {
		s.throttle.takeStart(now)
		s.circuit.ramp.running++
	}
}

// Release ends what Acquire began at the given time. called is false if the provider was not called after all.
func (b *Breaker) Release(t Traits, acquired time.Time, called bool) {
	if !b.Restricted() {
		return
	}

	for s := range b.statesOf(t) {
		// A call that began before the current ramp-up was not counted in it.
		if !acquired.Before(s.circuit.ramp.since) {
			s.circuit.ramp.running--
		}
		if !called {
			s.throttle.refund()
		}
	}
}

// NextStart returns the next time at which a lowered rate allows a start, or zero.
func (b *Breaker) NextStart(now time.Time) time.Time {
	var at time.Time
	for _, s := range b.restricted {
		if next := s.throttle.nextAt; next.After(now) && (at.IsZero() || next.Before(at)) {
			at = next
		}
	}
	return at
}

// Budget hands out the starts that restricted scopes allow in the near future.
type Budget struct {
	breaker *Breaker
	now     time.Time
	horizon time.Duration
	left    int
	perCall int
	used    map[*scopeState]int
}

// Budget returns the budget for the time from now to now+horizon, for the given number of calls of perCall jobs each.
func (b *Breaker) Budget(now time.Time, horizon time.Duration, calls, perCall int) *Budget {
	return &Budget{
		breaker: b,
		now:     now,
		horizon: horizon,
		left:    calls * perCall,
		perCall: perCall,
		used:    make(map[*scopeState]int),
	}
}

// Left returns how many starts remain for t.
func (u *Budget) Left(t Traits, priority int) int {
	n := u.left
	for s := range u.breaker.statesOf(t) {
		if s.circuit.holds(priority) {
			return 0
		}

		byRate := s.throttle.startsWithin(u.horizon, priority == high, u.now)
		byRamp := 2 * s.circuit.ramp.limit(u.now)
		starts := min(byRate, byRamp)
		if s.Kind >= store.ScopeTenant { // the jobs of narrower restrictions are not batched
			starts *= u.perCall
		}
		n = min(n, starts-u.used[s])
	}

	return max(n, 0)
}

// Take grants up to n starts.
func (u *Budget) Take(t Traits, priority, n int) int {
	n = min(n, u.Left(t, priority))
	u.left -= n
	for s := range u.breaker.statesOf(t) {
		u.used[s] += n
	}
	return n
}

// unlimited is larger than any batch.
const unlimited = 1 << 20

// ramp limits concurrent calls after a circuit closes, so that a recovering provider is not flooded.
type ramp struct {
	since   time.Time
	running int // calls started since then
}

// limit starts at 2 and doubles every second.
func (r *ramp) limit(now time.Time) int {
	if r.since.IsZero() {
		return unlimited
	}

	const maxDoublings = 20
	seconds := max(now.Sub(r.since)/time.Second, 0)
	return min(unlimited, 2<<min(seconds, maxDoublings))
}

func (r *ramp) ready(isHigh bool, now time.Time) bool {
	limit := r.limit(now)
	return limit == unlimited || r.running < limit || (isHigh && r.running == limit)
}

package breaker

import (
	"bytes"
	"cmp"
	"slices"
	"time"

	"github.com/notifyq/notifyq/internal/store"
)

// OpenScope returns the open circuit whose probes a job or partition competes for.
func (b *Breaker) OpenScope(t Traits, priority int) (scope store.Scope, ok bool) {
	if s := b.widestOpenCircuit(t, priority); s != nil {
		return s.Scope, true
	}
	return scope, false
}

// rankedCandidate is a candidate with what decides its rank.
type rankedCandidate struct {
	store.Candidate
	tenantFailed bool
	newHigh      bool // HIGH, untried and just due
	similarity   int  // the number of failures in the candidate's other scopes
}

// The lowest and highest priority, as they are stored.
const (
	low  = 1
	high = 3
)

// justDueFor is how long a HIGH job counts as just due.
const justDueFor = 3 * time.Second

// Rank sorts candidates for a probe, best first, and drops those that the grant does not cover. A candidate without a
// recipient stands for its partition.
//
// A tenant that has not failed always comes first, then a new HIGH job. Beyond that no single order finds the healthy
// job in every case, so probes rotate: the job least like the failed ones, the newest (after a campaign with a broken
// template), and a retry (a greylisting server accepts only those).
func (b *Breaker) Rank(grant store.ProbeGrant, candidates []store.Candidate, now time.Time) []store.Candidate {
	s := b.scopes[grant.Scope]
	if s == nil || !s.circuit.open {
		return nil
	}

	all := make([]rankedCandidate, 0, len(candidates))
	for _, c := range candidates {
		if r, ok := b.rankCandidate(c, grant, now); ok {
			all = append(all, r)
		}
	}

	if s.circuit.deferring && !grant.Retry {
		all = slices.DeleteFunc(all, func(r rankedCandidate) bool { return r.Tried })
	}

	// If only retries are left, and the grant is not for a retry, only a HIGH job may probe.
	anyUntried := slices.ContainsFunc(all, func(r rankedCandidate) bool { return !r.Tried })
	if !grant.Retry && !anyUntried {
		all = slices.DeleteFunc(all, func(r rankedCandidate) bool { return r.Priority != high })
	}

	slices.SortStableFunc(all, func(x, y rankedCandidate) int { return compareProbes(&x, &y, grant.Round) })
	var best []store.Candidate
	for i := range all {
		best = append(best, all[i].Candidate)
	}
	return best
}

func (b *Breaker) rankCandidate(c store.Candidate, grant store.ProbeGrant, now time.Time) (r rankedCandidate, ok bool) {
	t := TraitsOfPartition(c.Partition)
	if c.Recipient != "" {
		t = TraitsOf(c.Tenant, c.Recipient)
	}

	justDue := grant.At.Sub(c.At).Abs() < justDueFor
	r = rankedCandidate{Candidate: c, newHigh: c.Priority == high && !c.Tried && justDue}

	for s := range b.statesOf(t) {
		circuit := &s.circuit
		if circuit.open && now.Before(circuit.probeAllowedAt(c.Priority == high)) {
			return r, false
		}

		if s.Kind != grant.Kind {
			r.similarity += circuit.failures.calls
		}
		if s.Kind == store.ScopeTenant && circuit.failures.calls > 0 {
			r.tenantFailed = true
		}
	}

	return r, true
}

// The orders through which probes rotate; see Rank.
const (
	leastSimilarFirst = iota
	newestFirst
	retriesFirst

	probeOrders = retriesFirst + 1
)

func compareProbes(x, y *rankedCandidate, round int) int {
	newest := cmp.Or(y.At.Compare(x.At), bytes.Compare(y.ID[:], x.ID[:]))
	untried := trueFirst(!x.Tried, !y.Tried)
	priority := cmp.Compare(y.Priority, x.Priority)
	unlike := cmp.Compare(x.similarity, y.similarity)
	tenant := trueFirst(!x.tenantFailed, !y.tenantFailed)
	newHigh := trueFirst(x.newHigh, y.newHigh)
	if x.newHigh && y.newHigh {
		newHigh = cmp.Or(unlike, newest)
	}

	switch round % probeOrders {
	case leastSimilarFirst:
		return cmp.Or(tenant, newHigh, unlike, untried, priority, newest)
	case newestFirst:
		return cmp.Or(tenant, newHigh, untried, newest)
	default:
		return cmp.Or(tenant, newHigh, -untried, priority, -newest)
	}
}

// trueFirst sorts true before false.
func trueFirst(x, y bool) int {
	switch {
	case x == y:
		return 0
	case x:
		return -1
	}
	return 1
}

// Probed records that a grant was used.
func (b *Breaker) Probed(scope store.Scope, now time.Time) {
	if s := b.scopes[scope]; s != nil {
		s.circuit.probedAt = now
	}
}

// TakeProbe reports whether a job may be sent without a grant. An open circuit allows this worker one probe per interval.
func (b *Breaker) TakeProbe(t Traits, priority int, now time.Time) bool {
	s := b.widestOpenCircuit(t, priority)
	if s == nil {
		return !b.Restriction(t, priority, now).Wait
	}

	nextProbe := s.circuit.probedAt.Add(b.probeEvery())
	if now.Before(latest(nextProbe, s.circuit.probeAllowedAt(priority == high))) {
		return false
	}

	s.circuit.probedAt = now
	return true
}

// starvedAfter is how long a scope must go without a failure to count as starved, as a multiple of Cooldown.First.
const starvedAfter = 3

// Starved reports whether a grant that no other job can use is worth a probe that does harm. All workers together get one
// such grant per cooldown, and this one must not have seen the scope fail lately.
func (b *Breaker) Starved(grant store.ProbeGrant, now time.Time) bool {
	s := b.scopes[grant.Scope]
	return grant.Retry && s != nil && now.Sub(s.circuit.failures.last) >= starvedAfter*b.cfg.Cooldown.First
}

// recentFailureWindow is long enough to span the successes of a few healthy jobs.
const recentFailureWindow = 30 * time.Second

// noteFailure records a failed call, whatever its scope.
func (b *Breaker) noteFailure(call *Call) {
	b.failStreak++
	if b.failStreak >= minDistinct && !b.cfg.Disabled {
		tenant := b.suspectScopes(call, store.ScopeTenant)[0]
		tenant.streakAt = call.Ended
		b.streakAt = call.Ended
	}
}

// AnyFailedRecently reports whether FailedRecently is true for any tenant.
func (b *Breaker) AnyFailedRecently(now time.Time) bool {
	return now.Sub(b.streakAt) < recentFailureWindow
}

// FailedRecently reports whether a tenant was recently part of a run of failed calls. The front of its queue may then be a
// broken campaign, even if no circuit is open.
func (b *Breaker) FailedRecently(tenant string, now time.Time) bool {
	s := b.scopes[store.Scope{Kind: store.ScopeTenant, Tenant: tenant}]
	return s != nil && now.Sub(s.streakAt) < recentFailureWindow
}

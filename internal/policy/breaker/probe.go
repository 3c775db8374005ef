package breaker

import (
	"bytes"
	"cmp"
	"slices"
	"time"

	"github.com/notifyq/notifyq/internal/store"
)

// Holder returns the open circuit whose probes a job or flow competes for.
func (b *Breaker) Holder(t Traits, priority int) (scope store.Scope, ok bool) {
	if s := b.holder(t, priority); s != nil {
		return s.Scope, true
	}
	return scope, false
}

// ranked is a candidate with what decides its rank.
type ranked struct {
	store.Candidate
	tenantFailed bool
	newCode      bool // HIGH, untried and just due
	likeness     int  // to the jobs that failed
}

const (
	low, high = 1, 3 // priorities
	newFor    = 3 * time.Second
)

// Rank sorts candidates for a probe, best first, and drops those that the grant does not cover. A candidate without a
// recipient stands for its flow.
//
// A tenant that has not failed always comes first, then a new HIGH job. Beyond that no single order finds the healthy
// job in every case, so probes rotate: the job least like the failed ones, the newest (after a campaign with a broken
// template), and a retry (a greylisting server accepts only those).
func (b *Breaker) Rank(g store.ProbeGrant, candidates []store.Candidate, now time.Time) (best []store.Candidate) {
	s := b.scopes[g.Scope]
	if s == nil || !s.circuit.open {
		return nil
	}
	all := make([]ranked, 0, len(candidates))
	for _, c := range candidates {
		if r, ok := b.rank(c, g, now); ok {
			all = append(all, r)
		}
	}
	if !g.Retry && !slices.ContainsFunc(all, func(r ranked) bool { return !r.Tried }) {
		all = slices.DeleteFunc(all, func(r ranked) bool { return r.Priority != high })
	}
	slices.SortStableFunc(all, func(x, y ranked) int { return compareProbes(&x, &y, g.Round) })
	for i := range all {
		best = append(best, all[i].Candidate)
	}
	return best
}

func (b *Breaker) rank(c store.Candidate, g store.ProbeGrant, now time.Time) (r ranked, ok bool) {
	t := TraitsOfFlow(c.Flow)
	if c.Recipient != "" {
		t = TraitsOf(c.Tenant, c.Recipient)
	}
	r = ranked{Candidate: c, newCode: c.Priority == high && !c.Tried && g.At.Sub(c.At).Abs() < newFor}
	for s := range b.known(t) {
		k := &s.circuit
		if k.open && now.Before(k.waitEnd) {
			return r, false
		}
		if s.Kind != g.Kind {
			r.likeness += k.failures.calls
		}
		r.tenantFailed = r.tenantFailed || (s.Kind == store.ScopeTenant && k.failures.calls > 0)
	}
	return r, true
}

func compareProbes(x, y *ranked, round int) int {
	newest := cmp.Or(y.At.Compare(x.At), bytes.Compare(y.ID[:], x.ID[:]))
	untried, urgent, unlike := prefer(!x.Tried, !y.Tried), cmp.Compare(y.Priority, x.Priority), cmp.Compare(x.likeness, y.likeness)
	tenant := prefer(!x.tenantFailed, !y.tenantFailed)
	code := prefer(x.newCode, y.newCode)
	if x.newCode && y.newCode {
		code = cmp.Or(unlike, newest)
	}
	switch round % 3 {
	case 0:
		return cmp.Or(tenant, code, unlike, untried, urgent, newest)
	case 1:
		return cmp.Or(tenant, code, untried, newest)
	default:
		return cmp.Or(tenant, code, -untried, urgent, -newest)
	}
}

// prefer sorts true before false.
func prefer(x, y bool) int {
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

// recentFor outlasts the successes of a few healthy jobs.
const recentFor = 30 * time.Second

// noteFailure records a failed call, whatever its scope.
func (b *Breaker) noteFailure(c *Call) {
	if b.failStreak++; b.failStreak >= spread && !b.cfg.Disabled {
		b.streakAt, b.suspects(c, store.ScopeTenant)[0].streakAt = c.Ended, c.Ended
	}
}

// AnyFailedRecently reports whether FailedRecently is true for any tenant.
func (b *Breaker) AnyFailedRecently(now time.Time) bool { return now.Sub(b.streakAt) < recentFor }

// FailedRecently reports whether a tenant was recently part of a run of failed calls. The front of its queue may then be a
// broken campaign, even if no circuit is open.
func (b *Breaker) FailedRecently(tenant string, now time.Time) bool {
	s := b.scopes[store.Scope{Kind: store.ScopeTenant, Tenant: tenant}]
	return s != nil && now.Sub(s.streakAt) < recentFor
}

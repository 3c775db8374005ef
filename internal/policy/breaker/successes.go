package breaker

import (
	"slices"
	"strconv"
	"time"

	"github.com/notifyq/notifyq/internal/store"
)

// successHistory remembers what has worked recently.
type successHistory struct {
	latest  time.Time // when the latest successful call started
	recent  [256]success
	count   int
	tenants map[string]*tenantHealth
}

type success struct {
	Traits
	started time.Time
	ended   time.Time
}

type tenantHealth struct {
	succeededAt  time.Time
	newlyRefused int // jobs that have had their first account error since then

	// blamesLeft is how many more attempts may be blamed on their jobs, so that one stray success cannot fail a whole backlog.
	blamesLeft int
}

// A success allows the blamed attempts of two more jobs, and of ten at least.
const (
	blamesPerSuccess = 12
	minBlames        = 60
)

func (s *successHistory) add(call *Call) {
	s.latest = latest(s.latest, call.Started)
	s.recent[s.count%len(s.recent)] = success{Traits: call.Traits, started: call.Started, ended: call.Ended}
	s.count++

	tenant := s.tenants[call.Tenant]
	if tenant == nil {
		if s.tenants == nil || len(s.tenants) >= maxTenants {
			s.tenants = make(map[string]*tenantHealth)
		}
		tenant = new(tenantHealth)
		s.tenants[call.Tenant] = tenant
	}

	tenant.succeededAt = latest(tenant.succeededAt, call.Started)
	tenant.newlyRefused = 0
	tenant.blamesLeft = min(max(tenant.blamesLeft+blamesPerSuccess, minBlames), unlimited)
}

// blame reports whether an account error is the job's fault: its tenant has succeeded since the job was first refused,
// and nothing suggests that the account has broken again.
func (s *successHistory) blame(call *Call, failure *Failure) bool {
	tenant := s.tenants[call.Tenant]
	if tenant == nil {
		return false
	}

	// A job's first refusal is never its fault. Many first refusals in a row suggest that the account is broken.
	if failure.RefusedAt.IsZero() {
		tenant.newlyRefused++
		if tenant.newlyRefused >= 2*openAfter {
			tenant.blamesLeft = 0
		}
		return false
	}

	if failure.Scope == store.ScopeProvider || !tenant.succeededAt.After(failure.RefusedAt) {
		return false
	}

	// One recipient's first refusal says nothing about the account.
	brokenAgain := tenant.newlyRefused > 0 && failure.Scope != ScopeMessage && failure.Scope != store.ScopeRecipient
	if brokenAgain || tenant.blamesLeft == 0 {
		return false
	}

	tenant.blamesLeft--
	return true
}

// anyElsewhere reports whether a recent success went to another destination.
func (s *successHistory) anyElsewhere(destination string) bool {
	recent := s.recent[:min(s.count, len(s.recent))]
	return slices.ContainsFunc(recent, func(r success) bool { return r.Destination != destination })
}

// perSecond estimates how many calls in scope succeeded during the last second.
func (s *successHistory) perSecond(scope store.Scope, now time.Time) int {
	n := 0
	for i := range s.recent {
		if r := &s.recent[i]; now.Sub(r.ended) < time.Second && r.In(scope) {
			n++
		}
	}

	// At a high rate, the remembered successes cover less than a second.
	oldest := &s.recent[s.count%len(s.recent)]
	covered := min(max(now.Sub(oldest.ended), 10*time.Millisecond), time.Second)
	return int(time.Duration(n) * time.Second / covered)
}

// settledAfter is how long a scope must go without an unanswered call for its timeouts to count as over.
const settledAfter = 15 * time.Second

// timeouts tracks a scope's unanswered calls.
type timeouts struct {
	last      time.Time
	recipient int64
	shared    bool // several recipients are affected, so it is not one job's problem
}

func (t *timeouts) add(call *Call) {
	*t = timeouts{
		last:      call.Ended,
		recipient: call.Recipient,
		shared:    !t.settled(call.Ended) && (t.shared || t.recipient != call.Recipient),
	}
}

func (t *timeouts) settled(now time.Time) bool { return now.Sub(t.last) >= settledAfter }

// ResumeOn returns the scope in which a success would show that the cause of an unanswered call is gone, or "" if none
// would. failingSince is when the job was first called. A job needs stronger evidence if it was resumed before, or if the
// next call is its last: a wrong guess then dead-letters it.
func (b *Breaker) ResumeOn(traits Traits, failingSince time.Time, resumed, last bool) string {
	scope, ok := traits.scope(store.ScopeRoute)
	if !ok {
		scope, _ = traits.scope(store.ScopeTenant)
	}

	outage := !b.successes.latest.After(failingSince) && b.cfg.Serves != EachTenant
	switch {
	case resumed:
		for s := range b.statesOf(traits) {
			if s.timeouts.shared && !last {
				return store.Settled + resumeKey(s.Scope)
			}
		}
		return ""
	case outage && !last:
		return store.AnySuccess
	}

	for s := range b.statesOf(traits) {
		if s.Kind > scope.Kind && (outage || !last) && s.circuit.failures.spans(s.Kind, 0, minDistinct, openAfter) {
			scope = s.Scope
		}
	}

	return resumeKey(scope)
}

func resumeKey(s store.Scope) string {
	return strconv.Itoa(int(s.Kind)) + s.Destination + "#" + s.Tenant
}

// Successes returns the scopes of the recent successes after the first from, and the total number of successes.
func (b *Breaker) Successes(from int, now time.Time) (found []store.Success, total int) {
	s := &b.successes
	if from == s.count {
		return nil, from
	}

	found = []store.Success{{Scope: store.AnySuccess, StartedAgo: now.Sub(s.latest)}}
	seen := make(map[store.Scope]bool)
	for i := s.count - 1; i >= max(from, s.count-len(s.recent)); i-- {
		r := &s.recent[i%len(s.recent)]
		for scope := range r.Scopes {
			if scope.Kind <= store.ScopeRecipient || seen[scope] {
				continue
			}
			seen[scope] = true

			key := resumeKey(scope)
			ago := now.Sub(r.started)
			found = append(found, store.Success{Scope: key, StartedAgo: ago})

			if known := b.scopes[scope]; known == nil || known.timeouts.settled(r.ended) {
				found = append(found, store.Success{Scope: store.Settled + key, StartedAgo: ago + settledAfter})
			}
		}
	}

	return found, s.count
}

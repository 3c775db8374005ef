package breaker

import (
	"slices"
	"strconv"
	"time"

	"github.com/notifyq/notifyq/internal/store"
)

// successes remembers what has worked recently.
type successes struct {
	latest  time.Time // start of the latest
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
	succeeded    time.Time
	newlyRefused int // jobs that have had their first account error since then

	// blames is how many more attempts may be blamed on their jobs, so that one stray success cannot fail a whole backlog.
	blames int
}

// A success allows the blamed attempts of two more jobs, and of ten at least.
const (
	blamesPerSuccess = 12
	minBlames        = 60
)

func (s *successes) add(c *Call) {
	s.latest = latest(s.latest, c.Started)
	s.recent[s.count%len(s.recent)] = success{Traits: c.Traits, started: c.Started, ended: c.Ended}
	s.count++

	t := s.tenants[c.Tenant]
	if t == nil {
		if s.tenants == nil || len(s.tenants) >= maxTenants {
			s.tenants = make(map[string]*tenantHealth)
		}
		t = new(tenantHealth)
		s.tenants[c.Tenant] = t
	}

	t.succeeded = latest(t.succeeded, c.Started)
	t.newlyRefused = 0
	t.blames = min(max(t.blames+blamesPerSuccess, minBlames), unlimited)
}

// blame reports whether an account error is the job's fault: its tenant has succeeded since the job was first refused,
// and nothing suggests that the account has broken again.
func (s *successes) blame(c *Call, f *Failure) bool {
	t := s.tenants[c.Tenant]
	if t == nil {
		return false
	}

	if f.RefusedAt.IsZero() {
		t.newlyRefused++
		if t.newlyRefused >= 2*openAfter {
			t.blames = 0
		}
		return false
	}

	if f.Scope == store.ScopeProvider || !t.succeeded.After(f.RefusedAt) {
		return false
	}

	// One recipient's first refusal says nothing about the account.
	brokenAgain := t.newlyRefused > 0 && f.Scope != ScopeMessage && f.Scope != store.ScopeRecipient
	if brokenAgain || t.blames == 0 {
		return false
	}

	t.blames--
	return true
}

// elsewhere reports whether a recent success went to another destination.
func (s *successes) elsewhere(destination string) bool {
	recent := s.recent[:min(s.count, len(s.recent))]
	return slices.ContainsFunc(recent, func(r success) bool { return r.Destination != destination })
}

// perSecond estimates how many calls in scope succeeded during the last second.
func (s *successes) perSecond(scope store.Scope, now time.Time) int {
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
	shared    bool // by several recipients, so they are not one job's problem
}

func (t *timeouts) add(c *Call) {
	*t = timeouts{
		last:      c.Ended,
		recipient: c.Recipient,
		shared:    !t.settled(c.Ended) && (t.shared || t.recipient != c.Recipient),
	}
}

func (t *timeouts) settled(now time.Time) bool { return now.Sub(t.last) >= settledAfter }

// ResumeOn returns the scope in which a success would show that the cause of an unanswered call is gone, or "" if none
// would. failingSince is when the job was first called. A job needs stronger evidence if it was resumed before, or if the
// next call is its last: a wrong guess then dead-letters it.
func (b *Breaker) ResumeOn(t Traits, failingSince time.Time, resumed, last bool) string {
	scope, ok := t.scope(store.ScopeRoute)
	if !ok {
		scope, _ = t.scope(store.ScopeTenant)
	}

	outage := !b.successes.latest.After(failingSince)
	switch {
	case resumed:
		for s := range b.statesOf(t) {
			if s.timeouts.shared && !last {
				return store.Settled + resumeKey(s.Scope)
			}
		}
		return ""
	case outage && !last:
		return store.AnySuccess
	}

	for s := range b.statesOf(t) {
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

package breaker

import (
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
	started, ended time.Time
}

type tenantHealth struct {
	succeeded    time.Time
	newlyRefused bool // since then, a job has had its first account error
}

func (s *successes) add(c *Call) {
	s.latest = latest(s.latest, c.Started)
	s.recent[s.count%len(s.recent)] = success{c.Traits, c.Started, c.Ended}
	s.count++
	t := s.tenants[c.Tenant]
	if t == nil {
		if s.tenants == nil || len(s.tenants) >= maxTenants {
			s.tenants = make(map[string]*tenantHealth)
		}
		t = new(tenantHealth)
		s.tenants[c.Tenant] = t
	}
	*t = tenantHealth{succeeded: latest(t.succeeded, c.Started)}
}

// blame reports whether an account error is the job's fault: its tenant has succeeded since the job was first refused,
// and nothing suggests that the account has broken again.
func (s *successes) blame(c *Call, f *Failure) bool {
	t := s.tenants[c.Tenant]
	if t == nil {
		return false
	}
	t.newlyRefused = t.newlyRefused || f.RefusedAt.IsZero()
	return f.Scope != store.ScopeProvider && !t.newlyRefused && t.succeeded.After(f.RefusedAt)
}

// perSecond estimates how many calls in scope succeeded during the last second.
func (s *successes) perSecond(scope store.Scope, now time.Time) (n int) {
	for i := range s.recent {
		if r := &s.recent[i]; now.Sub(r.ended) < time.Second && r.In(scope) {
			n++
		}
	}
	covered := min(max(now.Sub(s.recent[s.count%len(s.recent)].ended), 10*time.Millisecond), time.Second)
	return int(time.Duration(n) * time.Second / covered)
}

// ResumeOn returns the scope in which a success would show that the cause of an unanswered call is gone. failingSince is
// when the job was first called. Weak evidence is accepted unless the next call is the job's last.
func (b *Breaker) ResumeOn(t Traits, failingSince time.Time, last bool) string {
	if !last && !b.successes.latest.After(failingSince) {
		return store.AnySuccess
	}
	widest, ok := t.scope(store.ScopeRoute)
	if !ok {
		widest, _ = t.scope(store.ScopeTenant)
	}
	for s := range b.known(t) {
		if s.Kind > widest.Kind && s.circuit.failures.spans(s.Kind, 0, spread, spread) {
			widest = s.Scope
		}
	}
	return resumeKey(widest)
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
			if scope.Kind > store.ScopeRecipient && !seen[scope] {
				seen[scope] = true
				found = append(found, store.Success{Scope: resumeKey(scope), StartedAgo: now.Sub(r.started)})
			}
		}
	}
	return found, s.count
}

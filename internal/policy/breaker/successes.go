package breaker

import (
	"slices"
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
	*t = tenantHealth{succeeded: latest(t.succeeded, c.Started), blames: min(max(t.blames+blamesPerSuccess, minBlames), unlimited)}
}

// blame reports whether an account error is the job's fault: its tenant has succeeded since the job was first refused,
// and nothing suggests that the account has broken again.
func (s *successes) blame(c *Call, f *Failure) bool {
	t := s.tenants[c.Tenant]
	if t == nil {
		return false
	}
	if f.RefusedAt.IsZero() {
		if t.newlyRefused++; t.newlyRefused >= 2*openAfter {
			t.blames = 0
		}
	}
	// One recipient's first refusal says nothing about the account.
	brokenAgain := t.newlyRefused > 0 && f.Scope != ScopeMessage && f.Scope != store.ScopeRecipient
	if f.RefusedAt.IsZero() || f.Scope == store.ScopeProvider || brokenAgain || t.blames == 0 || !t.succeeded.After(f.RefusedAt) {
		return false
	}
	t.blames--
	return true
}

// elsewhere reports whether a recent success went to another destination.
func (s *successes) elsewhere(destination string) bool {
	return slices.ContainsFunc(s.recent[:min(s.count, len(s.recent))], func(r success) bool { return r.Destination != destination })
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

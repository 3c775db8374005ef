package breaker

import (
	"strconv"
	"time"

	"github.com/notifyq/notifyq/internal/store"
)

// settledAfter is how long a scope must go without an unanswered call for its timeouts to count as over.
const settledAfter = 15 * time.Second

// timeouts tracks a scope's unanswered calls.
type timeouts struct {
	last      time.Time
	recipient int64
	shared    bool // by several recipients, so they are not one job's problem
}

func (t *timeouts) add(c *Call) {
	*t = timeouts{last: c.Ended, recipient: c.Recipient, shared: !t.settled(c.Ended) && (t.shared || t.recipient != c.Recipient)}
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
		for s := range b.known(t) {
			if s.timeouts.shared && !last {
				return store.Settled + resumeKey(s.Scope)
			}
		}
		return ""
	case outage && !last:
		return store.AnySuccess
	}
	for s := range b.known(t) {
		if s.Kind > scope.Kind && (outage || !last) && s.circuit.failures.spans(s.Kind, 0, spread, openAfter) {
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
			if scope.Kind > store.ScopeRecipient && !seen[scope] {
				seen[scope] = true
				found = append(found, store.Success{Scope: resumeKey(scope), StartedAgo: now.Sub(r.started)})
				if known := b.scopes[scope]; known == nil || known.timeouts.settled(r.ended) {
					found = append(found, store.Success{Scope: store.Settled + resumeKey(scope), StartedAgo: now.Sub(r.started) + settledAfter})
				}
			}
		}
	}
	return found, s.count
}

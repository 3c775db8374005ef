package breaker

import (
	"slices"
	"time"

	"github.com/notifyq/notifyq/internal/store"
)

// spread is how many different jobs, recipients, destinations or tenants must be affected before the next wider scope is
// the simpler explanation.
const spread = 3

// evidence is a run of bad calls in one scope.
type evidence struct {
	calls                             int
	since, last                       time.Time
	priority                          int // the highest among them
	jobs, recipients, places, tenants distinct
}

func (e *evidence) add(c *Call) {
	if e.calls++; e.calls == 1 {
		e.since = c.Started
	}
	e.last, e.priority = c.Ended, max(e.priority, c.Priority)
	e.jobs.add(c.key())
	e.recipients.add(c.Recipient)
	e.places.add(c.place())
	e.tenants.add(hash(c.Tenant))
}

// spans reports whether the calls differ so much that no scope narrower than kind explains them. That takes n
// different values, or places destinations for a tenant, unless the failure is known to be as wide as floor.
//
// Even a stated provider fault must affect several tenants, because a Provider may route each to its own account.
func (e *evidence) spans(kind, floor store.ScopeKind, n, places int) bool {
	switch kind {
	case store.ScopeRecipient:
		return floor >= kind || len(e.jobs) >= n
	case store.ScopeRoute:
		return floor >= kind || len(e.recipients) >= n
	case store.ScopeDestination:
		return len(e.tenants) >= n
	case store.ScopeTenant:
		return floor >= kind || len(e.places) >= places
	default:
		return len(e.tenants) >= n && (floor >= store.ScopeTenant || len(e.places) >= places)
	}
}

// distinct holds the first few different values.
type distinct []int64

func (d *distinct) add(v int64) {
	if len(*d) < throttledPlaces && !slices.Contains(*d, v) {
		*d = append(*d, v)
	}
}

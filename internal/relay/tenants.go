package relay

import (
	"context"
	"maps"
	"time"

	"github.com/notifyq/notifyq/internal/store"
)

// Tenants can have too many endpoints to register and poll each one. Their stored state arrives with every claim instead.

// forgetAfter is how long a tenant's endpoint stays in memory without a claim.
const forgetAfter = 10 * time.Minute

// track adds or updates the endpoints of deliveries whose claim was sent at the given time.
func (p *endpoints) track(events []*Event, sent time.Time) {
	for _, e := range events {
		if e.Delivery.Endpoint == nil {
			continue
		}
		info, state := p.r.cfg.Endpoint(e), e.Delivery.Endpoint.Health()
		if ep := p.lookUp(info); ep == nil {
			p.add(info, state)
		} else if ep.claimed(state, sent) {
			p.update(ep, state)
		}
	}
}

// claimed notes a claim, and reports whether the state that it returned must replace the cached state.
func (e *endpoint) claimed(state store.Endpoint, sent time.Time) bool {
	e.mu.Lock()
	defer e.mu.Unlock()
	if sent.Before(e.knownAt) {
		return false
	}
	e.knownAt = sent
	return state != e.known
}

// forgetIdle drops idle endpoints, including deleted ones.
func (p *endpoints) forgetIdle(context.Context) error {
	cutoff := time.Now().Add(-forgetAfter)
	p.mu.Lock()
	defer p.mu.Unlock()
	maps.DeleteFunc(p.byName, func(_ string, e *endpoint) bool {
		e.mu.Lock()
		defer e.mu.Unlock()
		// The count of failed events decides whether a rarely used endpoint is disabled, so it is kept longer.
		if len(e.circuit.failed) > 0 {
			return e.active == 0 && e.knownAt.Before(cutoff.Add(-e.info.DisableAfter))
		}
		return e.active == 0 && e.knownAt.Before(cutoff)
	})
	return nil
}

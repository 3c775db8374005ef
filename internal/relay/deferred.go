package relay

import (
	"context"
	"time"

	"github.com/notifyq/notifyq/internal/base/timing"
	"github.com/notifyq/notifyq/internal/store"
)

const (
	// maxDeferral is when a deferred event falls due if no relay resumes it, as after a rollback to an earlier release.
	maxDeferral = time.Hour
	// resumeInterval is how often a relay resumes events while any are deferred.
	resumeInterval = 250 * time.Millisecond
	// resumeBatch bounds the events of one endpoint that are resumed at a time.
	resumeBatch = 500
)

// deferFor releases an event until its endpoint has room.
func (r *Relay) deferFor(e *Event, ep *endpoint) outcome {
	jitter := time.Duration(r.cfg.Random() * float64(maxDeferral/2))
	o := releaseOutcome(e, maxDeferral-jitter, "endpoint busy")
	o.deferredFor = ep.info.Name
	return o
}

// resumeLoop makes deferred events due as their endpoints have room, including events that other relays deferred.
func (p *endpoints) resumeLoop(ctx context.Context) {
	if p.relay.cfg.Endpoint == nil {
		return
	}

	for ctx.Err() == nil {
		found, err := p.resume(ctx)
		if err != nil && ctx.Err() == nil {
			p.relay.log.Warn("relay.endpoints_failed", "error", store.Describe(err))
		}

		if !found {
			select {
			case <-ctx.Done():
			case <-p.deferred:
			case <-time.After(p.syncInterval()):
			}
		}

		timing.Sleep(ctx, resumeInterval)
	}
}

// resume makes one pass over the endpoints that have deferred events, and reports whether there were any.
func (p *endpoints) resume(ctx context.Context) (found bool, err error) {
	var backlogs []store.EventBacklog
	err = p.relay.taskCall(ctx, func(ctx context.Context) (err error) {
		backlogs, err = p.relay.cfg.Store.EventBacklogs(ctx, p.relay.cfg.Pool)
		return err
	})
	if err != nil {
		return false, err
	}

	waiting := make(map[string]bool, len(backlogs))
	for _, b := range backlogs {
		waiting[b.Endpoint] = true
	}

	for _, ep := range p.list() {
		if !waiting[ep.info.Name] {
			ep.markCaughtUp()
		}
	}

	for _, b := range backlogs {
		// The relay learns about an unknown endpoint by claiming its events.
		n := resumeBatch
		probe := false
		if ep := p.named(b.Endpoint); ep != nil {
			n, probe = ep.planResume(b.Untried, time.Now())
		}

		if n == 0 {
			continue
		}

		err = p.relay.taskCall(ctx, func(ctx context.Context) error {
			return p.relay.cfg.Store.ResumeEvents(ctx, p.relay.cfg.Pool, b.Endpoint, n, probe)
		})
		if err != nil {
			return false, err
		}

		p.relay.Wake()
	}

	return len(backlogs) > 0, nil
}

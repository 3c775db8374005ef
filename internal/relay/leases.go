package relay

import (
	"context"
	"time"

	"github.com/google/uuid"

	"github.com/notifyq/notifyq/internal/base/timing"
	"github.com/notifyq/notifyq/internal/lease/orphan"
	"github.com/notifyq/notifyq/internal/store"
)

// renewEvery is how often the relay looks for leases to renew.
func (r *Relay) renewEvery() time.Duration {
	const (
		checksPerLease = 8
		minInterval    = 20 * time.Millisecond
		maxInterval    = 10 * time.Second
	)

	return min(max(r.cfg.Lease/checksPerLease, minInterval), maxInterval)
}

// renewBatch bounds one renewal.
const renewBatch = 500

// renewLeases renews leases that are more than half over, mainly for events whose outcomes cannot be recorded.
func (r *Relay) renewLeases(ctx context.Context) {
	for {
		timing.Sleep(ctx, r.renewEvery())
		if ctx.Err() != nil {
			return
		}

		due := r.inFlight.toRenew(time.Now())
		for len(due) > 0 && ctx.Err() == nil {
			n := min(renewBatch, len(due))
			if err := r.renew(ctx, due[:n]); err != nil {
				r.log.Warn("relay.renew_failed", "events", len(due), "error", store.Describe(err))
				break
			}
			due = due[n:]
		}
	}
}

func (r *Relay) renew(ctx context.Context, events []*Event) error {
	var claims store.Claims
	byClaim := make(map[store.Claim]*Event, len(events))
	for _, e := range events {
		claim := e.claim()
		claims.Add(claim.ID, claim.Token)
		byClaim[claim] = e
	}

	ctx, cancel := r.callContext(ctx)
	defer cancel()

	sent := time.Now()
	done, err := r.cfg.Store.RenewEvents(ctx, r.cfg.Pool, claims, r.cfg.Lease)
	if err != nil {
		return err
	}

	for i := range done.Len() {
		claim := store.Claim{ID: done.IDs[i], Token: done.Tokens[i]}
		r.inFlight.markRenewed(byClaim[claim], sent)
	}
	return nil
}

// releaseOrphans releases orphaned claims, whose responses were lost. Claims older than the lease have already expired.
func (r *Relay) releaseOrphans(ctx context.Context, claims []orphan.Claim) error {
	var tokens []uuid.UUID
	var ago time.Duration
	now := time.Now()
	for _, c := range claims {
		if age := now.Sub(c.Sent); age < r.cfg.Lease {
			tokens = append(tokens, c.Token)
			ago = max(ago, age+time.Second) // the database's clock may be a little slower
		}
	}

	if len(tokens) == 0 {
		return nil
	}

	ctx, cancel := r.callContext(ctx)
	defer cancel()

	var ids []uuid.UUID
	err := r.BackgroundCall(ctx, func(ctx context.Context) (err error) {
		ids, err = r.cfg.Store.ReleaseOrphanedEvents(ctx, r.cfg.Pool, tokens, r.cfg.Lease, ago)
		return err
	})
	if err != nil {
		return err
	}

	if len(ids) > 0 {
		r.log.Info("events.disclaimed", "events", len(ids))
		r.Wake()
	}
	return nil
}

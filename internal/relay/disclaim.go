package relay

import (
	"context"
	"time"

	"github.com/google/uuid"

	"github.com/notifyq/notifyq/internal/lease/orphan"
)

// disclaim releases orphaned claims, whose responses were lost. Claims older than the lease have already expired.
func (r *Relay) disclaim(ctx context.Context, lost []orphan.Claim) error {
	var tokens []uuid.UUID
	var ago time.Duration
	now := time.Now()
	for _, c := range lost {
		if d := now.Sub(c.Sent); d < r.cfg.Lease {
			tokens, ago = append(tokens, c.Token), max(ago, d+time.Second) // the database's clock may be a little slower
		}
	}
	if len(tokens) == 0 {
		return nil
	}
	ctx, cancel := r.call(ctx)
	defer cancel()
	var back []uuid.UUID
	err := r.BackgroundCall(ctx, func(ctx context.Context) (err error) {
		back, err = r.cfg.Store.DisclaimEvents(ctx, r.cfg.Pool, tokens, r.cfg.Lease, ago)
		return err
	})
	if err == nil && len(back) > 0 {
		r.log.Info("events.disclaimed", "events", len(back))
		r.Wake()
	}
	return err
}

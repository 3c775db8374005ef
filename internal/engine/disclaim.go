package engine

import (
	"context"

	"github.com/google/uuid"

	"github.com/notifyq/notifyq/internal/lease/orphan"
)

// disclaim releases this worker's orphaned claims.
func (e *Engine) disclaim(ctx context.Context, lost []orphan.Claim) error {
	tokens := make([]uuid.UUID, len(lost))
	for i := range lost {
		tokens[i] = lost[i].Token
	}
	ctx, cancel := e.call(ctx)
	defer cancel()
	var back []uuid.UUID
	err := e.BackgroundCall(ctx, func(ctx context.Context) (err error) {
		back, err = e.cfg.Store.Disclaim(ctx, e.cfg.Pool, tokens)
		return err
	})
	if err == nil && len(back) > 0 {
		e.log.Info("jobs.disclaimed", "jobs", len(back))
		e.board.wantMore()
	}
	return err
}

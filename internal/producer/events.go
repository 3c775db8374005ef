package producer

import (
	"context"

	"github.com/google/uuid"

	"github.com/notifyq/notifyq/internal/store"
)

// Publish writes events in a caller's transaction, and wakes the relays once that has committed.
func (p *Producer) Publish(ctx context.Context, tx store.Querier, events []store.NewEvent) ([]uuid.UUID, error) {
	ids, transaction, err := p.cfg.Store.Publish(ctx, tx, events...)
	if err != nil {
		return nil, err
	}

	p.eventCommits.watch(ctx, transaction)
	return ids, nil
}

package restore

import (
	"context"

	"github.com/notifyq/notifyq/internal/action"
	"github.com/notifyq/notifyq/internal/store"
	"github.com/notifyq/notifyq/notifyqtype"
)

// DecideCopy implements notifyq.Client.ReleaseCopy and CancelCopy. It logs the decision as event.
func DecideCopy(ctx context.Context, c *action.Client, decision store.CopyDecision, event string, op notifyqtype.Operation) error {
	_, err := action.Perform(ctx, c, action.OwnTx, action.Action[action.None]{
		Name:          string(decision) + " copy",
		Op:            op,
		ValidationErr: c.CheckUnscoped("a copy of the database has all tenants"),
		Run: func(q store.Querier) (action.None, error) {
			isCopy, err := c.Store.DecideCopy(ctx, q, decision, op)
			if err != nil {
				return action.None{}, err
			}
			if !isCopy {
				return action.None{}, notifyqtype.ErrNotCopy
			}
			return action.None{}, nil
		},
		OnCommit: func(action.None) {
			c.Log.Info(event, "actor", op.Actor)
			c.RelayWakers.Wake(ctx)
			c.RedriveWakers.Wake(ctx) // they also continue sweeps
		},
		Wakes: c.JobWakers,
	})
	return err
}

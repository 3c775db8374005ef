package webhooks

import (
	"context"
	"strings"

	"github.com/google/uuid"

	"github.com/notifyq/notifyq/internal/action"
	"github.com/notifyq/notifyq/internal/base/audittext"
	"github.com/notifyq/notifyq/internal/store"
	"github.com/notifyq/notifyq/notifyqtype"
)

// Reveal is like Delivery, for an operator. It requires a reason, and records the access in the audit log.
func Reveal(
	ctx context.Context, c *action.Client, name string, eventID uuid.UUID, op notifyqtype.Operation,
) (notifyqtype.WebhookDelivery, error) {
	if strings.TrimSpace(op.Reason) == "" {
		return notifyqtype.WebhookDelivery{}, action.Invalid("Reason", "must not be blank")
	}

	return action.Perform(ctx, c, action.OwnTx, action.Action[notifyqtype.WebhookDelivery]{
		Name: "reveal delivery",
		Op:   op,
		Run: func(q store.Querier) (notifyqtype.WebhookDelivery, error) {
			endpoint, delivery, err := findDelivery(ctx, c, q, name, eventID)
			if err != nil {
				return notifyqtype.WebhookDelivery{}, err
			}

			entry := endpointEntry("reveal_webhook", endpoint, op)
			entry.Details = audittext.Details("").With("event", eventID.String())
			return *delivery, c.Store.Audit(ctx, q, entry)
		},
	})
}

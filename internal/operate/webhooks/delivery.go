package webhooks

import (
	"context"

	"github.com/google/uuid"

	"github.com/notifyq/notifyq/internal/action"
	"github.com/notifyq/notifyq/notifyqtype"
)

// Delivery implements notifyq.WebhookEndpoints.Delivery.
func Delivery(ctx context.Context, c *action.Client, name string, eventID uuid.UUID) (notifyqtype.WebhookDelivery, error) {
	if eventID == uuid.Nil {
		return notifyqtype.WebhookDelivery{}, action.Invalid("EventID", "is required")
	}

	page, _, err := Deliveries(ctx, c, name, notifyqtype.WebhookDeliveryFilter{EventID: eventID})
	if err != nil {
		return notifyqtype.WebhookDelivery{}, err
	}
	if len(page) == 0 {
		return notifyqtype.WebhookDelivery{}, notifyqtype.ErrNotFound
	}
	return page[0], nil
}

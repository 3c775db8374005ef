package notifyq

import (
	"context"

	"github.com/google/uuid"
	"github.com/jackc/pgx/v5"

	"github.com/notifyq/notifyq/internal/action"
	"github.com/notifyq/notifyq/internal/operate/webhooks"
	"github.com/notifyq/notifyq/notifyqtype"
)

// MaxWebhookDataBytes limits [WebhookEvent.Data]. See [notifyqtype.MaxWebhookDataBytes].
const MaxWebhookDataBytes = notifyqtype.MaxWebhookDataBytes

// WebhookEvent is an application's event for a tenant's endpoints. See [notifyqtype.WebhookEvent].
type WebhookEvent = notifyqtype.WebhookEvent

// SendTx sends an event to the tenant's endpoints that subscribe to its topic. Each gets it at least once if tx commits, and
// never if tx rolls back. The commit wakes the workers, as it does after [Client.ScheduleTx].
//
// SendTx returns the event's ID and the number of new deliveries. That number is 0 if no endpoint subscribes, and nothing is
// stored then. An [*InvalidError], [ErrWebhooksNotConfigured], [ErrTenantMoved] and [ErrTenantPurging] leave tx usable.
func (ws WebhookEndpoints) SendTx(ctx context.Context, tx pgx.Tx, e WebhookEvent) (id uuid.UUID, deliveries int, err error) {
	return webhooks.Send(ctx, ws.client.base(), action.PgxTx(tx), &e)
}

// SendSQLTx is like [WebhookEndpoints.SendTx] but takes a database/sql transaction.
func (ws WebhookEndpoints) SendSQLTx(ctx context.Context, tx SQLTx, e WebhookEvent) (id uuid.UUID, deliveries int, err error) {
	return webhooks.Send(ctx, ws.client.base(), action.SQLTx(tx), &e)
}

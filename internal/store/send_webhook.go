package store

import (
	"context"

	"github.com/google/uuid"
	"github.com/jackc/pgx/v5"
	"github.com/jackc/pgx/v5/pgtype"

	"github.com/notifyq/notifyq/notifyqtype"
)

// NewWebhook is an application's event for a tenant's endpoints.
type NewWebhook struct {
	ID     uuid.UUID // zero: generated
	Tenant string
	Topic  string
	Data   string

	Endpoints []string // nil: every subscriber
}

// SentWebhook is the result of SendWebhook.
type SentWebhook struct {
	ID          uuid.UUID
	Deliveries  int
	Transaction int64  // see EndedTransactions; 0 without deliveries
	Refusal     string // of invalid input, as in "data: must be a JSON object"
}

// A call that stores nothing assigns no transaction ID.
const sendWebhookTemplate = `
select s.event_id, s.deliveries, case when s.deliveries > 0 then ` + transactionSQL + ` else 0 end,
       coalesce(s.error_code, ''), coalesce(s.error, '')
  from @try_send_webhook($1::text, $2::text, $3::text, $4::uuid{endpoints}) s`

// Only the second needs the right to read endpoints' names.
var (
	sendWebhookSQL      = register(sendWebhookTemplate, "{endpoints}", "")
	sendNamedWebhookSQL = register(sendWebhookTemplate, "{endpoints}", ", $5::text[]")
)

// SendWebhook stores a delivery for each subscribed endpoint that does not have the event yet. It returns ErrTenantMoved or
// ErrTenantPurging without aborting the transaction.
func (s *Store) SendWebhook(ctx context.Context, q Querier, event NewWebhook) (SentWebhook, error) {
	st := sendWebhookSQL
	args := []any{event.Tenant, event.Topic, event.Data, optionalUUID(event.ID)}
	if event.Endpoints != nil {
		st = sendNamedWebhookSQL
		args = append(args, event.Endpoints)
	}

	var sent SentWebhook
	var id pgtype.UUID
	var code string
	err := query(ctx, q, s.sql(st), args, func(rows pgx.Rows) error {
		return scanOptional(rows, &id, &sent.Deliveries, &sent.Transaction, &code, &sent.Refusal)
	})

	switch {
	case err != nil:
		return SentWebhook{}, err
	case code == tenantMovedCode:
		return SentWebhook{}, notifyqtype.ErrTenantMoved
	case code == tenantPurgingCode:
		return SentWebhook{}, notifyqtype.ErrTenantPurging
	}

	sent.ID = id.Bytes
	return sent, nil
}

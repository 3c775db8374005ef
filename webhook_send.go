package notifyq

import (
	"bytes"
	"context"
	"encoding/json"
	"fmt"
	"slices"
	"strings"
	"unicode/utf8"

	"github.com/google/uuid"
	"github.com/jackc/pgx/v5"

	"github.com/notifyq/notifyq/internal/action"
	"github.com/notifyq/notifyq/internal/base/registration"
	"github.com/notifyq/notifyq/internal/base/topics"
	"github.com/notifyq/notifyq/internal/core"
	"github.com/notifyq/notifyq/internal/store"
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
	return ws.send(ctx, action.PgxTx(tx), &e)
}

// SendSQLTx is like [WebhookEndpoints.SendTx] but takes a database/sql transaction.
func (ws WebhookEndpoints) SendSQLTx(ctx context.Context, tx SQLTx, e WebhookEvent) (id uuid.UUID, deliveries int, err error) {
	return ws.send(ctx, action.SQLTx(tx), &e)
}

func (ws WebhookEndpoints) send(ctx context.Context, tx action.Tx, e *WebhookEvent) (uuid.UUID, int, error) {
	c := ws.client
	sent, err := action.Perform(ctx, c.base(), tx, action.Action[store.SentWebhook]{
		Name:          "send webhook",
		ValidationErr: ws.checkEvent(e),
		Run: func(q store.Querier) (store.SentWebhook, error) {
			return c.base().Producer.SendWebhook(ctx, q, store.NewWebhook{
				ID:     e.ID,
				Tenant: c.base().TenantName(),
				Topic:  e.Topic,
				Data:   string(e.Data),
			})
		},
	})
	if err != nil {
		return uuid.Nil, 0, err
	}

	// Only the server knows how deeply its parser can nest.
	if sent.Refusal != "" {
		return uuid.Nil, 0, action.Invalid("Data", strings.TrimPrefix(sent.Refusal, "data: "))
	}
	return sent.ID, sent.Deliveries, nil
}

func (ws WebhookEndpoints) checkEvent(e *WebhookEvent) error {
	if err := ws.checkConfigured(); err != nil {
		return err
	}

	switch {
	case e.Topic == topics.Own || !slices.Contains(ws.client.base().WebhookTopics, e.Topic):
		return action.Invalid("Topic", "must be one of the application's topics in TenantWebhooks.Topics")
	case len(e.Data) > MaxWebhookDataBytes:
		return action.Invalid("Data", "must be at most 256 KiB")
	case !utf8.Valid(e.Data):
		return action.Invalid("Data", "must be valid UTF-8")
	case !isJSONObject(e.Data):
		return action.Invalid("Data", "must be a JSON object")
	case e.ID.Version() == 8:
		return action.Invalid("ID", "must not be a version 8 UUID, which is reserved for notifyq events")
	}
	return nil
}

func isJSONObject(data []byte) bool {
	return json.Valid(data) && bytes.TrimSpace(data)[0] == '{'
}

// topicsSetting must match among the processes that check endpoints' filters.
func (ws WebhookEndpoints) topicsSetting() registration.Setting {
	key := registration.Key{Name: "TENANT_WEBHOOK_TOPICS", Field: "TenantWebhooks.Topics"}
	return registration.Unordered(key, ws.client.base().WebhookTopics...)
}

// checkFilter rejects patterns that would silently match nothing, or match events that the application does not offer. An
// endpoint may keep the patterns of its current filter, which is nil for a new endpoint.
func (ws WebhookEndpoints) checkFilter(filter, current []string) error {
	offer := ws.client.base().WebhookTopics
	if len(filter) > maxEndpointTopics {
		return action.Invalid("Events", fmt.Sprintf("must have at most %d topics", maxEndpointTopics))
	}

	wasEmpty := current != nil && len(current) == 0
	if len(filter) == 0 && !wasEmpty && !offer.HasOwn() {
		return action.Invalid("Events", "must list at least one topic, such as "+offer[0])
	}

	for i, pattern := range filter {
		if slices.Contains(current, pattern) {
			continue
		}
		if err := offer.CheckPattern(pattern); err != nil {
			return action.Invalid(fmt.Sprintf("Events[%d]", i), err.Error())
		}
	}
	return nil
}

// warnOfFilter warns of a filter such as *, which seems to select the application's events.
func (ws WebhookEndpoints) warnOfFilter(ctx context.Context, action string, filter []string) {
	missed := ws.client.base().WebhookTopics.Missed(filter)
	if len(missed) == 0 {
		return
	}

	const format = "The endpoint will not receive topics such as %s. Add their names, or a pattern with a longer prefix."
	core.Warn(ctx, ws.client.base().Log, action, fmt.Sprintf(format, missed[0]))
}

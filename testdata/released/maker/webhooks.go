package main

import (
	"fmt"

	"github.com/google/uuid"
	"github.com/jackc/pgx/v5"

	"github.com/notifyq/notifyq"
)

// The application's own topics. The tenant has one endpoint for each.
const (
	paid    = "invoice.paid"    // its endpoint works
	overdue = "invoice.overdue" // its endpoint fails
	voided  = "invoice.voided"  // its endpoint is gone

	billedTenant = "billed"
)

// ownWebhooks lets the running worker deliver an event, fail one and disable an endpoint.
func (f *features) ownWebhooks() {
	endpoints := f.client.ForTenant(billedTenant).WebhookEndpoints()
	for name, topic := range map[string]string{"good": paid, "failing": overdue, "gone": voided} {
		url := f.mocks.url + "/" + name + "/" + billedTenant
		_, secret, err := endpoints.Create(f.ctx, name, notifyq.WebhookSettings{URL: url, Events: []string{topic}}, operator)
		check(err)
		f.kept.WebhookSecrets[url] = []string{secret}
	}

	const delivery = "exists (select from webhook_deliveries where event_id = $1 and %s)"
	f.until(fmt.Sprintf(delivery, "published_at is not null"), f.sendWebhook("delivered", paid))
	f.until(fmt.Sprintf(delivery, "failure_count > 0"), f.sendWebhook("retrying", overdue))
	f.until(fmt.Sprintf(delivery, "parked_at is not null"), f.sendWebhook("parked", voided))
}

// leaveWebhooks sends events that no worker sees, from Go and from SQL.
func (f *features) leaveWebhooks() {
	f.sendWebhook("waiting", paid)

	e := f.webhookEvent("waiting-sql", paid)
	_, err := f.pool.Exec(f.ctx, "select send_webhook($1, $2, $3, $4)", billedTenant, e.Topic, string(e.Data), e.ID)
	check(err)
}

// webhookEvent returns an event, and keeps it for the test. Its data has spaces and a number that jsonb would change.
func (f *features) webhookEvent(name, topic string) notifyq.WebhookEvent {
	e := notifyq.WebhookEvent{
		ID:    uuid.New(),
		Topic: topic,
		Data:  fmt.Appendf(nil, `{"name": %q,  "to":"Zoë", "total": 1e2}`, name),
	}
	f.kept.Webhooks[name] = e
	return e
}

func (f *features) sendWebhook(name, topic string) uuid.UUID {
	e := f.webhookEvent(name, topic)
	check(pgx.BeginFunc(f.ctx, f.pool, func(tx pgx.Tx) error {
		_, _, err := f.client.ForTenant(billedTenant).WebhookEndpoints().SendTx(f.ctx, tx, e)
		return err
	}))
	return e.ID
}

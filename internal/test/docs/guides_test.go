package docs_test

import (
	"context"
	"time"

	"github.com/jackc/pgx/v5/pgxpool"

	"github.com/notifyq/notifyq"
	"github.com/notifyq/notifyq/message"
	"github.com/notifyq/notifyq/migrate"
)

// The snippets of docs/guides/provider-failures.md, priorities.md and retention.md that set one field.
func _(cfg *notifyq.WorkerConfig) {
	cfg.Retry = notifyq.RetryPolicy{MaxDelay: 10 * time.Minute, GiveUpAfter: 72 * time.Hour}

	cfg.Providers[notifyq.ChannelEmail] = notifyq.ProviderConfig{
		Provider: email, RatePerSecond: 14, RateShared: true,
	}

	cfg.LowPriorityShare = 0.1

	cfg.Retention = 90 * 24 * time.Hour
	cfg.EventRetention = 7 * 24 * time.Hour
}

// The snippet of docs/guides/priorities.md.
func _(loginID, phone string, sms []byte, codeExpiresAt time.Time) {
	_, err := client.Schedule(ctx, notifyq.Notification{
		IdempotencyKey: "login-" + loginID,
		Channel:        notifyq.ChannelSMS,
		Recipient:      phone,
		Payload:        sms,
		Priority:       notifyq.PriorityHigh,
		ExpiresAt:      codeExpiresAt, // a late code is useless
	})
	check(err)
}

// The snippet of docs/guides/large-mail.md.
func _(pdf []byte) {
	payload, err := message.Email{
		Subject:     "Your annual report",
		Text:        "The report is attached.",
		Attachments: []message.Attachment{{Name: "report.pdf", Content: pdf}},
	}.Payload()
	use(payload, err)
}

// The snippet of docs/guides/migrations.md.
func _() {
	_, err := migrate.Up(ctx, pool, migrate.Options{})
	check(err)
}

// The snippet of docs/guides/prepare.md.
func _(cfg *notifyq.WorkerConfig, cartIsEmpty func(context.Context, string) (bool, error)) {
	cfg.Prepare = func(ctx context.Context, d *notifyq.Delivery) error {
		if d.Category != "cart-reminder" {
			return nil
		}
		empty, err := cartIsEmpty(ctx, d.Recipient) // your code
		if err == nil && empty {
			return notifyq.Skip("the cart is empty")
		}
		return err
	}
}

// The snippet of docs/guides/read-replica.md.
func _(replicaPool *pgxpool.Pool) {
	client, err := notifyq.NewClient(pool, notifyq.ClientConfig{Reads: replicaPool})
	use(client, err)
}

// The snippet of docs/guides/tenants.md.
func _() {
	acme := client.ForTenant("acme")
	page, err := acme.List(ctx, notifyq.ListParams{Status: notifyq.StatusFailed}) // only acme's jobs
	use(page, err)
}

package main

import (
	"context"
	"os"
	"strings"
	"testing"

	"github.com/jackc/pgx/v5"
	"github.com/jackc/pgx/v5/pgxpool"
	"github.com/stretchr/testify/require"

	"github.com/notifyq/notifyq"
	"github.com/notifyq/notifyq/internal/test/dbtest"
	"github.com/notifyq/notifyq/internal/test/level"
	"github.com/notifyq/notifyq/message"
	"github.com/notifyq/notifyq/migrate"
	"github.com/notifyq/notifyq/notifyqtest"
	"github.com/notifyq/notifyq/providers/smtp"
)

type purchase struct{ ID, Email string }

func placeOrder(context.Context, pgx.Tx, purchase) error { return nil }

// followReadme runs the README's first code.
func followReadme(ctx context.Context, pool *pgxpool.Pool, order purchase) (*notifyq.Client, error) {
	_, err := migrate.Up(ctx, pool, migrate.Options{})
	client, err := notifyq.NewClient(pool, notifyq.ClientConfig{})
	payload, err := message.Email{Subject: "Order confirmed", Text: "Thank you!"}.Payload()

	err = pgx.BeginFunc(ctx, pool, func(tx pgx.Tx) error {
		if err := placeOrder(ctx, tx, order); err != nil {
			return err
		}

		_, err := client.ScheduleTx(ctx, tx, notifyq.Notification{
			IdempotencyKey: "order-confirmed-" + order.ID,
			Recipient:      order.Email,
			Channel:        notifyq.ChannelEmail,
			Payload:        payload,
		})
		return err // the email is queued only if the transaction commits
	})
	return client, err
}

// followGoLive runs the code of docs/guides/go-live.md.
func followGoLive(ctx context.Context, client *notifyq.Client, cfg *notifyq.WorkerConfig) error {
	if list := os.Getenv("ALLOWED_RECIPIENTS"); list != "" {
		cfg.AllowedRecipients = strings.Split(list, ",")
	}

	op := notifyq.Operation{Actor: "ops", Reason: "about twice a busy day"}
	err := client.SetBudget(ctx, notifyq.ChannelEmail, notifyq.Budget{Daily: 10000, Reserve: 1000}, op)
	return err
}

func TestSystemTheReadmeLeadsToASafeWorker(t *testing.T) {
	level.Slow(t)
	t.Setenv("ALLOWED_RECIPIENTS", "@shop.example")
	const ann = "ann@shop.example"
	ctx := t.Context()
	pool := must(pgxpool.New(ctx, dbtest.NewDatabase(t)))
	defer pool.Close()

	client := must(followReadme(ctx, pool, purchase{ID: "1042", Email: ann}))
	provider := &notifyqtest.Provider{}
	cfg := notifyq.WorkerConfig{
		Client:    client,
		Providers: map[notifyq.Channel]notifyq.ProviderConfig{notifyq.ChannelEmail: {Provider: provider}},
	}
	mail := func(key, recipient string) notifyq.Notification {
		return notifyq.Notification{IdempotencyKey: key, Recipient: recipient, Channel: notifyq.ChannelEmail, Payload: []byte(`{}`)}
	}
	require.NoError(t, followGoLive(ctx, client, &cfg))

	must(client.Schedule(ctx, mail("customer", "customer@example.com")))
	require.NoError(t, notifyqtest.RunDue(ctx, pool, cfg))
	require.Len(t, provider.Deliveries(), 1, "staging mails no customer")
	require.NoError(t, smtp.Check(provider.To(ann)[0].Payload))

	news, code := mail("news", ann), mail("code", ann)
	code.Priority = notifyq.PriorityHigh
	code.Sensitive = true
	must(client.Schedule(ctx, news))
	must(client.Schedule(ctx, code))
	optOut := notifyq.Suppression{Channel: notifyq.ChannelEmail, Address: ann, Reason: notifyq.SuppressionUnsubscribe}
	must(client.Suppressions().Add(ctx, optOut, notifyq.Operation{}))

	require.NoError(t, notifyqtest.RunDue(ctx, pool, cfg))
	require.Len(t, provider.To(ann), 2, "her opt-out stops the queued news")
	require.True(t, provider.To(ann)[1].Sensitive, "but not her code")
}

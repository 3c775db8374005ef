package main

import (
	"context"
	"errors"
	"os"
	"strconv"
	"strings"
	"testing"
	"time"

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

// followGoLive runs the code of docs/guides/go-live-go.md.
func followGoLive(ctx context.Context, client *notifyq.Client, cfg *notifyq.WorkerConfig, code *notifyq.Notification) error {
	if list := os.Getenv("ALLOWED_RECIPIENTS"); list != "" {
		cfg.AllowedRecipients = strings.Split(list, ",")
	}

	cfg.RateLimits = []notifyq.RateLimit{{Max: 20, Window: time.Hour, Reserve: 5}}

	op := notifyq.Operation{Actor: "ops", Reason: "going live"}
	err := errors.Join(
		client.SetBudget(ctx, notifyq.ChannelEmail, notifyq.Budget{Daily: 10000, Reserve: 1000}, op),
		client.Policies().Set(ctx, "login-code", notifyq.Policy{Essential: true, ExpireAfter: 10 * time.Minute}, op),
	)

	code.Category = "login-code" // code is your Notification or Notice
	code.Priority = notifyq.PriorityHigh
	code.Sensitive = true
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
	code := mail("code", ann)
	require.NoError(t, followGoLive(ctx, client, &cfg, &code))

	must(client.Schedule(ctx, mail("customer", "customer@example.com")))
	require.NoError(t, notifyqtest.RunDue(ctx, pool, cfg))
	require.Len(t, provider.Deliveries(), 1, "staging mails no customer")
	require.NoError(t, smtp.Check(provider.To(ann)[0].Payload))

	for i := range 15 {
		must(client.Schedule(ctx, mail(strconv.Itoa(i), ann)))
	}
	require.NoError(t, notifyqtest.RunDue(ctx, pool, cfg))
	require.Len(t, provider.To(ann), 15)

	must(client.Schedule(ctx, code))
	require.NoError(t, notifyqtest.RunDue(ctx, pool, cfg))
	require.Len(t, provider.To(ann), 16, "the code uses the reserve")
}

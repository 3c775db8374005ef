package notifyqtest_test

import (
	"context"
	"fmt"
	"net/http"

	"github.com/jackc/pgx/v5"

	"github.com/notifyq/notifyq"
	"github.com/notifyq/notifyq/internal/test/exampledb"
	"github.com/notifyq/notifyq/migrate"
	"github.com/notifyq/notifyq/notifyqtest"
)

func ExampleWebhookSender() {
	ctx := context.Background()
	pool, cleanup := exampledb.Empty(ctx)
	defer cleanup()

	if _, err := migrate.Up(ctx, pool, migrate.Options{}); err != nil {
		panic(err)
	}

	// The endpoint fails once.
	sender := &notifyqtest.WebhookSender{}
	sender.Answer = func(notifyq.WebhookRequest) (notifyq.WebhookResponse, error) {
		if len(sender.Requests()) == 1 {
			return notifyq.WebhookResponse{Status: http.StatusServiceUnavailable}, nil
		}
		return notifyq.WebhookResponse{Status: http.StatusOK}, nil
	}

	webhooks := &notifyq.TenantWebhooks{
		Topics:         []string{"invoice.paid"},
		EncryptionKeys: []string{"b25seSBmb3IgdGVzdHMsIGV4YWN0bHkgMzIgYnl0ZXM="},
		Sender:         sender,
		Body:           notifyq.WebhookBodyData,
	}
	client, err := notifyq.NewClient(pool, notifyq.ClientConfig{TenantWebhooks: webhooks})
	if err != nil {
		panic(err)
	}

	endpoints := client.ForTenant("acme").WebhookEndpoints()
	settings := notifyq.WebhookSettings{URL: "https://acme.example/hooks", Events: []string{"invoice.paid"}}
	if _, _, err := endpoints.Create(ctx, "crm", settings, notifyq.Operation{}); err != nil {
		panic(err)
	}

	err = pgx.BeginFunc(ctx, pool, func(tx pgx.Tx) error {
		_, _, err := endpoints.SendTx(ctx, tx, notifyq.WebhookEvent{Topic: "invoice.paid", Data: []byte(`{"invoice":17}`)})
		return err
	})
	if err != nil {
		panic(err)
	}

	if err := notifyqtest.RunDue(ctx, pool, notifyq.WorkerConfig{Client: client, TenantWebhooks: webhooks}); err != nil {
		panic(err)
	}

	for _, r := range sender.To("https://acme.example/hooks") {
		fmt.Println(r.Header.Get("X-Webhook-Topic"), string(r.Body))
	}
	// Output:
	// invoice.paid {"invoice":17}
	// invoice.paid {"invoice":17}
}

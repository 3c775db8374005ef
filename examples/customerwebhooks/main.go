// Command customerwebhooks sends an application's event to a customer's webhook endpoint. It runs a worker without a
// provider, and the customer's receiver, which verifies signatures.
//
//	go run ./examples/customerwebhooks
package main

import (
	"context"
	"errors"
	"fmt"
	"log"
	"net/http/httptest"
	"net/netip"
	"os"
	"os/signal"
	"syscall"

	"github.com/jackc/pgx/v5"
	"github.com/jackc/pgx/v5/pgxpool"

	"github.com/notifyq/notifyq"
	"github.com/notifyq/notifyq/internal/dev/devdb"
	"github.com/notifyq/notifyq/migrate"
	"github.com/notifyq/notifyq/publishers/webhook"
)

const encryptionKey = "bm90aWZ5cSBleGFtcGxlIGVuY3J5cHRpb24ga2V5ISE=" // in production, load it from your configuration

func main() {
	ctx, stop := signal.NotifyContext(context.Background(), os.Interrupt, syscall.SIGTERM)
	err := run(ctx)
	interrupted := ctx.Err() != nil
	stop()

	switch {
	case interrupted:
		os.Exit(130)
	case err != nil:
		log.Fatal(err)
	}
}

func run(ctx context.Context) (err error) {
	db, err := devdb.Start(ctx, devdb.Config{URL: os.Getenv("DATABASE_URL")}) // starts a temporary server if unset
	if err != nil {
		return err
	}
	defer func() { err = errors.Join(err, db.Stop()) }()

	pool, err := pgxpool.New(ctx, db.URL())
	if err != nil {
		return err
	}
	defer pool.Close()

	// The default schema may hold a real application's work, which this worker must not take.
	schema := fmt.Sprint("notifyq_customerwebhooks_", os.Getpid())
	defer func() {
		_, dropErr := pool.Exec(context.WithoutCancel(ctx), "drop schema if exists "+schema+" cascade")
		err = errors.Join(err, dropErr)
	}()

	if _, err := migrate.Up(ctx, pool, migrate.Options{Schema: schema}); err != nil {
		return err
	}

	sender, err := webhook.NewSender(webhook.SenderConfig{
		AllowCIDRs: []netip.Prefix{netip.MustParsePrefix("127.0.0.0/8")}, // only because this example's receiver is local
	})
	if err != nil {
		return err
	}
	defer sender.CloseIdleConnections()

	webhooks := &notifyq.TenantWebhooks{
		Topics:         []string{"invoice.paid", "invoice.voided"},
		EncryptionKeys: []string{encryptionKey},
		Sender:         sender,
	}

	client, err := notifyq.NewClient(pool, notifyq.ClientConfig{Schema: schema, TenantWebhooks: webhooks})
	if err != nil {
		return err
	}

	worker, err := notifyq.NewWorker(pool, notifyq.WorkerConfig{Client: client, TenantWebhooks: webhooks})
	if err != nil {
		return err
	}

	ctx, stopWorker := context.WithCancel(ctx)
	done := make(chan error, 1)
	go func() {
		defer stopWorker() // a worker that fails must end the wait for the event
		done <- worker.Run(ctx)
	}()
	defer func() {
		stopWorker()
		err = errors.Join(err, <-done)
	}()

	return serveCustomer(ctx, pool, client.ForTenant("acme").WebhookEndpoints())
}

// serveCustomer registers the customer's endpoint, sends an event and waits until it arrives.
func serveCustomer(ctx context.Context, pool *pgxpool.Pool, endpoints notifyq.WebhookEndpoints) error {
	customer := &receiver{seen: map[string]bool{}, handled: make(chan struct{}, 1)}
	server := httptest.NewServer(customer)
	defer server.Close()

	op := notifyq.Operation{Actor: "acme", Reason: "settings page"}
	settings := notifyq.WebhookSettings{URL: server.URL, Events: []string{"invoice.*"}}
	_, secret, err := endpoints.Create(ctx, "crm", settings, op)
	if err != nil {
		return err
	}
	customer.setSecret(secret)

	err = pgx.BeginFunc(ctx, pool, func(tx pgx.Tx) error {
		// Mark the invoice as paid here. The event is sent only if this transaction commits.
		id, deliveries, err := endpoints.SendTx(ctx, tx, notifyq.WebhookEvent{
			Topic: "invoice.paid",
			Data:  []byte(`{"invoiceId":"in_17"}`),
		})
		if err != nil {
			return err
		}

		fmt.Printf("stored event %s for %d endpoint\n", id, deliveries)
		return nil
	})
	if err != nil {
		return err
	}

	select {
	case <-customer.handled:
		return nil
	case <-ctx.Done():
		return ctx.Err()
	}
}

// Command webhook reports delivery outcomes to another service. It runs a worker with a webhook publisher, and a
// receiver that verifies signatures and deduplicates events.
//
//	go run ./examples/webhook
package main

import (
	"context"
	"errors"
	"fmt"
	"io"
	"log"
	"net/http"
	"net/http/httptest"
	"net/netip"
	"os"
	"os/signal"
	"sync"
	"syscall"

	"github.com/jackc/pgx/v5/pgxpool"

	"github.com/notifyq/notifyq"
	"github.com/notifyq/notifyq/internal/dev/devdb"
	"github.com/notifyq/notifyq/migrate"
	"github.com/notifyq/notifyq/publishers/webhook"
)

const secret = "whsec_bm90aWZ5cSBleGFtcGxlIHNlY3JldCBrZXk=" // in production, load it from your configuration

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
	schema := fmt.Sprint("notifyq_webhook_", os.Getpid())
	defer func() {
		_, dropErr := pool.Exec(context.WithoutCancel(ctx), "drop schema if exists "+schema+" cascade")
		err = errors.Join(err, dropErr)
	}()

	if _, err := migrate.Up(ctx, pool, migrate.Options{Schema: schema}); err != nil {
		return err
	}

	receiver := &receiver{seen: map[string]int{}, done: make(chan struct{})}
	server := httptest.NewServer(receiver)
	defer server.Close()

	publisher, err := webhook.New(webhook.Config{
		URL:        server.URL,
		Secrets:    []string{secret},
		AllowCIDRs: []netip.Prefix{netip.MustParsePrefix("127.0.0.0/8")}, // private addresses are blocked by default
	})
	if err != nil {
		return err
	}
	defer publisher.CloseIdleConnections()

	return send(ctx, pool, schema, publisher, receiver.done)
}

// send schedules one SMS, and runs a worker until received is closed.
func send(ctx context.Context, pool *pgxpool.Pool, schema string, publisher notifyq.Publisher, received <-chan struct{}) (err error) {
	client, err := notifyq.NewClient(pool, notifyq.ClientConfig{Schema: schema})
	if err != nil {
		return err
	}

	worker, err := notifyq.NewWorker(pool, notifyq.WorkerConfig{
		Client:    client,
		Publisher: publisher, // enables outcome events and runs a relay
		Providers: map[notifyq.Channel]notifyq.ProviderConfig{
			notifyq.ChannelSMS: {Provider: notifyq.ProviderFunc(acceptSMS)},
		},
	})
	if err != nil {
		return err
	}

	workerCtx, stopWorker := context.WithCancel(ctx)
	done := make(chan error, 1)
	go func() { done <- worker.Run(workerCtx) }()
	defer func() {
		stopWorker()
		err = errors.Join(err, <-done)
	}()

	_, err = client.Schedule(ctx, notifyq.Notification{
		IdempotencyKey: "order-17",
		Recipient:      "+15550100",
		Channel:        notifyq.ChannelSMS,
		Payload:        []byte(`{"text":"Your order is on its way."}`),
	})
	if err != nil {
		return err
	}

	select {
	case <-received:
	case <-ctx.Done():
	}

	return nil
}

// acceptSMS stands in for an SMS provider.
func acceptSMS(context.Context, notifyq.Delivery) (notifyq.Receipt, error) {
	return notifyq.Receipt{}, nil
}

// receiver is the service that receives the webhooks.
type receiver struct {
	mu   sync.Mutex
	seen map[string]int // in production, store IDs in the transaction that handles the event
	done chan struct{}
}

func (r *receiver) ServeHTTP(w http.ResponseWriter, req *http.Request) {
	body, err := io.ReadAll(http.MaxBytesReader(w, req.Body, 2<<20))
	if err != nil {
		http.Error(w, "too large", http.StatusRequestEntityTooLarge)
		return
	}

	id, err := notifyq.VerifyWebhook(req.Header, body, []string{secret}, 0)
	if err != nil {
		http.Error(w, "unauthorized", http.StatusUnauthorized)
		return
	}

	r.mu.Lock()
	defer r.mu.Unlock()

	r.seen[id]++
	switch r.seen[id] {
	case 1:
		fmt.Printf("received %s\n", body)
		w.WriteHeader(http.StatusServiceUnavailable) // simulate a failure after handling the event
	case 2:
		fmt.Println("received the same event ID again: ignored the duplicate and responded with 200")
		close(r.done)
	}
}

package docs_test

import (
	"context"
	"errors"
	"io"
	"net/http"
	"os"

	"github.com/jackc/pgx/v5"

	"github.com/notifyq/notifyq"
	"github.com/notifyq/notifyq/publishers/nats"
	"github.com/notifyq/notifyq/publishers/webhook"
)

// Snippets from the guides on events, webhooks and publishers.

func publishing() {
	worker, err := notifyq.NewWorker(pool, notifyq.WorkerConfig{
		Client:    client,
		Providers: providers,
		Publisher: publisher, // webhook.New(…), nats.New(…), or your own
	})
	use(worker, err)
}

func relaying() {
	relay, err := notifyq.NewRelay(pool, notifyq.RelayConfig{Publisher: publisher, Client: client})
	err = relay.Run(ctx) // runs until ctx is cancelled, then shuts down gracefully
	check(err)
}

func business(tx pgx.Tx) {
	_, err := client.PublishTx(ctx, tx, notifyq.Event{Topic: "order.paid", Key: order.ID, Body: body})
	check(err)
}

func hooks() {
	publisher, err := webhook.New(webhook.Config{
		URL:     "https://shop.example/webhooks",
		Secrets: []string{os.Getenv("WEBHOOK_SECRET")},
	})
	use(publisher, err)
}

func receive(w http.ResponseWriter, r *http.Request) {
	body, err := io.ReadAll(http.MaxBytesReader(w, r.Body, 2<<20))
	if err != nil {
		http.Error(w, "too large", http.StatusRequestEntityTooLarge)
		return
	}
	id, err := notifyq.VerifyWebhook(r.Header, body, secrets, 0)
	if err != nil {
		http.Error(w, "unauthorized", http.StatusUnauthorized)
		return
	}
	if err := handleOnce(r.Context(), id, body); err != nil { // one transaction: store id, act on body
		http.Error(w, "try again", http.StatusServiceUnavailable)
	}
}

func jetstream() {
	publisher, err := nats.New(nats.Config{URL: os.Getenv("NATS_URL"), SubjectPrefix: "shop.", Stream: "SHOP"})
	defer publisher.Close() // after the worker or relay has stopped
	check(err)
}

type queuePublisher struct{ queue *Queue }

func (p *queuePublisher) Start(ctx context.Context, e notifyq.Event) (notifyq.Pending, error) {
	if err := ctx.Err(); err != nil {
		return nil, notifyq.NotSent(err)
	}
	confirmed, err := p.queue.Send(e.ID.String(), e.Topic, e.Body)
	if errors.Is(err, errNotConnected) {
		return nil, notifyq.Unavailable(err)
	}
	return confirmation(confirmed), err
}

type confirmation <-chan error

func (c confirmation) Wait(ctx context.Context) error {
	select {
	case err := <-c: // nil: the broker has stored it
		return err
	case <-ctx.Done():
		return ctx.Err()
	}
}

var _ = []any{publishing, relaying, business, hooks, receive, jetstream}

// Queue is a placeholder for a broker client.
type Queue struct {
	Send func(id, topic string, body []byte) (<-chan error, error)
}

var (
	providers  map[notifyq.Channel]notifyq.ProviderConfig
	publisher  notifyq.Publisher = &queuePublisher{}
	secrets    []string
	body       []byte
	handleOnce func(ctx context.Context, id string, body []byte) error

	errNotConnected error
)

package docs_test

import (
	"context"
	"errors"
	"net/http"
	"os"

	"github.com/notifyq/notifyq"
	"github.com/notifyq/notifyq/publishers/nats"
	"github.com/notifyq/notifyq/publishers/webhook"
)

// The snippets of docs/guides/events.md.

func _(workerConfig *notifyq.WorkerConfig) {
	publisher, err := webhook.New(webhook.Config{
		URL:     "https://shop.example/webhooks",
		Secrets: []string{os.Getenv("WEBHOOK_SECRET")},
	})
	workerConfig.Publisher = publisher
	check(err)
}

func _(w http.ResponseWriter, r *http.Request, body []byte, secrets []string) {
	id, err := notifyq.VerifyWebhook(r.Header, body, secrets, 0) // the raw body; 0 allows five minutes of clock skew
	if err != nil {
		http.Error(w, "unauthorized", http.StatusUnauthorized)
		return
	}
	use(id)
}

func _() {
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
	if err != nil {
		return nil, err
	}

	return confirmation(confirmed), nil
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

// Queue is a placeholder for a broker client.
type Queue struct {
	Send func(id, topic string, body []byte) (<-chan error, error)
}

var (
	_               notifyq.Publisher = &queuePublisher{}
	errNotConnected error
)

package docs_test

import (
	"context"
	"time"

	"github.com/jackc/pgx/v5"

	"github.com/notifyq/notifyq"
	"github.com/notifyq/notifyq/publishers/kafka"
)

// The snippets of docs/guides/outbox.md and docs/reference/brokers.md, and that of the README.

func _(tx pgx.Tx, body []byte) {
	_, err := client.PublishTx(ctx, tx, notifyq.Event{
		Topic:   "order.paid",
		Key:     order.ID,
		Body:    body,
		Headers: map[string]string{"Content-Type": "application/json"},
		Ordered: true,
	})
	check(err)

	_, err = client.PublishTx(ctx, tx, notifyq.Event{Topic: "order.paid", Key: order.ID, Body: body, Ordered: true})
	check(err)
}

func _() {
	publisher, err := kafka.New(kafka.Config{URL: "kafka://kafka-1:9092?topic=order.*:orders"})
	defer publisher.Close()

	relay, err := notifyq.NewRelay(pool, notifyq.RelayConfig{Publisher: publisher, Topics: "@application", EventRetention: 7 * 24 * time.Hour})
	err = relay.Run(ctx)
	check(err)
}

type otherBroker interface {
	Send(ctx context.Context, id, topic string, headers map[string]string, body []byte) error
}

func _(queue otherBroker) {
	publisher := notifyq.PublisherFunc(func(ctx context.Context, e notifyq.Event) error {
		return queue.Send(ctx, e.ID.String(), e.Topic, e.Headers, e.Body) // nil once it is stored
	})
	use(publisher)
}

// Command nats demonstrates the transactional outbox with NATS JetStream. A shop writes an order and its two events in one
// transaction, a relay publishes them in order, and a consumer deduplicates them.
//
//	go run ./examples/nats
//
// It uses DATABASE_URL if set, and otherwise starts a temporary PostgreSQL server from local binaries. NATS runs
// in-process. All data is removed on exit.
package main

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"log"
	"log/slog"
	"os"
	"os/signal"
	"syscall"

	"github.com/jackc/pgx/v5"

	"github.com/notifyq/notifyq"
	"github.com/notifyq/notifyq/publishers/nats"
)

func main() {
	ctx, stop := signal.NotifyContext(context.Background(), os.Interrupt, syscall.SIGTERM)
	err := run(ctx, os.Stdout)
	interrupted := ctx.Err() != nil
	stop()

	switch {
	case interrupted:
		os.Exit(130)
	case err != nil:
		log.Fatal(err)
	}
}

func run(ctx context.Context, out io.Writer) (err error) {
	db, err := openDatabase(ctx)
	if err != nil {
		return err
	}
	defer func() { err = errors.Join(err, db.close()) }()

	broker, err := startBroker(ctx)
	if err != nil {
		return err
	}
	defer broker.stop()

	logger := slog.New(slog.DiscardHandler) // use your application's logger in production
	client, err := notifyq.NewClient(db.pool, notifyq.ClientConfig{Schema: db.schema, Logger: logger})
	if err != nil {
		return err
	}

	publisher, err := nats.New(nats.Config{
		URL:           broker.url(),
		SubjectPrefix: "shop.",
		Stream:        streamName,
		Logger:        logger,
	})
	if err != nil {
		return err
	}
	defer publisher.Close()

	relay, err := notifyq.NewRelay(db.pool, notifyq.RelayConfig{
		Publisher: publisher,
		Topics:    "@application",
		Client:    client,
		Logger:    logger,
	})
	if err != nil {
		return err
	}

	relayCtx, stopRelay := context.WithCancel(ctx)
	done := make(chan error, 1)
	go func() { done <- relay.Run(relayCtx) }()
	defer func() {
		stopRelay()
		err = errors.Join(err, <-done)
	}()

	shop := &shop{db: db, client: client}
	if err := shop.sell(ctx, out); err != nil {
		return err
	}

	return receive(ctx, broker, out, 4)
}

// shop is the application that publishes order events.
type shop struct {
	db     *database
	client *notifyq.Client
}

var errOutOfStock = errors.New("out of stock")

// sell places three orders. The third rolls back after its events are written.
func (s *shop) sell(ctx context.Context, out io.Writer) error {
	for i, item := range []string{"tea", "cups", "a kettle"} {
		id := i + 1
		err := s.placeOrder(ctx, id, item)
		if errors.Is(err, errOutOfStock) {
			fmt.Fprintf(out, "order %d: %s, %v: the order and its events were rolled back\n", id, item, err)
			continue
		}
		if err != nil {
			return err
		}

		fmt.Fprintf(out, "order %d: %s\n", id, item)
	}

	return nil
}

func (s *shop) placeOrder(ctx context.Context, id int, item string) error {
	return pgx.BeginFunc(ctx, s.db.pool, func(tx pgx.Tx) error {
		if _, err := tx.Exec(ctx, "insert into "+s.db.orders+" (id, item) values ($1, $2)", id, item); err != nil {
			return err
		}

		body, err := json.Marshal(map[string]any{"order": id, "item": item})
		if err != nil {
			return err
		}

		placed := notifyq.Event{
			Topic:   "order.placed",
			Key:     fmt.Sprintf("order-%d", id),
			Body:    body,
			Headers: map[string]string{"Content-Type": "application/json"},
			Ordered: true,
		}
		paid := placed
		paid.Topic = "order.paid"

		if _, err := s.client.PublishManyTx(ctx, tx, []notifyq.Event{placed, paid}); err != nil {
			return err
		}

		if item == "a kettle" {
			return errOutOfStock
		}
		return nil
	})
}

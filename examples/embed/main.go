// Command embed shows how to add notifyq to an existing service: it schedules a message in a transaction and runs a
// worker. It imports only public packages, so you can copy it into your own module.
package main

import (
	"context"
	"fmt"
	"log"
	"os"
	"time"

	"github.com/jackc/pgx/v5"
	"github.com/jackc/pgx/v5/pgxpool"

	"github.com/notifyq/notifyq"
	"github.com/notifyq/notifyq/migrate"
)

func main() {
	ctx, stop := context.WithTimeout(context.Background(), time.Minute)
	defer stop()
	url := os.Getenv("DATABASE_URL")
	if url == "" {
		log.Fatal("set DATABASE_URL, for example to postgres://localhost/shop; the tables are created in the notifyq schema")
	}
	pool, err := pgxpool.New(ctx, url)
	check(err)
	defer pool.Close()
	_, err = migrate.Up(ctx, pool, migrate.Options{})
	check(err)

	client, err := notifyq.NewClient(pool, notifyq.ClientConfig{})
	check(err)
	sent := make(chan notifyq.Delivery, 1)
	provider := notifyq.ProviderFunc(func(_ context.Context, d notifyq.Delivery) (notifyq.Receipt, error) {
		sent <- d // call your provider here, with d.Key as its idempotency key
		return notifyq.Receipt{ProviderID: "demo"}, nil
	})
	worker, err := notifyq.NewWorker(pool, notifyq.WorkerConfig{
		Client:    client, // optional: this client wakes the worker directly
		Providers: map[notifyq.Channel]notifyq.ProviderConfig{notifyq.ChannelSMS: {Provider: provider}},
	})
	check(err)
	work, drain := context.WithCancel(ctx)
	drained := make(chan error)
	go func() { drained <- worker.Run(work) }()

	check(pgx.BeginFunc(ctx, pool, func(tx pgx.Tx) error { // your application's transaction
		_, err := client.ScheduleTx(ctx, tx, notifyq.Notification{
			IdempotencyKey: "order-" + time.Now().String(), Recipient: "+15550100", Channel: notifyq.ChannelSMS,
			Payload: []byte(`{"text":"Your order is on its way."}`),
		})
		return err // the message is sent only if the transaction commits
	}))
	client.Wake()
	fmt.Printf("delivered %s\n", (<-sent).Payload)
	drain()
	check(<-drained)
}

func check(err error) {
	if err != nil {
		log.Fatal(err)
	}
}

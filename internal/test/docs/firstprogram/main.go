// Command firstprogram is the program from docs/tutorial.md.
package main

import (
	"context"
	"fmt"
	"log"
	"os"
	"os/signal"
	"syscall"

	"github.com/jackc/pgx/v5/pgxpool"

	"github.com/notifyq/notifyq"
	"github.com/notifyq/notifyq/migrate"
)

func main() {
	ctx, stop := signal.NotifyContext(context.Background(), os.Interrupt, syscall.SIGTERM)
	defer stop()
	if err := run(ctx); err != nil {
		log.Fatal(err)
	}
}

func run(ctx context.Context) error {
	pool, err := pgxpool.New(ctx, os.Getenv("DATABASE_URL"))
	if err != nil {
		return err
	}
	defer pool.Close()

	if _, err := migrate.Up(ctx, pool, migrate.Options{}); err != nil {
		return err
	}

	client, err := notifyq.NewClient(pool, notifyq.ClientConfig{})
	if err != nil {
		return err
	}

	worker, err := notifyq.NewWorker(pool, notifyq.WorkerConfig{
		Client: client,
		Providers: map[notifyq.Channel]notifyq.ProviderConfig{
			notifyq.ChannelEmail: {Provider: notifyq.ProviderFunc(printMail)},
		},
	})
	if err != nil {
		return err
	}

	_, err = client.Schedule(ctx, notifyq.Notification{
		IdempotencyKey: "welcome-ann",
		Recipient:      "ann@example.com",
		Channel:        notifyq.ChannelEmail,
		Payload:        []byte(`{"subject":"Welcome","text":"Hello"}`),
	})
	if err != nil {
		return err
	}

	return worker.Run(ctx) // until Ctrl-C
}

func printMail(_ context.Context, d notifyq.Delivery) (notifyq.Receipt, error) {
	fmt.Printf("to %s: %s\n", d.Recipient, d.Payload)
	return notifyq.Receipt{}, nil
}

// Command outage uses Client.Explain to troubleshoot an undelivered SMS: first the channel is paused, then no worker is
// running, and then the circuit is open. It uses DATABASE_URL if set, and otherwise starts a temporary PostgreSQL
// server.
//
//	go run ./examples/outage
package main

import (
	"context"
	"errors"
	"fmt"
	"log"
	"log/slog"
	"os"
	"os/signal"
	"sync/atomic"
	"syscall"
	"time"

	"github.com/google/uuid"
	"github.com/jackc/pgx/v5/pgxpool"

	"github.com/notifyq/notifyq"
	"github.com/notifyq/notifyq/internal/dev/devdb"
	"github.com/notifyq/notifyq/migrate"
)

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
	server, err := devdb.Start(ctx, devdb.Config{URL: os.Getenv("DATABASE_URL")})
	if err != nil {
		return err
	}
	defer func() { err = errors.Join(err, server.Stop()) }()

	pool, err := pgxpool.New(ctx, server.URL())
	if err != nil {
		return err
	}
	defer pool.Close()

	const schema = "notifyq_outage"
	if _, err := migrate.Up(ctx, pool, migrate.Options{Schema: schema}); err != nil {
		return err
	}
	defer func() {
		_, dropErr := pool.Exec(context.WithoutCancel(ctx), "drop schema "+schema+" cascade")
		err = errors.Join(err, dropErr)
	}()

	client, err := notifyq.NewClient(pool, notifyq.ClientConfig{Schema: schema, Logger: slog.New(slog.DiscardHandler)})
	if err != nil {
		return err
	}

	return play(ctx, pool, client)
}

// gateway is an SMS provider that fails until its password is fixed.
type gateway struct{ fixed atomic.Bool }

func (g *gateway) Deliver(context.Context, notifyq.Delivery) (notifyq.Receipt, error) {
	if !g.fixed.Load() {
		return notifyq.Receipt{}, notifyq.Misconfigured(errors.New("401 invalid password"))
	}
	return notifyq.Receipt{ProviderID: "sms-4711"}, nil
}

func play(ctx context.Context, pool *pgxpool.Pool, client *notifyq.Client) error {
	ann := notifyq.Operation{Actor: "ann", Reason: "provider migration"}
	if err := client.PauseChannel(ctx, notifyq.ChannelSMS, ann); err != nil {
		return err
	}

	job, err := client.Schedule(ctx, notifyq.Notification{
		IdempotencyKey: "code-1",
		Recipient:      "+15550100",
		Channel:        notifyq.ChannelSMS,
		Payload:        []byte(`{"text":"Your code is 4711"}`),
	})
	if err != nil {
		return err
	}

	fmt.Println("A customer reports that a login code did not arrive.")
	if err := await(ctx, client, job.ID, notifyq.CauseChannelPaused); err != nil {
		return err
	}

	bob := notifyq.Operation{Actor: "bob", Reason: "migration finished"}
	if err := client.ResumeChannel(ctx, notifyq.ChannelSMS, bob); err != nil {
		return err
	}

	fmt.Println("Bob resumes the channel.")
	if err := await(ctx, client, job.ID, notifyq.CauseNoWorker); err != nil {
		return err
	}

	return deliver(ctx, pool, client, job.ID)
}

// deliver starts a worker with a wrong password, and then corrects the password.
func deliver(ctx context.Context, pool *pgxpool.Pool, client *notifyq.Client, id uuid.UUID) (err error) {
	sms := &gateway{}
	worker, err := notifyq.NewWorker(pool, notifyq.WorkerConfig{
		Client:    client,
		Logger:    slog.New(slog.DiscardHandler),
		Providers: map[notifyq.Channel]notifyq.ProviderConfig{notifyq.ChannelSMS: {Provider: sms}},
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

	fmt.Println("Bob starts a worker.")
	if err := await(ctx, client, id, notifyq.CauseProviderLeftAlone); err != nil {
		return err
	}

	sms.fixed.Store(true)
	fmt.Println("Bob corrects the password.")
	return await(ctx, client, id, notifyq.CauseSent)
}

// await polls Explain until it reports the expected cause, and prints the explanation.
func await(ctx context.Context, client *notifyq.Client, id uuid.UUID, want notifyq.CauseCode) error {
	for {
		why, err := client.Explain(ctx, id)
		if err != nil {
			return err
		}

		if cause := why.Causes[0]; cause.Code == want {
			fmt.Printf("  %s: %s\n", why.Job.Status, cause.Text)
			if cause.By != "" {
				fmt.Printf("  By %s: %s.\n", cause.By, cause.Reason)
			}
			if why.Job.LastError != "" && want == notifyq.CauseProviderLeftAlone {
				fmt.Printf("  Provider error: %s\n", why.Job.LastError)
			}

			fmt.Printf("  %s\n\n", cause.Do)
			return nil
		}

		select {
		case <-ctx.Done():
			return ctx.Err()
		case <-time.After(50 * time.Millisecond):
		}
	}
}

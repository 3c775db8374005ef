// Command archive keeps what retention removes: a worker writes old jobs into a file, a line of JSON for each, and deletes them. It starts a
// PostgreSQL of its own, lets a month pass there, and ends by itself.
//
//	go run ./examples/archive
package main

import (
	"context"
	"errors"
	"fmt"
	"log"
	"log/slog"
	"os"
	"os/signal"
	"strings"
	"syscall"
	"time"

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
	server, err := devdb.Start(ctx, devdb.Config{}) // of its own, since it changes the time of jobs
	if err != nil {
		return err
	}
	defer func() { err = errors.Join(err, server.Stop()) }()
	pool, err := pgxpool.New(ctx, server.URL())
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
	for _, who := range []string{"ann", "bob", "cleo"} {
		_, err := client.Schedule(ctx, notifyq.Notification{
			IdempotencyKey: "welcome-" + who, Recipient: who + "@example.test", Channel: notifyq.ChannelEmail,
			Payload: []byte(`{"subject":"Welcome","text":"Hello ` + who + `"}`),
		})
		if err != nil {
			return err
		}
	}
	if err := work(ctx, pool, notifyq.WorkerConfig{}, `select count(*) = 3 from notifyq.notification_outcomes`); err != nil {
		return err
	}
	fmt.Println("Three mails were sent. A month passes.")
	if _, err := pool.Exec(ctx, monthSQL); err != nil {
		return err
	}

	// A new file with each start: a crash may leave half a line at the end of the last one.
	file, err := os.CreateTemp("", "notifyq-"+time.Now().UTC().Format("2006-01-02")+"-*.jsonl")
	if err != nil {
		return err
	}
	defer func() { err = errors.Join(err, file.Close()) }()
	cfg := notifyq.WorkerConfig{Retention: 30 * 24 * time.Hour, Archive: notifyq.JSONLines(file)}
	if err := work(ctx, pool, cfg, `select count(*) = 0 from notifyq.notifications`); err != nil {
		return err
	}
	text, err := os.ReadFile(file.Name())
	if err != nil {
		return err
	}
	fmt.Printf("The database has none of them any more, and %s has %d lines. The first:\n%s", file.Name(), strings.Count(string(text), "\n"),
		strings.SplitAfter(string(text), "\n")[0])
	return nil
}

// work runs a worker until the database says that something is so.
func work(ctx context.Context, pool *pgxpool.Pool, cfg notifyq.WorkerConfig, until string) error {
	cfg.Logger = slog.New(slog.DiscardHandler)
	cfg.Providers = map[notifyq.Channel]notifyq.ProviderConfig{notifyq.ChannelEmail: {Provider: notifyq.ProviderFunc(
		func(context.Context, notifyq.Delivery) (notifyq.Receipt, error) {
			return notifyq.Receipt{ProviderID: "demo"}, nil
		},
	)}}
	worker, err := notifyq.NewWorker(pool, cfg)
	if err != nil {
		return err
	}
	working, stop := context.WithCancel(ctx)
	defer stop()
	ended := make(chan error, 1)
	go func() { ended <- worker.Run(working) }()
	for done := false; !done; {
		if err := pool.QueryRow(ctx, until).Scan(&done); err != nil {
			return err
		}
		select {
		case err := <-ended:
			return errors.Join(errors.New("the worker ended too early"), err)
		case <-time.After(50 * time.Millisecond):
		}
	}
	stop()
	return <-ended
}

// monthSQL makes all jobs 31 days older, with their ids, which are made of the time. Never do this to jobs of yours.
const monthSQL = `
with older as (
    select id, (lpad(to_hex(('x' || left(replace(id::text, '-', ''), 12))::bit(48)::bigint - 31 * 86400000::bigint), 12, '0')
                || substr(replace(id::text, '-', ''), 13))::uuid as old
      from notifyq.notifications
), asked as (
    update notifyq.notifications n set id = old, created_at = created_at - interval '31 days', scheduled_at = scheduled_at - interval '31 days'
      from older where n.id = older.id
)
update notifyq.notification_outcomes o
   set id = old, finished_at = finished_at - interval '31 days', first_attempt_at = first_attempt_at - interval '31 days'
  from older where o.id = older.id`

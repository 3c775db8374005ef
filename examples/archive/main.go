// Command archive runs a maintenance-only worker that writes old jobs to a JSON Lines file before retention deletes
// them. It starts a temporary PostgreSQL server and backdates some jobs by a month.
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
	server, err := devdb.Start(ctx, devdb.Config{}) // always a temporary server, because the example backdates jobs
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
	if err := createOldJobs(ctx, pool); err != nil {
		return err
	}

	// Open a new file on each start, because a crash can leave a partial last line.
	today := time.Now().UTC().Format(time.DateOnly)
	file, err := os.CreateTemp("", "notifyq-"+today+"-*.jsonl")
	if err != nil {
		return err
	}
	defer func() { err = errors.Join(err, file.Close()) }()

	if err := archive(ctx, pool, file); err != nil {
		return err
	}

	text, err := os.ReadFile(file.Name())
	if err != nil {
		return err
	}

	count := strings.Count(string(text), "\n")
	first := strings.SplitAfter(string(text), "\n")[0]
	fmt.Printf("Retention deleted the jobs. The archive %s has %d lines, starting with:\n%s", file.Name(), count, first)
	return nil
}

// createOldJobs stores three jobs that finished a month ago.
func createOldJobs(ctx context.Context, pool *pgxpool.Pool) error {
	client, err := notifyq.NewClient(pool, notifyq.ClientConfig{Logger: slog.New(slog.DiscardHandler)})
	if err != nil {
		return err
	}

	for _, name := range []string{"ann", "bob", "cleo"} {
		scheduled, err := client.Schedule(ctx, notifyq.Notification{
			IdempotencyKey: "welcome-" + name,
			Recipient:      name + "@example.test",
			Channel:        notifyq.ChannelEmail,
			Payload:        []byte(`{"subject":"Welcome","text":"Hello ` + name + `"}`),
		})
		if err != nil {
			return err
		}

		// Retention applies only to finished jobs: sent, failed, dead-lettered or cancelled.
		if _, err := client.Cancel(ctx, scheduled.ID, notifyq.Operation{Reason: "campaign ended"}); err != nil {
			return err
		}
	}

	fmt.Println("Scheduled and cancelled three emails. Backdating them by 31 days.")
	_, err = pool.Exec(ctx, monthSQL)
	return err
}

// archive runs a worker without providers until all jobs are archived and deleted.
func archive(ctx context.Context, pool *pgxpool.Pool, file *os.File) error {
	worker, err := notifyq.NewWorker(pool, notifyq.WorkerConfig{
		MaintenanceOnly: true,
		Retention:       30 * 24 * time.Hour,
		Archive:         notifyq.JSONLines(file),
		Logger:          slog.New(slog.DiscardHandler),
	})
	if err != nil {
		return err
	}

	workerCtx, stop := context.WithCancel(ctx)
	defer stop()

	workerDone := make(chan error, 1)
	go func() { workerDone <- worker.Run(workerCtx) }()

	for done := false; !done; {
		if err := pool.QueryRow(ctx, `select count(*) = 0 from notifyq.notifications`).Scan(&done); err != nil {
			return err
		}

		select {
		case err := <-workerDone:
			return errors.Join(errors.New("the worker stopped unexpectedly"), err)
		case <-time.After(50 * time.Millisecond):
		}
	}

	stop()
	return <-workerDone
}

// monthSQL backdates all jobs and their time-based IDs by 31 days. Never run it on real data.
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

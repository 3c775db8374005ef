package docs_test

import (
	"context"
	"os"
	"time"

	"github.com/jackc/pgx/v5"

	"github.com/notifyq/notifyq"
)

// What docs/library.md shows of archives.

func archiveLines() {
	file, err := os.Create("jobs-" + time.Now().UTC().Format("20060102T150405") + ".jsonl") // a new one with each start
	check(err)
	worker, err := notifyq.NewWorker(pool, notifyq.WorkerConfig{
		Providers: providers,
		Retention: 90 * 24 * time.Hour,
		Archive:   notifyq.JSONLines(file),
	})
	use(worker, err)
}

func archiveRows() {
	archive := func(ctx context.Context, tx pgx.Tx, jobs []notifyq.ArchivedJob) error {
		rows := make([][]any, len(jobs))
		for i, j := range jobs {
			rows[i] = []any{j.Job.ID, j.Job.Recipient, j} // uuid, text, jsonb
		}
		_, err := tx.CopyFrom(ctx, pgx.Identifier{"old_jobs"}, []string{"id", "recipient", "job"}, pgx.CopyFromRows(rows))
		return err
	}
	use(notifyq.WorkerConfig{Archive: archive})
}

func archiveBeside(file *os.File, refuse func(context.Context, notifyq.Delivery) (notifyq.Receipt, error)) {
	archiver, err := notifyq.NewWorker(pool, notifyq.WorkerConfig{
		Schema:    "notifyq", // DATABASE_SCHEMA
		Providers: map[notifyq.Channel]notifyq.ProviderConfig{"archive": {Provider: notifyq.ProviderFunc(refuse)}},
		Retention: 90 * 24 * time.Hour,
		Archive:   notifyq.JSONLines(file),

		RecordEvents: true, // if notifyq-worker has a WEBHOOK_URL: this one may find that a job has expired
	})
	check(err)
	err = archiver.Run(ctx)
	check(err)
}

var _ = []any{archiveLines, archiveRows, archiveBeside}

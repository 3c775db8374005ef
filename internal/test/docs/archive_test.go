package docs_test

import (
	"context"
	"os"
	"time"

	"github.com/jackc/pgx/v5"

	"github.com/notifyq/notifyq"
)

// Snippets from docs/guides/retention.md.

func archiveLines() {
	file, err := os.Create("jobs-" + time.Now().UTC().Format("20060102T150405") + ".jsonl") // one file per process start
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

func archiveOnly(file *os.File) {
	archiver, err := notifyq.NewWorker(pool, notifyq.WorkerConfig{
		MaintenanceOnly: true,
		Retention:       90 * 24 * time.Hour,
		Archive:         notifyq.JSONLines(file),
		RecordEvents:    true, // if the other workers publish events: this one also expires jobs
	})
	check(err)
	err = archiver.Run(ctx)
	check(err)
}

var _ = []any{archiveLines, archiveRows, archiveOnly}

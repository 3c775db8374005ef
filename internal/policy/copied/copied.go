// Package copied is the pre-send check that keeps a copy of a database from sending what it has brought along.
//
// Suppose that staging starts on a dump of production:
//
//  1. Production's first worker has stored the OIDs of its database and of its table notifications in database_origins.
//  2. The restore gives both new OIDs, so staging's first worker finds a foreign row. It replaces the row with its own, and stores
//     the time. Two new servers can assign the same OIDs. The row in database_marks then has another xmin than it names.
//  3. Older jobs, notice requests and deliveries to tenants' endpoints get an infinite due time when they are claimed. Newer ones
//     are sent, and so are outbox events.
//  4. An operator's decision updates the row, and a sweep then wakes or cancels the older work. The first batch runs in the
//     operator's transaction, and workers run the rest. A release ends with the row of an original. A cancellation stays in force.
//
// Every claim reads the row and the OIDs in its own transaction, because a database can be replaced under a running worker. The
// store holds requests and deliveries back as part of their claims; see internal/store/copies.go.
//
// A worker with a list of allowed recipients records nothing. It obeys a row that another process has recorded, or it would turn
// copied items and requests into new jobs.
//
// notifyq-api also records a copy, before its first authenticated POST. Workers write nothing until a restore has created each
// table's key; see internal/store/restore_watch.go.
//
// A snapshot or a branch has the same OIDs and xmin, and looks like a failover. The system identifier would not help, because
// servers from one image share it, and pg_upgrade changes it.
package copied

import (
	"context"
	"log/slog"
	"sync/atomic"
	"time"

	"github.com/jackc/pgx/v5/pgxpool"

	"github.com/notifyq/notifyq/internal/policy/presend"
	"github.com/notifyq/notifyq/internal/store"
	"github.com/notifyq/notifyq/notifyqtype"
)

// recheckAfter is a job's delay if the decision is made before the verdict is recorded. Otherwise the job waits for the decision.
const recheckAfter = time.Second

// Check implements presend.Check.
type Check struct {
	Store  *store.Store
	Pool   *pgxpool.Pool
	Logger *slog.Logger

	logged atomic.Int64 // the time of the last copy that was logged, in Unix microseconds
}

// Applies implements presend.Check.
func (*Check) Applies(job *store.Claimed) bool { return job.MayBeCopied() }

// Decide implements presend.Check.
func (c *Check) Decide(ctx context.Context, _ time.Time, jobs []*presend.Job) error {
	origin, err := c.Record(ctx)
	if err != nil {
		return err
	}

	for _, j := range jobs {
		j.FirstOwnJob = origin.FirstOwnJob()
		switch {
		case !j.MayBeCopied():
		case origin.Decision == store.CancelCopy:
			j.Verdict = presend.Verdict{Action: presend.Cancel, Reason: notifyqtype.ReasonCopied}
		default:
			j.Verdict = presend.Verdict{Action: presend.Wait, Reason: store.WaitsForCopy, Delay: recheckAfter}
		}
	}

	return nil
}

// Record returns the database's origin, and records it if nobody has yet. It logs each copy with older work once.
func (c *Check) Record(ctx context.Context) (store.Origin, error) {
	origin, err := c.Store.RecordOrigin(ctx, c.Pool)
	if err != nil {
		return store.Origin{}, err
	}

	copiedAt := origin.CopiedAt.UnixMicro()
	if c.logged.Load() == copiedAt {
		return origin, nil
	}

	hasWork, err := c.Store.CopyHasWork(ctx, c.Pool, origin)
	if err != nil {
		return store.Origin{}, err
	}
	if hasWork && c.logged.Swap(copiedAt) != copiedAt {
		c.Logger.ErrorContext(ctx, "worker.database_copied",
			"since", origin.CopiedAt.UTC(),
			"advice", "older jobs wait for notifyq copy release or notifyq copy cancel; in Go, call Client.ReleaseCopy or Client.CancelCopy")
	}
	return origin, nil
}

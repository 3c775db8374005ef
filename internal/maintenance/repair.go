package maintenance

import (
	"context"
	"log/slog"
	"time"

	"github.com/google/uuid"
	"github.com/jackc/pgx/v5/pgxpool"

	"github.com/notifyq/notifyq/internal/store"
)

const (
	// maxRepairInterval lets blocked jobs start within a minute, whatever the interval of the other tasks.
	maxRepairInterval = 30 * time.Second

	// idlePartitions is how many partitions a step examines while no job is due.
	idlePartitions = 100

	// sampleRows is how many rows a step reads of a table in which no index finds the dangling ones.
	sampleRows = 4000
)

// repair deletes the rows that a manual DELETE has left behind, if they block other jobs. See internal/store/repair.go.
type repair struct {
	Queue
	afterPartition string
	afterBooking   uuid.UUID
	nextScan       time.Time // see scan
}

func (q Queue) repairTask() Task {
	r := &repair{Queue: q}
	return Task{Name: "repair", Every: min(q.Every, maxRepairInterval), Step: r.step}
}

func (r *repair) step(ctx context.Context) time.Duration {
	search := r.searchPartitions(ctx)

	mayScan := time.Now().After(r.nextScan)
	if mayScan && search.BacklogLimits && !search.Blocked {
		search.Blocked = r.searchBacklogs(ctx)
	}

	if r.RateLimits {
		deleted := r.clean(ctx, r.Store.DeleteDanglingBookings, &r.afterBooking, search.Blocked)
		LogDangling(r.Logger, "rate_limit_reservations", deleted)
	}
	if search.Blocked {
		deleted := r.clean(ctx, r.Store.DeleteDangling, new(uuid.UUID), true)
		LogDangling(r.Logger, "notification_queue", deleted)
	}

	if mayScan && search.PolicyWaits {
		r.endLostWaitlists(ctx)
	}
	return Idle
}

// scan is runBatches for a statement whose cost grows with the queue. One that takes over a second postpones the next scans.
func (r *repair) scan(ctx context.Context, statement func(ctx context.Context, limit int) (int, error)) {
	r.runBatches(ctx, "worker.repair_failed", func(ctx context.Context, limit int) (int, error) {
		began := time.Now()
		rows, err := statement(ctx, limit)
		if took := time.Since(began); took > time.Second {
			r.nextScan = time.Now().Add(min(10*took, 10*time.Minute))
		}
		return rows, err
	})
}

func (r *repair) searchBacklogs(ctx context.Context) (found bool) {
	r.scan(ctx, func(ctx context.Context, _ int) (_ int, err error) {
		found, err = r.Store.FindDanglingInBacklogs(ctx, r.Pool)
		return 0, err
	})
	return found
}

func (r *repair) endLostWaitlists(ctx context.Context) {
	var total int
	r.scan(ctx, func(ctx context.Context, limit int) (int, error) {
		jobs, err := r.Store.EndLostWaitlists(ctx, r.Pool, limit)
		if err != nil {
			return 0, err
		}

		total += jobs
		r.Changed(Changes{Resumed: jobs})
		return jobs, nil
	})

	if total > 0 {
		r.Logger.Warn("worker.waitlist_lost", "jobs", total, "reason", "rows of category_usage were deleted outside notifyq")
	}
}

// searchPartitions examines the next few partitions. If there are more and a job is due, it examines all of them.
func (r *repair) searchPartitions(ctx context.Context) store.DanglingSearch {
	var search store.DanglingSearch
	var due bool
	r.runBatches(ctx, "worker.repair_failed", func(ctx context.Context, _ int) (_ int, err error) {
		search, err = r.Store.FindDangling(ctx, r.Pool, r.afterPartition, idlePartitions)
		if err != nil {
			return 0, err
		}

		sawAll := r.afterPartition == "" && search.Next == ""
		r.afterPartition = search.Next
		if search.Blocked || sawAll {
			return 0, nil
		}

		due, err = r.Store.HasDueJobs(ctx, r.Pool, r.Channels)
		return 0, err
	})
	if !due {
		return search
	}

	var after string
	r.runBatches(ctx, "worker.repair_failed", func(ctx context.Context, limit int) (int, error) {
		batch, err := r.Store.FindDangling(ctx, r.Pool, after, limit)
		if err != nil {
			return 0, err
		}

		search.Blocked = batch.Blocked
		after = batch.Next
		if search.Blocked || after == "" {
			return 0, nil
		}
		return limit, nil
	})
	return search
}

type deleteFunc func(ctx context.Context, pool *pgxpool.Pool, after uuid.UUID, limit int) (store.Pruned, error)

// clean deletes the dangling rows among the next sampleRows after cursor. It reads the whole table if there are any, or if the
// table is known to be damaged.
func (r *repair) clean(ctx context.Context, remove deleteFunc, cursor *uuid.UUID, damaged bool) (deleted int) {
	const maxLockTimeouts = 25 // other workers may be deleting the same rows

	if damaged {
		*cursor = uuid.Nil
	}

	lockTimeouts := 0
	r.runBatches(ctx, "worker.repair_failed", func(ctx context.Context, more int) (int, error) {
		batch, err := remove(ctx, r.Pool, *cursor, sampleRows)
		if store.IsBusy(err) && lockTimeouts < maxLockTimeouts {
			lockTimeouts++
			return more, nil
		}
		if err != nil {
			return 0, err
		}

		deleted += batch.Deleted
		r.Changed(Changes{Dangling: batch.Deleted})

		if deleted > 0 && !damaged {
			damaged = true
			*cursor = uuid.Nil
			return more, nil
		}
		if batch.Read < sampleRows {
			*cursor = uuid.Nil
			return 0, nil
		}

		*cursor = batch.Last
		if !damaged {
			return 0, nil
		}
		return more, nil
	})
	return deleted
}

// LogDangling warns that dangling rows were deleted, if there were any.
func LogDangling(log *slog.Logger, table string, rows int) {
	if rows > 0 {
		log.Warn("worker.dangling_rows_deleted", "table", table, "rows", rows, "reason", "their notifications were deleted outside notifyq")
	}
}

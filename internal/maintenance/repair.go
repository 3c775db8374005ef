package maintenance

import (
	"context"
	"errors"
	"log/slog"
	"time"

	"github.com/google/uuid"
	"github.com/jackc/pgx/v5/pgxpool"

	"github.com/notifyq/notifyq/internal/store"
)

// maxRepairInterval lets blocked jobs start within a minute, whatever the interval of the other tasks.
const maxRepairInterval = 30 * time.Second

// repairTasks delete the rows that a manual DELETE has left behind, if they block other jobs. See internal/store/repair.go.
func (q Queue) repairTasks() []Task {
	every := min(q.Every, maxRepairInterval)
	tasks := []Task{
		{Name: "repair claims", Every: every, Step: q.unblockClaims},
		{Name: "repair backlogs", Every: every, Step: q.repairIfFound(q.Store.SearchBacklogs, q.repairQueue)},
		{Name: "repair waitlists", Every: every, Step: q.repairIfFound(q.Store.SearchWaitlists, q.repairWaitlists)},
	}
	if q.RateLimits {
		tasks = append(tasks, Task{Name: "repair bookings", Every: every, Step: q.repairIfFound(q.Store.SearchBookings, q.repairBookings)})
	}
	return tasks
}

// unblockClaims waits until a claim meets a dangling row. The task's interval then paces the repairs, because a row that cannot be
// deleted meets every claim.
func (q Queue) unblockClaims(ctx context.Context) time.Duration {
	select {
	case <-ctx.Done():
		return Idle
	case <-q.MetDangling:
	}

	q.repairQueue(ctx)

	select {
	case <-q.MetDangling: // claims have met the same rows meanwhile
	default:
	}
	return Idle
}

type searchFunc func(ctx context.Context, pool *pgxpool.Pool, cursor *store.RepairCursor) (found bool, err error)

// repairIfFound returns a step that continues a search, and runs the repair if the search finds anything.
func (q Queue) repairIfFound(search searchFunc, repair func(context.Context)) func(context.Context) time.Duration {
	var cursor store.RepairCursor
	return func(ctx context.Context) time.Duration {
		var found bool
		q.runBatches(ctx, "worker.repair_failed", func(ctx context.Context, _ int) (_ int, err error) {
			found, err = search(ctx, q.Pool, &cursor)
			return 0, err
		})

		if found {
			repair(ctx)
		}
		return Idle
	}
}

func (q Queue) repairQueue(ctx context.Context) {
	q.deleteDangling(ctx, "notification_queue", q.Store.DeleteDangling)
}

func (q Queue) repairBookings(ctx context.Context) {
	q.deleteDangling(ctx, "rate_limit_reservations", q.Store.DeleteDanglingBookings)
}

func (q Queue) repairWaitlists(ctx context.Context) {
	var total int
	q.runBatches(ctx, "worker.repair_failed", func(ctx context.Context, limit int) (int, error) {
		jobs, err := q.Store.EndLostWaitlists(ctx, q.Pool, limit)
		if errors.Is(err, store.ErrRowsMayBeHidden) {
			q.warnOfHiddenRows("category_usage")
			return 0, nil
		}
		if err != nil {
			return 0, err
		}

		total += jobs
		q.Changed(Changes{Resumed: jobs})
		return jobs, nil
	})

	if total > 0 {
		q.Logger.Warn("worker.waitlist_lost", "jobs", total, "reason", "rows of category_usage were deleted outside notifyq")
	}
}

type deleteFunc func(ctx context.Context, pool *pgxpool.Pool, after uuid.UUID, limit int) (store.Pruned, error)

// deleteDangling reads a whole table in batches.
func (q Queue) deleteDangling(ctx context.Context, table string, remove deleteFunc) {
	const (
		batchRows       = 4000
		maxLockTimeouts = 25 // other workers may be deleting the same rows
	)

	var after uuid.UUID
	var deleted, lockTimeouts int
	q.runBatches(ctx, "worker.repair_failed", func(ctx context.Context, more int) (int, error) {
		batch, err := remove(ctx, q.Pool, after, batchRows)
		switch {
		case errors.Is(err, store.ErrRowsMayBeHidden):
			q.warnOfHiddenRows(table)
			return 0, nil
		case store.IsBusy(err) && lockTimeouts < maxLockTimeouts:
			lockTimeouts++
			return more, nil
		case err != nil:
			return 0, err
		}

		deleted += batch.Deleted
		q.Changed(Changes{Dangling: batch.Deleted})
		if batch.Read < batchRows {
			return 0, nil
		}

		after = batch.Last
		return more, nil
	})

	LogDangling(q.Logger, table, deleted)
}

func (q Queue) warnOfHiddenRows(table string) {
	const reason = "jobs wait for rows that were deleted, or that row-level security hides; this worker cannot tell, and repairs nothing"
	q.Logger.Warn("worker.rows_hidden", "table", table, "reason", reason)
}

// LogDangling warns that dangling rows were deleted, if there were any.
func LogDangling(log *slog.Logger, table string, rows int) {
	if rows > 0 {
		log.Warn("worker.dangling_rows_deleted", "table", table, "rows", rows, "reason", "their notifications were deleted outside notifyq")
	}
}

package maintenance

import (
	"context"
	"time"

	"github.com/google/uuid"

	"github.com/notifyq/notifyq/internal/store"
)

const (
	// maxRepairInterval lets blocked jobs start within a minute, whatever the interval of the other tasks.
	maxRepairInterval = 30 * time.Second

	// idlePartitions is how many partitions a step examines while no job is due.
	idlePartitions = 100
)

// repair deletes the rows that a manual DELETE has left behind, if they block other jobs. See internal/store/repair.go.
type repair struct {
	Queue
	afterPartition string
	afterBooking   uuid.UUID
}

func (q Queue) repairTask() Task {
	r := &repair{Queue: q}
	return Task{Name: "repair", Every: min(q.Every, maxRepairInterval), Step: r.step}
}

func (r *repair) step(ctx context.Context) time.Duration {
	if r.isBlocked(ctx) {
		r.deleteQueueRows(ctx)
	}
	if r.RateLimits {
		r.deleteBookings(ctx)
	}
	return Idle
}

// isBlocked examines the next few partitions. If there are more and a job is due, it examines all of them.
func (r *repair) isBlocked(ctx context.Context) bool {
	var blocked, due bool
	r.runBatches(ctx, "worker.repair_failed", func(ctx context.Context, _ int) (_ int, err error) {
		from := r.afterPartition
		blocked, r.afterPartition, err = r.Store.FindDangling(ctx, r.Pool, from, idlePartitions)
		if err != nil {
			return 0, err
		}

		sawAll := from == "" && r.afterPartition == ""
		if blocked || sawAll {
			return 0, nil
		}

		due, err = r.Store.HasDueJobs(ctx, r.Pool, r.Channels)
		return 0, err
	})
	if !due {
		return blocked
	}

	var after string
	r.runBatches(ctx, "worker.repair_failed", func(ctx context.Context, limit int) (_ int, err error) {
		blocked, after, err = r.Store.FindDangling(ctx, r.Pool, after, limit)
		if err != nil {
			return 0, err
		}

		if blocked || after == "" {
			return 0, nil
		}
		return limit, nil
	})
	return blocked
}

// deleteQueueRows reads the whole queue, because dangling rows can alternate with intact ones.
func (r *repair) deleteQueueRows(ctx context.Context) {
	const maxLockTimeouts = 25 // other workers may be deleting the same rows

	var after uuid.UUID
	var deleted, lockTimeouts int
	r.runBatches(ctx, "worker.repair_failed", func(ctx context.Context, limit int) (int, error) {
		batch, err := r.Store.DeleteDangling(ctx, r.Pool, after, limit)
		if store.IsBusy(err) && lockTimeouts < maxLockTimeouts {
			lockTimeouts++
			return limit, nil
		}
		if err != nil {
			return 0, err
		}

		after = batch.Last
		deleted += batch.Deleted
		r.Changed(Changes{Dangling: batch.Deleted})
		return batch.Read, nil
	})

	r.logDeleted(deleted, "notification_queue", "notifications")
}

// deleteBookings reads the next batch of reservations, because no index has the bookings. It continues while it finds any.
func (r *repair) deleteBookings(ctx context.Context) {
	deleted := 0
	r.runBatches(ctx, "worker.repair_failed", func(ctx context.Context, limit int) (int, error) {
		batch, err := r.Store.DeleteDanglingBookings(ctx, r.Pool, r.afterBooking, maxBatch)
		if err != nil {
			return 0, err
		}

		deleted += batch.Deleted
		r.afterBooking = batch.Last
		if batch.Read < maxBatch {
			r.afterBooking = uuid.Nil
		}

		if batch.Deleted == 0 {
			return 0, nil
		}
		return limit, nil
	})

	r.logDeleted(deleted, "rate_limit_reservations", "notification_queue")
}

func (r *repair) logDeleted(rows int, table, missingFrom string) {
	if rows > 0 {
		r.Logger.Warn("worker.dangling_rows_deleted", "table", table, "rows", rows, "missingFrom", missingFrom)
	}
}

package maintenance

import (
	"context"
	"log/slog"
	"time"

	"github.com/google/uuid"
	"github.com/jackc/pgx/v5/pgxpool"

	"github.com/notifyq/notifyq/internal/base/timing"
	"github.com/notifyq/notifyq/internal/store"
)

// A task's first statement changes up to firstBatch rows, and each further one twice as many, up to maxBatch. While an old
// snapshot keeps the index entries of the changed rows, every statement reads them again, so large work needs few statements.
const (
	firstBatch = 500
	maxBatch   = 8000
)

// Call runs one database call under the caller's timeout and connection budget.
type Call func(ctx context.Context, call func(ctx context.Context) error) error

// Database is what all tasks work on.
type Database struct {
	Store  *store.Store
	Pool   *pgxpool.Pool
	Logger *slog.Logger
	Call   Call
}

// Queue configures the tasks that keep jobs moving.
type Queue struct {
	Database
	Every  time.Duration
	Events bool // write an outbox event for each job that a task ends

	RateLimits bool // the worker has limits for recipients

	// OutageDelay returns how long the tasks must wait. After a database outage, workers first write the outcomes that
	// they still hold; recovering those claims would deliver the jobs again.
	OutageDelay func() time.Duration

	// Changed reports what a step did to jobs.
	Changed func(Changes)

	// RefusedForms finds the suppressions that a redrive removes.
	RefusedForms store.AddressesOf

	// NewRedrive signals that an operator has started a redrive.
	NewRedrive <-chan struct{}

	// NewSweep signals that a large group was cancelled or resumed, or that a purge has started.
	NewSweep <-chan struct{}

	// UsageRead signals that quota checks are reading the usage log.
	UsageRead <-chan struct{}

	// MetDangling signals that a claim has met a queue row without a notification.
	MetDangling <-chan struct{}

	keepsRequestEvents bool // even if no worker writes them
}

// Changes counts the jobs that a step changed.
type Changes struct {
	Requeued     int
	DeadLettered int
	Expired      int
	Redriven     int
	Resumed      int
	Dangling     int // deleted rows that blocked other jobs

	Isolated int // part of Expired; see store.Expired

	OnAccounts int // likewise
}

// Tasks returns the queue's tasks.
func (q Queue) Tasks() []Task {
	rarely := 10 * q.Every // the interval of tasks that are not urgent

	tasks := []Task{
		{Name: "recovery", Every: q.Every, Step: q.recoverClaims},
		{Name: "expiry", Every: q.Every, Step: q.expiryStep()},
		{Name: "redrives", Every: q.Every, Step: q.advanceRedrives, Wake: q.NewRedrive},
		{Name: "sweeps", Every: q.Every, Step: q.advanceSweeps, Wake: q.NewSweep},
		{Name: "cancellations", Every: rarely, Step: q.prune("worker.group_failed", q.Store.CancelMarked)},
		{Name: "idle groups", Every: rarely, Step: q.prune("worker.forget_failed", q.Store.PruneGroups)},
		{Name: "claim marks", Every: q.Every, Step: q.prune("worker.unmark_failed", q.Store.PruneCursors)},
		{Name: "holds", Every: rarely, Step: q.prune("worker.forget_failed", q.Store.PruneHolds)},
		{Name: "usage log", Every: rarely, Step: q.compactUsage(), Wake: q.UsageRead},
		{
			Name:  "quota reservations",
			Every: time.Hour,
			Step:  q.prune("worker.forget_failed", q.Store.PruneQuotaReservations),
		},
		{Name: "rollups", Every: rarely, Step: q.prune("worker.forget_failed", q.Store.PruneOutcomes)},
		{
			Name:  "unmatched reports",
			Every: rarely,
			Step:  q.prune("worker.forget_failed", q.Store.PruneUnmatchedReports),
		},
		{Name: "report counts", Every: rarely, Step: q.prune("worker.forget_failed", q.Store.PruneReportCounts)},
		{Name: "bounce counts", Every: time.Hour, Step: q.prune("worker.forget_failed", q.Store.PruneBounceCounts)},
		{Name: "report rejections", Every: time.Hour, Step: q.prune("worker.forget_failed", q.Store.PruneRejections)},
		q.offlineWorkersTask(),
	}
	return append(tasks, q.repairTasks()...)
}

// TasksWithoutJobs returns the tasks of a worker that must leave jobs and their events to other workers.
func (q Queue) TasksWithoutJobs() []Task {
	q.keepsRequestEvents = true
	return []Task{PurgeTask(q.Database, q.Every, q.NewSweep), q.offlineWorkersTask()}
}

func (q Queue) offlineWorkersTask() Task {
	return Task{Name: "offline workers", Every: min(10*q.Every, store.HeartbeatInterval/2), Step: q.sweepWorkers()}
}

// recoverClaims ends expired claims.
func (q Queue) recoverClaims(ctx context.Context) time.Duration {
	var done Changes
	q.runBatches(ctx, "worker.recovery_failed", func(ctx context.Context, limit int) (int, error) {
		recovered, err := q.Store.Recover(ctx, q.Pool, limit, q.Events)
		if err != nil {
			return 0, err
		}

		done.Requeued += len(recovered.Requeued)
		done.DeadLettered += len(recovered.DeadLettered)

		for _, d := range recovered.DeadLettered {
			q.Logger.Warn("job.dead_letter", "jobId", d.ID, "attempt", d.Attempt, "reason", d.Reason)
		}

		return len(recovered.Requeued) + len(recovered.DeadLettered) + recovered.Cancelled, nil
	})

	if done != (Changes{}) {
		q.Changed(done)
		q.Logger.Warn("jobs.recovered", "requeued", done.Requeued, "deadLettered", done.DeadLettered)
	}
	return Idle
}

// expiryStep returns the step that fails expired jobs. It also scans the queue for jobs that are past their policy's
// expiry, which no index has. Each step continues the scan for a hundredth of the interval. If it finds any, the next step
// follows soon and ends them.
func (q Queue) expiryStep() func(context.Context) time.Duration {
	scanFor := q.Every / 100
	var after uuid.UUID

	return func(ctx context.Context) time.Duration {
		if byPolicy := q.expireJobs(ctx); !byPolicy {
			return Idle
		}

		wait := Idle
		began := time.Now()
		q.runBatches(ctx, "worker.expiry_failed", func(ctx context.Context, limit int) (int, error) {
			stale, next, err := q.Store.FindStale(ctx, q.Pool, after, 4*firstBatch)
			after = next
			if err != nil {
				return 0, err
			}

			if stale != nil {
				if err := q.Store.MarkExpired(ctx, q.Pool, stale); err != nil {
					return 0, err
				}
				wait = scanFor
			}

			if next == uuid.Nil || time.Since(began) > scanFor {
				return 0, nil
			}
			return limit, nil // a full batch makes runBatches continue
		})

		return wait
	}
}

// expireJobs fails pending jobs that are past their stored expiry, and reports whether any policy has an expiry.
func (q Queue) expireJobs(ctx context.Context) (byPolicy bool) {
	q.runBatches(ctx, "worker.expiry_failed", func(ctx context.Context, limit int) (int, error) {
		expired, inUse, err := q.Store.Expire(ctx, q.Pool, limit, q.Events)
		byPolicy = inUse
		q.Changed(Changes{Expired: len(expired.IDs), Isolated: expired.Isolated, OnAccounts: expired.OnAccounts})

		for _, id := range expired.IDs {
			q.Logger.Warn("job.fail", "jobId", id, "reason", "expired")
		}

		return len(expired.IDs), err
	})
	return byPolicy
}

// sweepWorkers marks workers that stopped without deregistering as offline. It also notices if none publishes request events.
func (q Queue) sweepWorkers() func(context.Context) time.Duration {
	var last time.Time
	return func(ctx context.Context) time.Duration {
		var overdue bool
		q.runBatches(ctx, "worker.sweep_failed", func(ctx context.Context, _ int) (int, error) {
			began := time.Now()
			var previous time.Duration
			if !last.IsZero() {
				previous = began.Sub(last)
			}

			var err error
			overdue, err = q.Store.SweepFleet(ctx, q.Pool, previous)
			if err != nil {
				return 0, err
			}

			last = began
			return 0, nil
		})

		if overdue && !q.keepsRequestEvents {
			q.expireRequestEvents(ctx)
		}
		return Idle
	}
}

func (q Queue) compactUsage() func(context.Context) time.Duration {
	var progress store.UsageCompaction
	return q.prune("worker.forget_failed", func(ctx context.Context, pool *pgxpool.Pool, limit int) (int, error) {
		return q.Store.CompactUsage(ctx, pool, &progress, limit)
	})
}

// prune returns a step that repeats remove until nothing is left. failure is the log event for an error.
func (q Queue) prune(failure string, remove func(context.Context, *pgxpool.Pool, int) (int, error)) func(context.Context) time.Duration {
	return func(ctx context.Context) time.Duration {
		q.runBatches(ctx, failure, func(ctx context.Context, limit int) (int, error) { return remove(ctx, q.Pool, limit) })
		return Idle
	}
}

// runBatches runs a statement until it changes fewer rows than its limit or fails.
func (q Queue) runBatches(ctx context.Context, failure string, statement func(ctx context.Context, limit int) (rows int, err error)) {
	limit := firstBatch
	more := true
	for more && ctx.Err() == nil {
		timing.Sleep(ctx, q.OutageDelay())
		err := q.Call(ctx, func(callCtx context.Context) error {
			// A shutdown or an outage may have begun while the call waited for its turn.
			if ctx.Err() != nil || q.OutageDelay() > 0 {
				return nil
			}

			rows, err := statement(callCtx, limit)
			if err != nil {
				return err
			}

			more = rows == limit
			limit = min(2*limit, maxBatch)
			return nil
		})
		if err != nil {
			if ctx.Err() == nil { // a relay's shutdown cancels its calls
				q.Logger.Warn(failure, "error", store.Describe(err))
			}
			return
		}
	}
}

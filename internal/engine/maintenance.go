package engine

import (
	"context"
	"time"

	"github.com/google/uuid"
	"github.com/jackc/pgx/v5"
	"github.com/jackc/pgx/v5/pgxpool"

	"github.com/notifyq/notifyq/internal/base/timing"
	"github.com/notifyq/notifyq/internal/maintenance/retention"
	"github.com/notifyq/notifyq/internal/store"
)

// Bounds of one step of housekeeping, and of what one run may do before the next worker's turn.
const (
	housekeepingBatch = 500
	// A step has to get through however many dead entries a held snapshot keeps in its way. Its packets may have vanished, too: it ends
	// when another call has waited in vain.
	housekeepingTimeout = 2 * time.Minute
)

// housekeep recovers expired claims, ends jobs that have expired, and removes what tells of old claims and of workers that are gone; prune, beside it,
// removes what is past its retention. Every worker does it, on the database's clock, in small statements that pass over
// locked rows, so that nobody has to be the leader and workers that do it together share the work. It never is a queued
// job: the queue might be what is stuck.
func (e *Engine) housekeep(ctx context.Context) {
	wait := time.Duration(0)
	for turn := 0; ; turn++ {
		if timing.Sleep(ctx, wait); ctx.Err() != nil {
			return
		}
		wait = timing.Jitter(e.cfg.RecoveryInterval, e.cfg.Random())
		e.letRecord(ctx)
		e.recover(ctx)
		e.expire(ctx)
		e.pruneMarks(ctx)
		if turn%10 == 0 {
			e.sweepWorkers(ctx)
			e.pruneOutcomes(ctx)
		}
	}
}

// keptFor is for how long outcomes may still be kept after the database was away: the longest backoff, and a second to write them.
const keptFor = 6 * time.Second

func (e *Engine) databaseFailed() {
	now := time.Now()
	e.failedAt.Store(&now)
}

// letRecord waits, after an outage, for the outcomes that workers could not write. Their claims may have run out meanwhile, and recovery would
// have the jobs delivered again.
func (e *Engine) letRecord(ctx context.Context) {
	for at := e.failedAt.Load(); at != nil && ctx.Err() == nil; at = e.failedAt.Load() {
		left := keptFor - time.Since(*at)
		if left <= 0 {
			return
		}
		timing.Sleep(ctx, left)
	}
}

// recover ends expired claims.
func (e *Engine) recover(ctx context.Context) {
	var requeued, dead int
	e.repeat(ctx, "worker.recovery_failed", func(ctx context.Context) (bool, error) {
		r, err := e.cfg.Store.Recover(ctx, e.cfg.Pool, housekeepingBatch, e.cfg.Events)
		requeued, dead = requeued+len(r.Requeued), dead+len(r.DeadLettered)
		for _, d := range r.DeadLettered {
			e.log.Warn("job.dead_letter", "jobId", d.ID, "attempt", d.Attempt, "reason", d.Reason)
		}
		return len(r.Requeued)+len(r.DeadLettered) == housekeepingBatch, err
	})
	if requeued+dead > 0 {
		e.counts.recovered.Add(int64(requeued + dead))
		e.counts.deadLettered.Add(int64(dead))
		e.log.Warn("jobs.recovered", "requeued", requeued, "deadLettered", dead)
		e.board.wantMore()
	}
}

// expire ends waiting jobs that have expired.
func (e *Engine) expire(ctx context.Context) {
	e.repeat(ctx, "worker.expiry_failed", func(ctx context.Context) (bool, error) {
		over, err := e.cfg.Store.Expire(ctx, e.cfg.Pool, housekeepingBatch, e.cfg.Events)
		e.counts.failed.Add(int64(len(over)))
		for _, id := range over {
			e.log.Warn("job.fail", "jobId", id, "reason", "expired")
		}
		return len(over) == housekeepingBatch, err
	})
}

// pruneMarks removes what claims told each other.
func (e *Engine) pruneMarks(ctx context.Context) {
	e.repeat(ctx, "worker.unmark_failed", func(ctx context.Context) (bool, error) {
		deleted, err := e.cfg.Store.PruneMarks(ctx, e.cfg.Pool, housekeepingBatch)
		return deleted == housekeepingBatch, err
	})
}

// pruneOutcomes removes what became of deliveries long ago.
func (e *Engine) pruneOutcomes(ctx context.Context) {
	e.repeat(ctx, "worker.forget_failed", func(ctx context.Context) (bool, error) {
		deleted, err := e.cfg.Store.PruneOutcomes(ctx, e.cfg.Pool, housekeepingBatch)
		return deleted == housekeepingBatch, err
	})
}

// sweepWorkers notes which workers went without a word.
func (e *Engine) sweepWorkers(ctx context.Context) {
	e.repeat(ctx, "worker.sweep_failed", func(ctx context.Context) (bool, error) {
		return false, e.cfg.Store.SweepWorkers(ctx, e.cfg.Pool)
	})
}

// repeat runs steps while there is more to do. A failure ends this run; the next one comes anyway.
func (e *Engine) repeat(ctx context.Context, failure string, step func(ctx context.Context) (more bool, err error)) {
	for ctx.Err() == nil {
		var more bool
		err := e.chore(ctx, func(ctx context.Context) (err error) {
			more, err = step(ctx)
			return err
		})
		if err != nil {
			e.log.Warn(failure, "error", store.Describe(err))
			return
		}
		if !more {
			return
		}
	}
}

// prune removes old rows.
func (e *Engine) prune(ctx context.Context) {
	var tables []retention.Table
	if e.cfg.Limits != nil {
		tables = append(tables, retention.Of("reservations", e.cfg.Pool, 2*e.limitWindow(), e.cfg.Store.PruneReservations))
	}
	if e.cfg.Retention > 0 && e.cfg.Archive == nil {
		tables = append(tables, retention.Of("jobs", e.cfg.Pool, e.cfg.Retention, e.cfg.Store.PruneJobs))
	}
	if e.cfg.Retention > 0 {
		tables = append(tables, retention.Of("redrives", e.cfg.Pool, e.cfg.Retention, e.cfg.Store.PruneRedrives))
	}
	if e.cfg.EventRetention > 0 {
		tables = append(tables, retention.Events(e.cfg.Store, e.cfg.Pool, e.cfg.EventRetention)...)
	}
	if e.cfg.ParkedRetention > 0 {
		tables = append(tables, retention.Of("parked events", e.cfg.Pool, e.cfg.ParkedRetention, e.cfg.Store.PruneParked))
	}
	retention.Loop(ctx, retention.Config{Tables: tables, Call: e.chore, Logger: e.log, Random: e.cfg.Random})
}

// archive prunes jobs where they go to an archive first. That may take its time, so it has a connection of its own, and nothing waits for it.
func (e *Engine) archive(ctx context.Context) {
	if e.cfg.Archive == nil {
		return
	}
	step := func(ctx context.Context, pool *pgxpool.Pool, after uuid.UUID, keep time.Duration, limit int) (store.Pruned, error) {
		return e.cfg.Store.ArchiveJobs(ctx, pool, after, keep, limit, func(tx pgx.Tx, jobs []store.Archived) error {
			return e.cfg.Archive(ctx, tx, jobs)
		})
	}
	retention.Loop(ctx, retention.Config{
		Tables: []retention.Table{retention.Of("jobs", e.cfg.Pool, e.cfg.Retention, step)}, Logger: e.log, Random: e.cfg.Random,
		Call: func(ctx context.Context, call func(ctx context.Context) error) error {
			ctx, cancel := e.callWithin(ctx, housekeepingTimeout)
			defer cancel()
			return call(ctx)
		},
	})
}

// chore makes one call of housekeeping.
func (e *Engine) chore(ctx context.Context, call func(ctx context.Context) error) error {
	return e.BackgroundCall(context.WithoutCancel(ctx), func(ctx context.Context) error {
		ctx, cancel := e.callWithin(ctx, housekeepingTimeout)
		defer cancel()
		e.chores.Store(&cancel)
		defer e.chores.Store(nil)
		return call(ctx)
	})
}

// endChore ends the call of housekeeping that is being made.
func (e *Engine) endChore() {
	if cancel := e.chores.Load(); cancel != nil {
		(*cancel)()
	}
}

// limitWindow is the longest window of the limits.
func (e *Engine) limitWindow() time.Duration {
	var longest time.Duration
	for _, r := range e.cfg.Limits.Readings(uuid.Nil) {
		longest = max(longest, r.Window)
	}
	return longest
}

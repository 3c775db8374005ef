package maintenance

import (
	"context"
	"time"

	"github.com/google/uuid"

	"github.com/notifyq/notifyq/internal/store"
)

// redriveRetry is the wait after a failed step, or after finding a redrive locked by another worker.
const redriveRetry = time.Second

// advanceRedrives advances each running redrive by one batch.
func (q Queue) advanceRedrives(ctx context.Context) time.Duration {
	var running []store.RunningRedrive
	err := q.Call(ctx, func(ctx context.Context) (err error) {
		running, err = q.Store.RunningRedrives(ctx, q.Pool)
		return err
	})
	if err != nil {
		q.Logger.Warn("worker.redrive_failed", "error", store.Describe(err))
		return Idle
	}

	next := Idle
	for _, redrive := range running {
		if ctx.Err() != nil {
			break
		}

		wait := redrive.Wait
		if wait <= 0 {
			wait = q.stepRedrive(ctx, redrive.ID)
		}
		next = min(next, max(wait, time.Millisecond))
	}
	return next
}

// stepRedrive requeues one batch, and returns the wait before the next.
func (q Queue) stepRedrive(ctx context.Context, id uuid.UUID) time.Duration {
	began := time.Now()
	done, err := q.requeueBatch(ctx, id)
	if err != nil {
		q.Logger.Warn("worker.redrive_failed", "redriveId", id, "error", store.Describe(err))
		return redriveRetry
	}
	if !done.Taken {
		return redriveRetry
	}

	q.reportRedrive(id, &done)
	return time.Since(began) // leave the connection free half of the time
}

// requeueBatch tries smaller and smaller batches until one succeeds. If that isolates a bad row, it stops the redrive.
func (q Queue) requeueBatch(ctx context.Context, id uuid.UUID) (store.RedriveStep, error) {
	for limit := firstBatch; ; limit = max(1, limit/4) {
		var done store.RedriveStep
		err := q.Call(ctx, func(ctx context.Context) (err error) {
			done, err = q.Store.StepRedrive(ctx, q.Pool, id, limit, q.RefusedForms)
			return err
		})
		if err == nil {
			return done, nil
		}

		smallerMayWork := store.TookTooLong(err) || store.IsRowError(err)
		if smallerMayWork && limit > 1 && ctx.Err() == nil {
			continue
		}

		if store.IsRowError(err) && done.LastTried != uuid.Nil {
			return store.RedriveStep{}, q.failRedrive(ctx, id, done.LastTried, err)
		}
		return store.RedriveStep{}, err
	}
}

func (q Queue) reportRedrive(id uuid.UUID, done *store.RedriveStep) {
	q.Changed(Changes{Redriven: done.Redriven})
	if done.Ended {
		q.Logger.Info("redrive.done", "redriveId", id, "done", done.Redrive.Done+done.Redriven)
	}
}

// failRedrive stops a redrive at a job that the database refuses to requeue.
func (q Queue) failRedrive(ctx context.Context, id, job uuid.UUID, cause error) error {
	q.Logger.Warn("redrive.stopped", "redriveId", id, "jobId", job, "error", store.Describe(cause))
	return q.Call(ctx, func(ctx context.Context) error {
		return q.Store.FailRedrive(ctx, q.Pool, id, job, "job "+job.String()+": "+store.Describe(cause))
	})
}

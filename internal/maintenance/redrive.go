package maintenance

import (
	"context"
	"time"

	"github.com/google/uuid"

	"github.com/notifyq/notifyq/internal/store"
)

// redriveRetry is the wait after a failed step, or after finding a redrive locked by another worker.
const redriveRetry = time.Second

// redrive advances each running redrive by one batch.
func (q Queue) redrive(ctx context.Context) (wait time.Duration) {
	wait = Idle
	var running []store.RunningRedrive
	err := q.Call(ctx, func(ctx context.Context) (err error) {
		running, err = q.Store.RunningRedrives(ctx, q.Pool)
		return err
	})
	if err != nil {
		q.Logger.Warn("worker.redrive_failed", "error", store.Describe(err))
		return wait
	}

	for _, one := range running {
		if ctx.Err() != nil {
			return wait
		}

		if one.Wait <= 0 {
			one.Wait = q.stepRedrive(ctx, one.ID)
		}
		wait = min(wait, max(one.Wait, time.Millisecond))
	}
	return wait
}

// stepRedrive requeues one batch, shrinking it to isolate a bad row, and returns the wait before the next.
func (q Queue) stepRedrive(ctx context.Context, id uuid.UUID) (wait time.Duration) {
	began := time.Now()
	for limit := batch; ; limit = max(1, limit/4) {
		var done store.RedriveStep
		err := q.Call(ctx, func(ctx context.Context) (err error) {
			done, err = q.Store.StepRedrive(ctx, q.Pool, id, limit)
			return err
		})

		switch {
		case err == nil && !done.Taken:
			return redriveRetry
		case err == nil:
			q.reportRedrive(id, &done)
			return time.Since(began) // leave the connection free half of the time
		case limit > 1 && ctx.Err() == nil && (store.TookTooLong(err) || store.IsRowError(err)):
			continue
		case store.IsRowError(err) && done.LastTried != uuid.Nil:
			err = q.failRedrive(ctx, id, done.LastTried, err)
		}
		if err != nil {
			q.Logger.Warn("worker.redrive_failed", "redriveId", id, "error", store.Describe(err))
		}

		return redriveRetry
	}
}

func (q Queue) reportRedrive(id uuid.UUID, done *store.RedriveStep) {
	q.Changed(Changes{Redriven: done.Redriven})
	if done.Ended {
		q.Logger.Info("redrive.done", "redriveId", id, "done", done.Redrive.Done+done.Redriven)
	}
}

// failRedrive stops a redrive at a job that the database refuses to requeue.
func (q Queue) failRedrive(ctx context.Context, id, job uuid.UUID, why error) error {
	q.Logger.Warn("redrive.stopped", "redriveId", id, "jobId", job, "error", store.Describe(why))
	return q.Call(ctx, func(ctx context.Context) error {
		return q.Store.FailRedrive(ctx, q.Pool, id, job, "job "+job.String()+": "+store.Describe(why))
	})
}

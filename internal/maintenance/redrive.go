package engine

import (
	"context"
	"time"

	"github.com/google/uuid"

	"github.com/notifyq/notifyq/internal/base/errorkind"
	"github.com/notifyq/notifyq/internal/base/timing"
	"github.com/notifyq/notifyq/internal/store"
)

// redriver does the redrives that operators have started, together with those of all other workers: whoever locks one does its next step.
// While there is none it asks once a RecoveryInterval, and when it is told of a new one.
type redriver struct {
	e      *Engine
	signal chan struct{}
}

func newRedriver(e *Engine) *redriver { return &redriver{e: e, signal: make(chan struct{}, 1)} }

const (
	// redriveStep is how many jobs a step sends back at most.
	redriveStep = 500
	// othersTurn is for how long a redrive is left alone that another worker was busy with.
	othersTurn = time.Second
)

// WakeRedrives looks for redrives now.
func (e *Engine) WakeRedrives() {
	select {
	case e.redriver.signal <- struct{}{}:
	default:
	}
}

func (r *redriver) loop(ctx context.Context) {
	next := time.NewTimer(0)
	defer next.Stop()
	for {
		select {
		case <-ctx.Done():
			return
		case <-r.signal:
		case <-next.C:
		}
		next.Reset(r.round(ctx))
	}
}

// round does a step of each redrive that runs, and tells when the next ones are due.
func (r *redriver) round(ctx context.Context) (wait time.Duration) {
	wait = timing.Jitter(r.e.cfg.RecoveryInterval, r.e.cfg.Random())
	var running []store.RunningRedrive
	err := r.e.chore(ctx, func(ctx context.Context) (err error) {
		running, err = r.e.cfg.Store.RunningRedrives(ctx, r.e.cfg.Pool)
		return err
	})
	if err != nil {
		r.e.log.Warn("worker.redrive_failed", "error", store.Describe(err))
		return wait
	}
	for _, one := range running {
		if ctx.Err() != nil {
			return wait
		}
		if one.Wait <= 0 {
			one.Wait = r.step(ctx, one.ID)
		}
		wait = min(wait, max(one.Wait, time.Millisecond))
	}
	return wait
}

// step does the next step of a redrive, and tells when there may be another.
func (r *redriver) step(ctx context.Context, id uuid.UUID) (wait time.Duration) {
	began := time.Now()
	for limit := redriveStep; ; limit = max(1, limit/4) {
		var done store.RedriveStep
		err := r.e.chore(ctx, func(ctx context.Context) (err error) {
			done, err = r.e.cfg.Store.StepRedrive(ctx, r.e.cfg.Pool, id, errorkind.Of, limit)
			return err
		})
		switch {
		case err == nil && !done.Taken:
			return othersTurn
		case err == nil:
			r.tell(id, &done)
			return time.Since(began) // half of the time is for others
		case limit > 1 && ctx.Err() == nil && (store.TookTooLong(err) || store.IsRowError(err)):
			continue
		case store.IsRowError(err) && done.LastTried != uuid.Nil:
			err = r.fail(ctx, id, done.LastTried, err)
		}
		if err != nil {
			r.e.log.Warn("worker.redrive_failed", "redriveId", id, "error", store.Describe(err))
		}
		return othersTurn
	}
}

func (r *redriver) tell(id uuid.UUID, done *store.RedriveStep) {
	if done.Redriven > 0 {
		r.e.board.wantMore()
	}
	if done.Ended {
		r.e.log.Info("redrive.done", "redriveId", id, "done", done.Redrive.Done+done.Redriven)
	}
}

// fail stops a redrive at a job that the database refuses to send back.
func (r *redriver) fail(ctx context.Context, id, job uuid.UUID, why error) error {
	r.e.log.Warn("redrive.stopped", "redriveId", id, "jobId", job, "error", store.Describe(why))
	return r.e.chore(ctx, func(ctx context.Context) error {
		return r.e.cfg.Store.FailRedrive(ctx, r.e.cfg.Pool, id, job, "job "+job.String()+": "+store.Describe(why))
	})
}

package jobs

import (
	"context"
	"errors"
	"fmt"
	"strings"

	"github.com/google/uuid"

	"github.com/notifyq/notifyq/internal/action"
	"github.com/notifyq/notifyq/internal/base/warn"
	"github.com/notifyq/notifyq/internal/diagnose"
	"github.com/notifyq/notifyq/internal/store"
	"github.com/notifyq/notifyq/internal/wire/api"
	"github.com/notifyq/notifyq/notifyqtype"
)

// Cancel implements notifyq.Client.Cancel and its variants for transactions.
func Cancel(ctx context.Context, c *action.Client, tx action.Tx, id uuid.UUID, op notifyqtype.Operation) (notifyqtype.Job, error) {
	return action.Perform(ctx, c, tx, action.Action[notifyqtype.Job]{
		Name:      "cancel",
		Op:        op,
		Owner:     c.TenantName(),
		Run:       func(q store.Querier) (notifyqtype.Job, error) { return cancelJob(ctx, c, q, id, op) },
		OnCommit:  reportJob(ctx, c, "cancel", "job.cancelled", op),
		OnRefusal: LogRefusal(c, "job.cancelled_refused", op),
	})
}

func cancelJob(ctx context.Context, c *action.Client, q store.Querier, id uuid.UUID, op notifyqtype.Operation) (notifyqtype.Job, error) {
	// Retry if the job returns to pending between the two statements.
	const tries = 5
	for try := 1; ; try++ {
		done, err := c.Store.Cancel(ctx, q, id, c.Tenant, op)
		if err != nil {
			return notifyqtype.Job{}, err
		}

		job, err := getJob(ctx, c, q, id)
		if err != nil {
			return notifyqtype.Job{}, err
		}

		switch {
		case job.Status == notifyqtype.StatusCancelled && job.FallbackID != uuid.Nil:
			err = cancelFallback(ctx, c, q, &job)
		case done && job.User != "":
			// A user's job may share its fallback with the jobs of their other devices.
			err = c.Store.SettleFallbacksOf(ctx, q, id)
		}
		if err != nil {
			return job, err
		}

		switch {
		case done:
			return job, nil
		case job.Status == notifyqtype.StatusCancelled && job.DigestID == uuid.Nil && !c.Options.AsOf.IsZero():
			return job, store.ErrNoEffect
		case job.Status == notifyqtype.StatusCancelled && job.DigestID == uuid.Nil:
			// The earlier cancellation may not be replicated yet. A write makes this commit wait for it.
			return job, c.Store.DurabilityWrite(ctx, q)
		case job.Status != notifyqtype.StatusPending || try == tries:
			return job, notifyqtype.ErrNotCancellable
		}
	}
}

// cancelFallback extends a cancellation to the job's fallback, unless that is in flight or was sent. A claimed fallback that
// has not started is no obstacle, because it cannot start without its primary's lock.
func cancelFallback(ctx context.Context, c *action.Client, q store.Querier, primary *notifyqtype.Job) error {
	if err := c.Store.LockJob(ctx, q, primary.FallbackID); err != nil {
		return err
	}

	fallback, err := getJob(ctx, c, q, primary.FallbackID)
	if errors.Is(err, notifyqtype.ErrNotFound) {
		if primary.FallbackStarted { // it may have been sent
			return notifyqtype.ErrNotCancellable
		}
		return nil
	}
	if err != nil {
		return err
	}

	inFlight := fallback.Status == notifyqtype.StatusProcessing && fallback.FallbackStarted
	if inFlight || fallback.Status == notifyqtype.StatusSent {
		return notifyqtype.ErrNotCancellable
	}

	_, err = c.Store.Withdraw(ctx, q, []uuid.UUID{primary.ID}, notifyqtype.ReasonFallbackUnused) // that covers all of its fallbacks
	return err
}

// CancelByKey implements notifyq.Client.CancelByKey.
func CancelByKey(ctx context.Context, c *action.Client, key string, op notifyqtype.Operation) (job notifyqtype.Job, err error) {
	job, err = CancelByKeyInTx(ctx, c, action.OwnTx, key, op)
	if errors.Is(err, notifyqtype.ErrNotFound) {
		target := c.WarningTarget("", "")
		if c.Tenant == nil {
			target.NoTenant = "No tenant was given, so only jobs without a tenant were searched. Name the key's tenant."
		}
		if errors.Is(err, errNoticeKey) {
			target = diagnose.Target{Evident: "This key belongs to a notice. Use Retract of package users, or POST /notices/retract."}
		}
		c.Warn(ctx, "cancel", target)
	}

	return job, err
}

var errNoticeKey = fmt.Errorf("%w: the key belongs to a notice; use Retract of package users", notifyqtype.ErrNotFound)

// CancelByKeyInTx is CancelByKey in a transaction, without its warnings.
func CancelByKeyInTx(ctx context.Context, c *action.Client, tx action.Tx, key string, op notifyqtype.Operation) (notifyqtype.Job, error) {
	return action.Perform(ctx, c, tx, action.Action[notifyqtype.Job]{
		Name:          "cancel",
		Op:            op,
		Owner:         c.TenantName(),
		ValidationErr: action.CheckName("IdempotencyKey", key, notifyqtype.MaxIdempotencyKeyBytes),
		Run: func(q store.Querier) (notifyqtype.Job, error) {
			rows, err := c.Store.JobByKey(ctx, q, c.TenantName(), key)
			job, err := Single(c, rows, err)
			if errors.Is(err, notifyqtype.ErrNotFound) {
				return notifyqtype.Job{}, unknownKeyError(ctx, c, q, key)
			}
			if err != nil {
				return notifyqtype.Job{}, err
			}

			job, err = cancelClaimed(ctx, c, q, job.ID, op)
			if errors.Is(err, notifyqtype.ErrNotCancellable) && job.FallbackID != uuid.Nil && !mayHaveArrived(&job) {
				return cancelRemainingFallback(ctx, c, q, &job, op)
			}
			return job, err
		},
		OnCommit:  LogJob(c, "job.cancelled", op),
		OnRefusal: LogRefusal(c, "job.cancelled_refused", op),
	})
}

// unknownKeyError returns the error for an idempotency key that no job has.
func unknownKeyError(ctx context.Context, c *action.Client, q store.Querier, key string) error {
	isNotice, err := c.Store.IsNotice(ctx, q, c.TenantName(), key)
	if err != nil {
		return err
	}
	if isNotice {
		return errNoticeKey
	}
	return notifyqtype.ErrNotFound
}

// mayHaveArrived reports whether job was sent and no report says that it was not delivered.
func mayHaveArrived(job *notifyqtype.Job) bool {
	undelivered := job.DeliveryState == notifyqtype.DeliveryBounced || job.DeliveryState == notifyqtype.DeliveryDropped
	return job.Status == notifyqtype.StatusSent && !undelivered
}

// cancelClaimed is like cancelJob, but marks a job that is in flight.
func cancelClaimed(
	ctx context.Context, c *action.Client, q store.Querier, id uuid.UUID, op notifyqtype.Operation,
) (notifyqtype.Job, error) {
	if err := c.Store.RequestCancel(ctx, q, id, op); err != nil {
		return notifyqtype.Job{}, err
	}

	job, err := cancelJob(ctx, c, q, id, op)
	if errors.Is(err, notifyqtype.ErrNotCancellable) && job.Status == notifyqtype.StatusProcessing {
		return job, c.Store.SettleFallbacksOf(ctx, q, id)
	}
	return job, err
}

// cancelRemainingFallback cancels the fallback of a finished primary, and keeps the primary from a redrive.
func cancelRemainingFallback(
	ctx context.Context, c *action.Client, q store.Querier, primary *notifyqtype.Job, op notifyqtype.Operation,
) (notifyqtype.Job, error) {
	fallback, err := cancelClaimed(ctx, c, q, primary.FallbackID, op)
	tooLate := errors.Is(err, notifyqtype.ErrNotCancellable) || errors.Is(err, notifyqtype.ErrNotFound)
	if tooLate || fallback.Reason == notifyqtype.ReasonFallbackUnused {
		return *primary, notifyqtype.ErrNotCancellable
	}
	if err != nil {
		return notifyqtype.Job{}, err
	}

	_, err = c.Store.Withdraw(ctx, q, []uuid.UUID{primary.ID}, notifyqtype.ReasonCancelRequested)
	return fallback, err
}

// SendNow implements notifyq.Client.SendNow.
func SendNow(ctx context.Context, c *action.Client, id uuid.UUID, op notifyqtype.Operation) (job notifyqtype.Job, err error) {
	return action.Perform(ctx, c, action.OwnTx, action.Action[notifyqtype.Job]{
		Name:  "send now",
		Op:    op,
		Owner: c.TenantName(),
		Run: func(q store.Querier) (notifyqtype.Job, error) {
			if err := c.Store.LockUnfinishedJob(ctx, q, id, c.Tenant, c.Options.AsOf); err != nil {
				return notifyqtype.Job{}, err
			}

			done, err := c.Store.SendNow(ctx, q, id, c.Tenant, op)
			if err != nil {
				return notifyqtype.Job{}, err
			}

			job, err := getJob(ctx, c, q, id)
			if err != nil {
				return notifyqtype.Job{}, err
			}

			switch {
			case done:
				return job, nil
			case job.Status == notifyqtype.StatusPending && job.NextAttemptAt.IsZero():
				return job, &action.RefusalError{Err: notifyqtype.ErrNotPending, Cause: "The job's queue row or outcome was deleted."}
			case job.Status == notifyqtype.StatusPending:
				return job, &action.RefusalError{Err: notifyqtype.ErrNotPending, Cause: "The job has expired."}
			default:
				return job, notifyqtype.ErrNotPending
			}
		},
		OnCommit: reportJob(ctx, c, "send now", "job.made_due", op),
		Wakes:    c.JobWakers,
	})
}

// LogJob returns the function that logs an action on one job.
func LogJob(c *action.Client, event string, op notifyqtype.Operation) func(notifyqtype.Job) {
	return func(job notifyqtype.Job) { c.Log.Info(event, "jobId", job.ID, "actor", op.Actor) }
}

// reportJob is like LogJob, but also warns if the job's notice has an inbox item that still waits.
func reportJob(ctx context.Context, c *action.Client, name, event string, op notifyqtype.Operation) func(notifyqtype.Job) {
	return func(job notifyqtype.Job) {
		LogJob(c, event, op)(job)

		end := strings.LastIndex(job.IdempotencyKey, api.NoticeInfix)
		if end <= 0 || job.User == "" { // the job is not part of a notice
			return
		}

		c.Warn(ctx, name, diagnose.Target{
			Items: store.ItemFilter{
				GroupKey: store.GroupKey{Tenant: job.Tenant},
				User:     job.User,
				Key:      job.IdempotencyKey[:end],
			},
			ItemsWarning: "The notice's scheduled inbox item is unchanged, and will still appear at its own time. " +
				warn.Advice(ctx,
					"Retract the notice to remove it.",
					"To remove it, cancel its group, or have the application retract the notice."),
		})
	}
}

// LogRefusal is like LogJob for an action that the job's status did not allow.
func LogRefusal(c *action.Client, event string, op notifyqtype.Operation) func(notifyqtype.Job) {
	return func(job notifyqtype.Job) { c.Log.Info(event, "jobId", job.ID, "status", job.Status, "actor", op.Actor) }
}

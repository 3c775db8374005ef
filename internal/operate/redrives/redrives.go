// Package redrives requeues failed and dead-lettered jobs, at once or in the background.
package redrives

import (
	"cmp"
	"context"
	"fmt"
	"time"

	"github.com/google/uuid"

	"github.com/notifyq/notifyq/internal/action"
	"github.com/notifyq/notifyq/internal/diagnose"
	"github.com/notifyq/notifyq/internal/intake/address"
	"github.com/notifyq/notifyq/internal/operate/jobs"
	"github.com/notifyq/notifyq/internal/policy/suppression"
	"github.com/notifyq/notifyq/internal/store"
	"github.com/notifyq/notifyq/notifyqtype"
)

// One implements notifyq.Client.Redrive.
func One(ctx context.Context, c *action.Client, id uuid.UUID, op notifyqtype.Operation) (job notifyqtype.Job, err error) {
	return action.Perform(ctx, c, action.OwnTx, action.Action[notifyqtype.Job]{
		Name:  "redrive",
		Op:    op,
		Owner: c.TenantName(),
		Run: func(q store.Querier) (notifyqtype.Job, error) {
			if err := c.Store.LockFinishedJob(ctx, q, id, c.Tenant, c.Options.AsOf); err != nil {
				return notifyqtype.Job{}, err
			}

			done, err := c.Store.Redrive(ctx, q, id, c.Tenant, refusedForms(c), op)
			if err != nil {
				return notifyqtype.Job{}, err
			}

			rows, err := c.Store.Jobs(ctx, q, c.Tenant, id)
			job, err := jobs.Single(c, rows, err)
			if err != nil {
				return notifyqtype.Job{}, err
			}
			if !done {
				return job, &action.RefusalError{Err: notifyqtype.ErrNotRedrivable, Cause: whyNotRedrivable(&rows[0])}
			}
			return job, nil
		},
		OnCommit:  jobs.LogJob(c, "job.redriven", op),
		OnRefusal: jobs.LogRefusal(c, "job.redriven_refused", op),
		Wakes:     c.JobWakers,
	})
}

func refusedForms(c *action.Client) store.AddressesOf {
	return suppression.RefusedForms(address.Canonical, c.InternationalNumber)
}

func whyNotRedrivable(job *store.Job) string {
	switch {
	case job.Status != notifyqtype.StatusFailed && job.Status != notifyqtype.StatusDeadLettered:
		return "The job has not failed. It may already have been redriven."
	case job.Withdrawn != "":
		return "The job was cancelled or replaced after it failed."
	case job.Sensitive:
		return "The job is sensitive, so its payload was erased when it ended."
	case !job.ErasedAt.IsZero():
		return "The job's recipient and payload were erased."
	case job.Options().Superseded():
		return "A job can be redriven only until its fallback starts."
	case job.RedriveCount >= store.MaxRedrives:
		return fmt.Sprintf("A job can be redriven only %d times.", store.MaxRedrives)
	case job.Category != "" && job.ExpiresAt.IsZero():
		return "The job has passed the expiry that its category's policy sets."
	default:
		return "The job has expired."
	}
}

// The number of jobs or events that one call redrives.
const (
	DefaultLimit = 100
	MaxLimit     = 1000
)

// Many implements notifyq.Client.RedriveMany.
func Many(ctx context.Context, c *action.Client, p notifyqtype.RedriveParams) (notifyqtype.Redriven, error) {
	p.Limit = cmp.Or(p.Limit, DefaultLimit)
	bulk, err := redriveFilter(ctx, c, p)
	if err != nil {
		return notifyqtype.Redriven{}, err
	}

	audit := store.NewBulkAction(p.Operation, bulk.Details().WithRate(p.PerSecond))

	var total store.RedriveCount
	var after uuid.UUID
	for total.Jobs < p.Limit {
		retried, last, err := redriveSome(ctx, c, &bulk, after, p.Limit-total.Jobs, audit)
		if err != nil {
			if total.Jobs > 0 {
				break // return the partial result
			}
			return notifyqtype.Redriven{}, action.DatabaseError("redrive", err)
		}
		if last == uuid.Nil {
			break
		}

		total.Add(retried)
		after = last
	}

	c.Warn(ctx, "redrive", diagnose.Target{Evident: duplicateWarning(total)})
	done := notifyqtype.Redriven{Retried: total.Jobs, Remaining: c.Store.RedrivableLeft(ctx, c.Pool, &bulk)}
	c.Log.Info("jobs.redriven",
		"status", cmp.Or(p.Status, notifyqtype.StatusDeadLettered),
		"retried", done.Retried,
		"remaining", done.Remaining,
		"byRecipient", p.Recipient != "",
		"actor", p.Operation.Actor,
	)

	if done.Retried > 0 {
		c.JobWakers.Wake(ctx)
	}
	return done, nil
}

func duplicateWarning(n store.RedriveCount) string {
	if n.MayBeDelivered == 0 {
		return ""
	}
	return fmt.Sprintf("%d of these jobs may already have been delivered, because an attempt had an unknown outcome. "+
		"A redrive sends them again, even if they are at-most-once.", n.MayBeDelivered)
}

// redriveSome redrives up to limit jobs with IDs above after. It returns the count and the last ID tried, or uuid.Nil
// if no jobs remain.
func redriveSome(
	ctx context.Context, c *action.Client, bulk *store.Bulk, after uuid.UUID, limit int, audit store.BulkAction,
) (retried store.RedriveCount, last uuid.UUID, err error) {
	found, err := c.Store.Redrivable(ctx, c.Pool, bulk, after, limit)
	if err != nil {
		return retried, uuid.Nil, err
	}

	// Run an empty redrive, so that a read-only database is reported even if nothing matches.
	if len(found) == 0 && after == uuid.Nil {
		err = c.InTx(ctx, func(q store.Querier) error {
			_, err := c.Store.RedriveMany(ctx, q, bulk, nil, nil, audit)
			return err
		})
		return retried, uuid.Nil, err
	}
	if len(found) == 0 {
		return retried, uuid.Nil, nil
	}

	err = c.InPieces(ctx, len(found), func(q store.Querier, limit int) (err error) {
		last = found[limit-1]
		retried, err = c.Store.RedriveMany(ctx, q, bulk, found[:limit], refusedForms(c), audit)
		return err
	})
	return retried, last, err
}

// redriveFilter validates p and converts it to the store's filter. It refuses a tenant that has moved.
func redriveFilter(ctx context.Context, c *action.Client, p notifyqtype.RedriveParams) (store.Bulk, error) {
	p.Status = cmp.Or(p.Status, notifyqtype.StatusDeadLettered)
	bulk := store.Bulk{Tenant: c.Tenant, Since: p.Since}
	switch {
	case c.ScopeErr != nil:
		return bulk, c.ScopeErr
	case p.Status != notifyqtype.StatusDeadLettered && p.Status != notifyqtype.StatusFailed:
		return bulk, action.Invalid("Status", "must be DEAD_LETTERED or FAILED")
	case p.Limit < 1 || p.Limit > MaxLimit:
		return bulk, action.Invalid("Limit", "must be between 1 and 1,000")
	}

	var err error
	bulk.Every, err = Interval(p.PerSecond)
	if err != nil {
		return bulk, err
	}

	if err := action.CheckTime("Since", p.Since); err != nil {
		return bulk, err
	}
	if err := action.CheckOperation(p.Operation); err != nil {
		return bulk, err
	}

	bulk.Status, _ = store.StatusNumber(p.Status)
	bulk.Tenant, err = c.TenantFilter(p.Tenant)
	if err != nil {
		return bulk, err
	}

	if err := c.Store.CheckNotMovedIfReadable(ctx, c.Pool, action.TenantOrAll(bulk.Tenant)); err != nil {
		return bulk, action.DatabaseError("redrive", err)
	}

	if p.Recipient != "" {
		bulk.RecipientKeys, err = jobs.FindRecipientKeys(ctx, c, c.Pool, bulk.Tenant, "", p.Recipient, 0)
		if err != nil {
			return bulk, action.DatabaseError("redrive", err)
		}
	}
	return bulk, nil
}

// Interval validates a redrive rate and converts it to an interval.
func Interval(perSecond float64) (time.Duration, error) {
	switch {
	case perSecond == 0:
		return 0, nil
	case !(perSecond > 0 && perSecond <= action.MaxRatePerSecond): // also rejects NaN
		return 0, action.Invalid("PerSecond", "must be between 0 and 1,000,000")
	case perSecond < action.MinRatePerSecond:
		return 0, action.Invalid("PerSecond", "must be 0 or at least 0.001")
	}
	return time.Duration(float64(time.Second) / perSecond), nil
}

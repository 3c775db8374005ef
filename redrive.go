package notifyq

import (
	"cmp"
	"context"
	"fmt"
	"time"

	"github.com/google/uuid"

	"github.com/notifyq/notifyq/internal/action"
	"github.com/notifyq/notifyq/internal/core"
	"github.com/notifyq/notifyq/internal/diagnose"
	"github.com/notifyq/notifyq/internal/intake/address"
	"github.com/notifyq/notifyq/internal/operate/jobs"
	"github.com/notifyq/notifyq/internal/policy/suppression"
	"github.com/notifyq/notifyq/internal/store"
	"github.com/notifyq/notifyq/notifyqtype"
)

// Redrive requeues a failed or dead-lettered job for immediate delivery, with the same delivery key and a reset attempt
// count. LastError is kept until the next attempt. A job that does not qualify is returned with [ErrNotRedrivable].
//
// If a provider has refused the job's address as dead, every kind of redrive also removes that [Suppression].
func (c *Client) Redrive(ctx context.Context, id uuid.UUID, op Operation) (job Job, err error) {
	return action.Perform(ctx, c.base(), action.OwnTx, action.Action[Job]{
		Name:  "redrive",
		Op:    op,
		Owner: c.base().TenantName(),
		Run: func(q store.Querier) (Job, error) {
			if err := c.base().Store.LockFinishedJob(ctx, q, id, c.base().Tenant, c.base().Options.AsOf); err != nil {
				return Job{}, err
			}

			done, err := c.base().Store.Redrive(ctx, q, id, c.base().Tenant, c.refusedForms(), store.By(op))
			if err != nil {
				return Job{}, err
			}

			rows, err := c.base().Store.Jobs(ctx, q, c.base().Tenant, id)
			job, err := jobs.Single(c.base(), rows, err)
			if err != nil {
				return Job{}, err
			}
			if !done {
				return job, &core.RefusalError{Err: ErrNotRedrivable, Cause: whyNotRedrivable(&rows[0])}
			}
			return job, nil
		},
		OnCommit:  jobs.LogJob(c.base(), "job.redriven", op),
		OnRefusal: jobs.LogRefusal(c.base(), "job.redriven_refused", op),
		Wakes:     c.base().JobWakers,
	})
}

func (c *Client) refusedForms() store.AddressesOf {
	return suppression.RefusedForms(address.Canonical, c.base().InternationalNumber)
}

func whyNotRedrivable(job *store.Job) string {
	switch {
	case job.Status != store.StatusFailed && job.Status != store.StatusDeadLettered:
		return "The job has not failed. It may already have been redriven."
	case job.Withdrawn != "":
		return "The job was cancelled or replaced after it failed."
	case job.Sensitive:
		return "The job is sensitive, so its payload was erased when it ended."
	case !job.ErasedAt.IsZero():
		return "The job's recipient and payload were erased."
	case job.Superseded():
		return "A job can be redriven only until its fallback starts."
	case job.RedriveCount >= store.MaxRedrives:
		return fmt.Sprintf("A job can be redriven only %d times.", store.MaxRedrives)
	case job.Category != "" && job.ExpiresAt.IsZero():
		return "The job has passed the expiry that its category's policy sets."
	default:
		return "The job has expired."
	}
}

// RedriveParams selects jobs for [Client.RedriveMany]. See [notifyqtype.RedriveParams].
type RedriveParams = notifyqtype.RedriveParams

// Redriven is the result of a bulk redrive. See [notifyqtype.Redriven].
type Redriven = notifyqtype.Redriven

// The number of jobs or events that one call redrives.
const (
	defaultRedrive = 100
	maxRedrive     = 1000
)

// RedriveMany redrives up to 1,000 failed or dead-lettered jobs, oldest first. Concurrent calls never redrive the same
// job twice. For larger backlogs, see [Client.StartRedrive].
//
// Under a short statement timeout, the work is split into several transactions. If a later one fails, RedriveMany
// returns the partial result without an error.
func (c *Client) RedriveMany(ctx context.Context, p RedriveParams) (Redriven, error) {
	p.Limit = cmp.Or(p.Limit, defaultRedrive)
	bulk, err := c.redriveFilter(ctx, p)
	if err != nil {
		return Redriven{}, err
	}

	audit := store.NewBulkAction(store.By(p.Operation), bulk.Details().WithRate(p.PerSecond))

	var total store.RedriveCount
	var after uuid.UUID
	for total.Jobs < p.Limit {
		retried, last, err := c.redriveSome(ctx, &bulk, after, p.Limit-total.Jobs, audit)
		if err != nil {
			if total.Jobs > 0 {
				break // return the partial result
			}
			return Redriven{}, action.DatabaseError("redrive", err)
		}
		if last == uuid.Nil {
			break
		}

		total.Add(retried)
		after = last
	}

	c.base().Warn(ctx, "redrive", diagnose.Target{Evident: duplicateWarning(total)})
	done := Redriven{Retried: total.Jobs, Remaining: c.base().Store.RedrivableLeft(ctx, c.base().Pool, &bulk)}
	c.base().Log.Info("jobs.redriven",
		"status", cmp.Or(p.Status, StatusDeadLettered),
		"retried", done.Retried,
		"remaining", done.Remaining,
		"byRecipient", p.Recipient != "",
		"actor", p.Operation.Actor,
	)

	if done.Retried > 0 {
		c.base().JobWakers.Wake(ctx)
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
func (c *Client) redriveSome(
	ctx context.Context, bulk *store.Bulk, after uuid.UUID, limit int, audit store.BulkAction,
) (retried store.RedriveCount, last uuid.UUID, err error) {
	found, err := c.base().Store.Redrivable(ctx, c.base().Pool, bulk, after, limit)
	if err != nil {
		return retried, uuid.Nil, err
	}

	// Run an empty redrive, so that a read-only database is reported even if nothing matches.
	if len(found) == 0 && after == uuid.Nil {
		err = c.base().InTx(ctx, func(q store.Querier) error {
			_, err := c.base().Store.RedriveMany(ctx, q, bulk, nil, nil, audit)
			return err
		})
		return retried, uuid.Nil, err
	}
	if len(found) == 0 {
		return retried, uuid.Nil, nil
	}

	err = c.base().InPieces(ctx, len(found), func(q store.Querier, limit int) (err error) {
		last = found[limit-1]
		retried, err = c.base().Store.RedriveMany(ctx, q, bulk, found[:limit], c.refusedForms(), audit)
		return err
	})
	return retried, last, err
}

// redriveFilter validates p and converts it to the store's filter. It refuses a tenant that has moved.
func (c *Client) redriveFilter(ctx context.Context, p RedriveParams) (store.Bulk, error) {
	p.Status = cmp.Or(p.Status, StatusDeadLettered)
	bulk := store.Bulk{Tenant: c.base().Tenant, Since: p.Since}
	switch {
	case c.base().ScopeErr != nil:
		return bulk, c.base().ScopeErr
	case p.Status != StatusDeadLettered && p.Status != StatusFailed:
		return bulk, action.Invalid("Status", "must be DEAD_LETTERED or FAILED")
	case p.Limit < 1 || p.Limit > maxRedrive:
		return bulk, action.Invalid("Limit", "must be between 1 and 1,000")
	}

	var err error
	bulk.Every, err = redriveInterval(p.PerSecond)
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
	bulk.Tenant, err = c.base().TenantFilter(p.Tenant)
	if err != nil {
		return bulk, err
	}

	if err := c.base().Store.CheckNotMovedIfReadable(ctx, c.base().Pool, action.TenantOrAll(bulk.Tenant)); err != nil {
		return bulk, action.DatabaseError("redrive", err)
	}

	if p.Recipient != "" {
		bulk.RecipientKeys, err = jobs.FindRecipientKeys(ctx, c.base(), c.base().Pool, bulk.Tenant, "", p.Recipient, 0)
		if err != nil {
			return bulk, action.DatabaseError("redrive", err)
		}
	}
	return bulk, nil
}

// redriveInterval validates a redrive rate and converts it to an interval.
func redriveInterval(perSecond float64) (time.Duration, error) {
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

// StartRedriveParams selects jobs for [Client.StartRedrive]. See [notifyqtype.StartRedriveParams].
type StartRedriveParams = notifyqtype.StartRedriveParams

// Redrive is a background task that redrives any number of jobs. See [notifyqtype.Redrive].
type Redrive = notifyqtype.Redrive

// RedriveState is the state of a background redrive. See [notifyqtype.RedriveState].
type RedriveState = notifyqtype.RedriveState

// Redrive states. See [notifyqtype.RedriveState].
const (
	RedriveCounted   = notifyqtype.RedriveCounted
	RedriveRunning   = notifyqtype.RedriveRunning
	RedrivePaused    = notifyqtype.RedrivePaused
	RedriveFailed    = notifyqtype.RedriveFailed
	RedriveDone      = notifyqtype.RedriveDone
	RedriveCancelled = notifyqtype.RedriveCancelled
)

// StartRedrive counts the jobs that match p and starts a background redrive, which workers carry out. Use
// [Client.GetRedrive] to follow its progress.
//
// A redrive with PerSecond waits while its requeued jobs are not being claimed. It keeps its rate after a pause, quiet hours, an
// open circuit or a worker outage, whereas the jobs of [Client.RedriveMany] are then due together. Jobs that are less than two
// seconds late, or about to expire, are not delayed again.
func (c *Client) StartRedrive(ctx context.Context, p StartRedriveParams) (Redrive, error) {
	row, err := c.newRedrive(ctx, &p)
	if err != nil {
		return Redrive{}, err
	}

	count, more, err := c.base().Store.CountChosen(ctx, c.base().Pool, &row.Choice, action.MaxScanTime)
	if err != nil {
		return Redrive{}, action.DatabaseError("start a redrive", err)
	}

	row.Total = count.Jobs
	row.More = more

	target := c.base().WarningTarget(p.Tenant, p.Channel)
	target.Evident = duplicateWarning(count)
	if p.Channel != "" {
		target.Exact = store.Filter{
			Tenant:        row.Tenant,
			Channel:       &row.Channel,
			Status:        &row.Status,
			RecipientKeys: row.RecipientKeys,
			Created:       row.Created,
			Error:         row.ErrorFilter,
		}
	}

	if p.DryRun {
		c.base().Warn(ctx, "start a redrive", target)
		row.State = string(RedriveCounted)
		return c.redriveFromRow(&row), nil
	}

	return action.Perform(ctx, c.base(), action.OwnTx, action.Action[Redrive]{
		Name: "start a redrive",
		Op:   p.Operation,
		Run: func(q store.Querier) (Redrive, error) {
			if err := c.base().Store.LockRedriveStart(ctx, q, &row, c.base().Options.AsOf); err != nil {
				return Redrive{}, err
			}

			var started store.Redrive
			err := c.base().Store.WithinCap(ctx, q, store.CapRedrives, []string{c.base().TenantName()}, func() (err error) {
				started, err = c.base().Store.StartRedrive(ctx, q, &row)
				return err
			})
			if err != nil {
				return Redrive{}, err
			}
			return c.redriveFromRow(&started), nil
		},
		OnCommit: func(r Redrive) {
			c.base().Log.Info("redrive.started", "redriveId", r.ID, "total", r.Total, "actor", p.Operation.Actor)
			c.base().Warn(ctx, "start a redrive", target)
		},
		Wakes: c.base().RedriveWakers,
	})
}

// newRedrive validates p and builds the redrive's row, without the count.
func (c *Client) newRedrive(ctx context.Context, p *StartRedriveParams) (store.Redrive, error) {
	bulk, err := c.redriveFilter(ctx, RedriveParams{
		Status:    p.Status,
		Recipient: p.Recipient,
		Tenant:    p.Tenant,
		Since:     p.Since,
		PerSecond: p.PerSecond,
		Operation: p.Operation,
		Limit:     1,
	})
	if err != nil {
		return store.Redrive{}, err
	}

	row := store.Redrive{
		Choice:    store.Choice{Bulk: bulk, Channel: string(p.Channel), Before: p.Until},
		Owner:     c.base().Tenant,
		PerSecond: p.PerSecond,
		By:        store.By(p.Operation),
	}

	if err := action.CheckOptionalName("Channel", string(p.Channel)); err != nil {
		return row, err
	}
	if err := action.CheckTime("Until", p.Until); err != nil {
		return row, err
	}
	if !p.Until.IsZero() && !p.Until.After(p.Since) {
		return row, action.Invalid("Until", "must be after Since")
	}

	if asOf := c.base().Options.AsOf; !asOf.IsZero() && (row.Before.IsZero() || asOf.Before(row.Before)) {
		row.Before = asOf
	}

	row.Created, err = jobs.ParsePeriod("CreatedSince", "CreatedUntil", p.CreatedSince, p.CreatedUntil)
	if err != nil {
		return row, err
	}

	row.ErrorFilter, err = jobs.ErrorFilter(p.Error, p.ErrorContains)
	return row, err
}

func (c *Client) redriveFromRow(row *store.Redrive) Redrive {
	out := Redrive{
		ID:            row.ID,
		State:         RedriveState(row.State),
		Failure:       row.Failure,
		Total:         row.Total,
		More:          row.More,
		Done:          row.Done,
		Status:        store.Statuses[row.Status],
		Channel:       Channel(row.Channel),
		Error:         row.Kind,
		Since:         action.UTC(row.Since),
		Until:         action.UTC(row.Before),
		PerSecond:     row.PerSecond,
		StartedAt:     action.UTC(row.StartedAt),
		EndedAt:       action.UTC(row.EndedAt),
		StartedBy:     Operation(row.By),
		CreatedSince:  action.UTC(row.Created.Since),
		CreatedUntil:  action.UTC(row.Created.Until),
		ErrorContains: row.Contains,
	}

	if c.base().Tenant == nil {
		out.ChangedBy = Operation(row.ChangedBy)
	}
	if row.Tenant != nil {
		out.Tenant = *row.Tenant
	}
	return out
}

// GetRedrive returns the redrive with the given ID, or [ErrNotFound]. A tenant-scoped client sees only redrives started
// by clients of the same tenant.
func (c *Client) GetRedrive(ctx context.Context, id uuid.UUID) (r Redrive, err error) {
	if c.base().ScopeErr != nil {
		return Redrive{}, c.base().ScopeErr
	}
	r, err = c.loadRedrive(ctx, c.base().Pool, id)
	return r, action.DatabaseError("get a redrive", err)
}

func (c *Client) loadRedrive(ctx context.Context, q store.Querier, id uuid.UUID) (Redrive, error) {
	row, ok, err := c.base().Store.RedriveByID(ctx, q, id, c.base().Tenant)
	if err != nil {
		return Redrive{}, err
	}
	if !ok {
		return Redrive{}, ErrNotFound
	}
	return c.redriveFromRow(&row), nil
}

// Redrives returns up to 1,000 redrives, newest first. It lists those that [Client.GetRedrive] can see.
func (c *Client) Redrives(ctx context.Context) ([]Redrive, error) {
	if c.base().ScopeErr != nil {
		return nil, c.base().ScopeErr
	}

	rows, err := c.base().Store.Redrives(ctx, c.base().Pool, c.base().Tenant)
	return action.FromRows(rows, c.redriveFromRow), action.DatabaseError("list redrives", err)
}

// PauseRedrive pauses a redrive until [Client.ResumeRedrive] is called. Jobs that are already requeued are still
// delivered. A paused or failed redrive is returned unchanged. A finished redrive is returned with [ErrRedriveOver].
func (c *Client) PauseRedrive(ctx context.Context, id uuid.UUID, op Operation) (Redrive, error) {
	return c.changeRedrive(ctx, id, RedrivePaused, op, RedriveRunning)
}

// ResumeRedrive resumes a paused or failed redrive. A running redrive is returned unchanged. A finished redrive is
// returned with [ErrRedriveOver].
func (c *Client) ResumeRedrive(ctx context.Context, id uuid.UUID, op Operation) (Redrive, error) {
	return c.changeRedrive(ctx, id, RedriveRunning, op, RedrivePaused, RedriveFailed)
}

// CancelRedrive stops a redrive permanently. Jobs that are already requeued stay in the queue. A cancelled redrive is
// returned unchanged. A completed redrive is returned with [ErrRedriveOver].
func (c *Client) CancelRedrive(ctx context.Context, id uuid.UUID, op Operation) (Redrive, error) {
	return c.changeRedrive(ctx, id, RedriveCancelled, op, RedriveRunning, RedrivePaused, RedriveFailed)
}

func (c *Client) changeRedrive(ctx context.Context, id uuid.UUID, to RedriveState, op Operation, from ...RedriveState) (Redrive, error) {
	states := make([]string, len(from))
	for i, state := range from {
		states[i] = string(state)
	}

	changed := false
	return action.Perform(ctx, c.base(), action.OwnTx, action.Action[Redrive]{
		Name:  "change a redrive",
		Op:    op,
		Owner: c.base().TenantName(),
		Run: func(q store.Querier) (Redrive, error) {
			if to != RedriveCancelled { // a cancellation is right after any other change
				if err := c.base().Store.LockRedrive(ctx, q, id, c.base().Tenant, c.base().Options.AsOf); err != nil {
					return Redrive{}, err
				}
			}

			var err error
			changed, err = c.base().Store.ChangeRedrive(ctx, q, id, c.base().Tenant, states, string(to), store.By(op))
			if err != nil {
				return Redrive{}, err
			}

			r, err := c.loadRedrive(ctx, q, id)
			if err != nil {
				return Redrive{}, err
			}
			if r.State != to && !r.EndedAt.IsZero() {
				return r, ErrRedriveOver
			}
			if !changed && !c.base().Options.AsOf.IsZero() {
				return Redrive{}, store.ErrNoEffect
			}
			return r, nil
		},
		OnCommit: func(r Redrive) {
			if changed {
				c.base().Log.Info("redrive.changed", "redriveId", id, "state", to, "done", r.Done, "actor", op.Actor)
			}
			if to == RedriveRunning {
				c.base().RedriveWakers.Wake(ctx)
			}
		},
	})
}

package notifyq

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"time"

	"github.com/google/uuid"
	"github.com/jackc/pgx/v5"

	"github.com/notifyq/notifyq/internal/store"
)

// Cancel cancels a pending job. The job is never delivered, and no event is written. If the job is already cancelled,
// Cancel returns it unchanged. In any other status, it returns the job and [ErrNotCancellable]. If Cancel races with a
// worker's claim, exactly one of them succeeds. After a successful call, the job's [Fallback] gets no further attempt.
//
// Cancel also returns ErrNotCancellable for a cancelled job whose fallback was sent, and for an item that is already in
// a [Digest]. To stop that digest, cancel Job.DigestID.
func (c *Client) Cancel(ctx context.Context, id uuid.UUID, op Operation) (job Job, err error) {
	err = c.inTx(ctx, func(q store.Querier) error {
		job, err = c.cancel(ctx, q, id, op)
		return err
	})
	err = databaseError("cancel", err)
	c.logOperation(err, "job.cancelled", job, op)
	return job, err
}

// CancelTx is like [Client.Cancel] but runs in tx. The job's row stays locked until tx ends.
func (c *Client) CancelTx(ctx context.Context, tx pgx.Tx, id uuid.UUID, op Operation) (Job, error) {
	if c.broken != nil {
		return Job{}, c.broken
	}
	return c.cancel(ctx, tx, id, op)
}

func (c *Client) cancel(ctx context.Context, q store.Querier, id uuid.UUID, op Operation) (Job, error) {
	if err := checkOperation(op); err != nil {
		return Job{}, err
	}
	// Retry if the job returns to pending between the two statements.
	const tries = 5
	for try := 1; ; try++ {
		done, err := c.store.Cancel(ctx, q, id, c.tenant, store.By{Actor: op.Actor, Reason: op.Reason})
		if err != nil {
			return Job{}, databaseError("cancel", err)
		}
		job, err := c.get(ctx, q, id)
		if err == nil {
			err = c.cancelFallback(ctx, q, &job)
		}
		switch {
		case err != nil || done:
			return job, err
		case job.Status == StatusCancelled && job.DigestID == uuid.Nil: // the earlier cancellation may not be replicated yet
			return job, databaseError("cancel", c.store.Witness(ctx, q))
		case job.Status != StatusPending || try == tries:
			return job, ErrNotCancellable
		}
	}
}

// Redrive requeues a failed or dead-lettered job for immediate delivery, with the same delivery key and a reset attempt
// count. LastError is kept until the next attempt. If the job has another status, has expired, was erased, is
// sensitive or has a fallback that started, Redrive returns the job and [ErrNotRedrivable].
func (c *Client) Redrive(ctx context.Context, id uuid.UUID, op Operation) (job Job, err error) {
	if err := checkOperation(op); err != nil {
		return Job{}, err
	}
	err = c.inTx(ctx, func(q store.Querier) error {
		done, err := c.store.Redrive(ctx, q, id, c.tenant, store.By{Actor: op.Actor, Reason: op.Reason})
		if err != nil {
			return databaseError("redrive", err)
		}
		job, err = c.get(ctx, q, id)
		if err == nil && !done {
			err = notRedrivable(&job)
		}
		return err
	})
	err = databaseError("redrive", err)
	c.logOperation(err, "job.redriven", job, op)
	if err == nil {
		c.wakers.wake()
	}
	return job, err
}

func notRedrivable(job *Job) error {
	switch {
	case job.Sensitive:
		return fmt.Errorf("%w, and a sensitive payload is erased when its job ends", ErrNotRedrivable)
	case job.FallbackStarted && job.FallbackID != uuid.Nil:
		return fmt.Errorf("%w, and only until its fallback starts", ErrNotRedrivable)
	}
	return ErrNotRedrivable
}

// ErrNotPending means that [Client.SendNow] found the job in another status. The current job is returned with the error.
var ErrNotPending = errors.New("only a pending notification can be sent now")

// SendNow makes a scheduled or retrying job due immediately. Pauses, open circuits, rate limits and category policies
// still apply. A job that is already due keeps its place in the queue. If the job is not pending, SendNow returns the job
// and [ErrNotPending].
func (c *Client) SendNow(ctx context.Context, id uuid.UUID, op Operation) (job Job, err error) {
	if err := checkOperation(op); err != nil {
		return Job{}, err
	}
	err = c.inTx(ctx, func(q store.Querier) error {
		done, err := c.store.SendNow(ctx, q, id, c.tenant, store.By(op))
		if err != nil {
			return err
		}
		if job, err = c.get(ctx, q, id); err == nil && !done {
			err = ErrNotPending
		}
		return err
	})
	if err == nil {
		c.log.Info("job.made_due", "jobId", id, "actor", op.Actor)
		c.wakers.wake()
	}
	return job, databaseError("send now", err)
}

// RedriveParams selects jobs for [Client.RedriveMany]. The zero value redrives the 100 oldest dead letters immediately.
type RedriveParams struct {
	// Status is StatusDeadLettered (the default) or StatusFailed.
	Status Status
	// Recipient and Tenant are optional filters. Recipient is matched by its RecipientKey.
	Recipient string
	Tenant    string
	// Since excludes jobs that finished before this time, such as the start of an outage.
	Since time.Time
	// Limit is the maximum number of jobs to redrive, up to 1,000. The default is 100. To redrive more, repeat the call
	// until Redriven.Remaining is 0.
	Limit int
	// PerSecond staggers the due times so that a large dead-letter queue does not overload the provider. A later call
	// continues the schedule of the previous one. The maximum is 1,000,000. Zero makes all jobs due immediately.
	PerSecond float64
	Operation Operation
}

// Redriven is the result of a bulk redrive.
type Redriven struct {
	Retried   int
	Remaining int // items that still match the parameters, counted up to 100,000
}

const maxRedrive = 1000

// RedriveMany redrives up to 1,000 failed or dead-lettered jobs, oldest first. Concurrent calls never redrive the same
// job twice. For larger backlogs, see [Client.StartRedrive].
//
// Under a short statement timeout, the work is split into several transactions. If a later one fails, RedriveMany
// returns the partial result without an error.
func (c *Client) RedriveMany(ctx context.Context, p RedriveParams) (Redriven, error) {
	p.Limit = cmp.Or(p.Limit, 100)
	bulk, err := c.bulk(ctx, p)
	if err != nil {
		return Redriven{}, err
	}
	var done Redriven
	var after uuid.UUID
	for done.Retried < p.Limit {
		retried, last, err := c.redriveSome(ctx, &bulk, after, p.Limit-done.Retried, p.Operation)
		if err != nil && done.Retried == 0 {
			return Redriven{}, databaseError("redrive", err)
		}
		if err != nil || last == uuid.Nil {
			break
		}
		done.Retried, after = done.Retried+retried, last
	}
	done.Remaining = c.store.RedrivableLeft(ctx, c.pool, &bulk)
	c.log.Info("jobs.redriven", "status", cmp.Or(p.Status, StatusDeadLettered), "retried", done.Retried, "remaining", done.Remaining,
		"byRecipient", p.Recipient != "", "actor", p.Operation.Actor)
	if done.Retried > 0 {
		c.wakers.wake()
	}
	return done, nil
}

// redriveSome redrives up to limit jobs with IDs above after. It returns the count and the last ID tried, or uuid.Nil
// if no jobs remain.
func (c *Client) redriveSome(ctx context.Context, bulk *store.Bulk, after uuid.UUID, limit int, op Operation) (retried int, last uuid.UUID, err error) {
	found, err := c.store.Redrivable(ctx, c.pool, bulk, after, limit)
	if err == nil && len(found) == 0 && after == uuid.Nil { // report a read-only database even if nothing matches
		err = c.inTx(ctx, func(q store.Querier) error {
			_, err := c.store.RedriveMany(ctx, q, bulk, nil, store.By{})
			return err
		})
	}
	if err != nil || len(found) == 0 {
		return 0, uuid.Nil, err
	}
	err = c.inPieces(ctx, len(found), func(q store.Querier, limit int) (err error) {
		last = found[limit-1]
		retried, err = c.store.RedriveMany(ctx, q, bulk, found[:limit], store.By{Actor: op.Actor, Reason: op.Reason})
		return err
	})
	return retried, last, err
}

func (c *Client) bulk(ctx context.Context, p RedriveParams) (store.Bulk, error) {
	p.Status = cmp.Or(p.Status, StatusDeadLettered)
	b := store.Bulk{Tenant: c.tenant, Since: p.Since}
	switch {
	case c.broken != nil:
		return b, c.broken
	case p.Status != StatusDeadLettered && p.Status != StatusFailed:
		return b, invalid("Status", "must be DEAD_LETTERED or FAILED")
	case p.Limit < 1 || p.Limit > maxRedrive:
		return b, invalid("Limit", "must be between 1 and 1,000")
	}
	var err error
	if b.Every, err = pace(p.PerSecond); err != nil {
		return b, err
	}
	if err := checkTime("Since", p.Since); err != nil {
		return b, err
	}
	if err := checkOperation(p.Operation); err != nil {
		return b, err
	}
	b.Status, _ = p.Status.number()
	tenant, err := c.narrow(p.Tenant)
	if err != nil {
		return b, err
	}
	b.Tenant = tenant
	if p.Recipient != "" {
		b.RecipientKeys, err = c.recipientKeys(ctx, c.pool, tenant, "", p.Recipient, 0)
	}
	return b, databaseError("redrive", err)
}

// narrow returns the tenant filter for a call: the client's tenant, the requested tenant, or nil for all.
func (c *Client) narrow(tenant string) (*string, error) {
	switch {
	case tenant == "":
		return c.tenant, nil
	case c.tenant != nil && *c.tenant != tenant:
		return nil, invalid("Tenant", "must be empty or match the client's tenant")
	}
	return &tenant, checkText("Tenant", tenant, MaxTenantBytes)
}

// PauseChannel stops workers from claiming jobs on a channel until [Client.ResumeChannel] is called. Jobs that are
// already claimed are still delivered. Pausing affects all tenants, so a tenant-scoped client gets [ErrInvalid].
func (c *Client) PauseChannel(ctx context.Context, channel Channel, op Operation) error {
	return c.setPaused(ctx, channel, true, op)
}

// ResumeChannel resumes a paused channel. It has no effect if the channel is not paused. Jobs from a rate-limited
// redrive that became due during the pause are staggered again.
func (c *Client) ResumeChannel(ctx context.Context, channel Channel, op Operation) error {
	err := c.setPaused(ctx, channel, false, op)
	if err == nil {
		c.wakers.wake()
	}
	return err
}

func (c *Client) setPaused(ctx context.Context, channel Channel, paused bool, op Operation) error {
	if c.tenant != nil {
		return invalid("Tenant", "must not be set: pausing a channel affects all tenants")
	}
	if err := checkChannel("Channel", channel); err != nil {
		return err
	}
	if err := checkOperation(op); err != nil {
		return err
	}
	if !paused {
		c.restagger(ctx, channel)
	}
	err := c.inTx(ctx, func(q store.Querier) error {
		return c.store.SetPaused(ctx, q, string(channel), paused, store.By{Actor: op.Actor, Reason: op.Reason})
	})
	if err != nil {
		return databaseError("pause", err)
	}
	event := "channel.resumed"
	if paused {
		event = "channel.paused"
	}
	c.log.Info(event, "channel", channel, "actor", op.Actor)
	return nil
}

// restagger is best effort, because a huge backlog must not prevent an operator from resuming the channel.
func (c *Client) restagger(ctx context.Context, channel Channel) {
	ctx, cancel := context.WithTimeout(ctx, 3*time.Second)
	defer cancel()
	if err := c.store.Restagger(ctx, c.pool, string(channel)); err != nil {
		c.log.Warn("redrive.restagger_failed", "channel", channel, "error", store.Describe(err))
	}
}

// inTx runs do in a READ COMMITTED transaction and retries on conflicts.
func (c *Client) inTx(ctx context.Context, do func(q store.Querier) error) error {
	if c.broken != nil {
		return c.broken
	}
	if err := c.store.Detect(ctx, c.pool); err != nil {
		return err
	}
	return retryConflicts(ctx, func() error { return store.InTx(ctx, c.pool, do) })
}

// inPieces is like inTx but retries with a smaller limit after a statement timeout.
func (c *Client) inPieces(ctx context.Context, limit int, do func(q store.Querier, limit int) error) error {
	for {
		err := c.inTx(ctx, func(q store.Querier) error { return do(q, limit) })
		if !store.TookTooLong(err) || limit == 1 || ctx.Err() != nil {
			return err
		}
		limit = max(1, limit/4)
	}
}

// logOperation logs an operator's action on one job.
func (c *Client) logOperation(err error, event string, job Job, op Operation) {
	switch {
	case err == nil:
		c.log.Info(event, "jobId", job.ID, "actor", op.Actor)
	case errors.Is(err, ErrNotCancellable), errors.Is(err, ErrNotRedrivable):
		c.log.Info(event+"_refused", "jobId", job.ID, "status", job.Status, "actor", op.Actor)
	}
}

package notifyq

import (
	"cmp"
	"context"
	"errors"
	"time"

	"github.com/google/uuid"
	"github.com/jackc/pgx/v5"

	"github.com/notifyq/notifyq/internal/store"
)

// Cancel ends a PENDING job: it will never be delivered, and no event is written. A job that is CANCELLED already is
// returned unchanged; any other is returned with ErrNotCancellable. It races safely with claiming: exactly one wins.
func (c *Client) Cancel(ctx context.Context, id uuid.UUID, op Operation) (job Job, err error) {
	err = c.inTx(ctx, func(q store.Querier) error {
		job, err = c.cancel(ctx, q, id, op)
		return err
	})
	err = databaseError("cancel", err)
	c.tell(err, "job.cancelled", job, op)
	return job, err
}

// CancelTx is Cancel in the caller's transaction. It holds the job's row until that ends.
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
	// A claim that ends between the two statements leaves a job that could not be cancelled and now can be.
	const tries = 5
	for try := 1; ; try++ {
		done, err := c.store.Cancel(ctx, q, id, c.tenant, store.By{Actor: op.Actor, Reason: op.Reason})
		if err != nil {
			return Job{}, databaseError("cancel", err)
		}
		job, err := c.get(ctx, q, id)
		switch {
		case err != nil || done:
			return job, err
		case job.Status == StatusCancelled: // by whom, and whether that was on every standby by then, nobody knows
			return job, databaseError("cancel", c.store.Witness(ctx, q))
		case job.Status != StatusPending || try == tries:
			return job, ErrNotCancellable
		}
	}
}

// Redrive sends a FAILED or DEAD_LETTERED job back to the queue, due now, with a fresh budget of attempts and the same
// delivery key; its last error stays until the next attempt. Any other job, and one that has expired or was erased, is
// returned with ErrNotRedrivable.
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
			err = ErrNotRedrivable
		}
		return err
	})
	err = databaseError("redrive", err)
	c.tell(err, "job.redriven", job, op)
	if err == nil {
		c.wakers.wake()
	}
	return job, err
}

// RedriveParams choose the jobs of a bulk redrive. Its zero value means the 100 oldest DEAD_LETTERED jobs, due now.
type RedriveParams struct {
	// Status is StatusDeadLettered, which is the default, or StatusFailed.
	Status Status
	// Recipient, in whatever form, and Tenant narrow the choice where they are not empty.
	Recipient string
	Tenant    string
	// Since leaves out what ended before it: what died before an outage began.
	Since time.Time
	// Limit is how many at most: default 100, at most 1,000. Call again until Remaining is 0.
	Limit int
	// PerSecond spaces the due times, so that a large dead-letter queue does not fall upon the provider at once. A
	// further paced call goes on where the one before ends. Zero makes all due now; at most 1,000,000.
	PerSecond float64
	Operation Operation
}

// Redriven is what a bulk redrive did.
type Redriven struct {
	Retried   int
	Remaining int // that the same parameters would still choose; counted up to 100,000
}

const maxRedrive = 1000

// RedriveMany redrives ended jobs, oldest first. Calls at the same time share the jobs; none is redriven twice. Where the database allows
// no time for all at once, it takes several transactions; if one fails after others, what those did is returned without an error.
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

// redriveSome redrives up to limit jobs after an id and returns how many it was, and the last that it tried: none if there are no more.
func (c *Client) redriveSome(ctx context.Context, bulk *store.Bulk, after uuid.UUID, limit int, op Operation) (retried int, last uuid.UUID, err error) {
	found, err := c.store.Redrivable(ctx, c.pool, bulk, after, limit)
	if err == nil && len(found) == 0 && after == uuid.Nil { // a database that takes no writes says so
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

// narrow is the tenant that a call is limited to: the client's own, or the one that the call names, or none.
func (c *Client) narrow(tenant string) (*string, error) {
	switch {
	case tenant == "":
		return c.tenant, nil
	case c.tenant != nil && *c.tenant != tenant:
		return nil, invalid("Tenant", "must be empty or match the client's tenant")
	}
	return &tenant, checkText("Tenant", tenant, MaxTenantBytes)
}

// PauseChannel keeps workers from claiming jobs of a channel until ResumeChannel; what is claimed already goes on. It
// holds for all tenants, so a client made by ForTenant may not.
func (c *Client) PauseChannel(ctx context.Context, channel Channel, op Operation) error {
	return c.setPaused(ctx, channel, true, op)
}

// ResumeChannel undoes PauseChannel. Resuming a channel that is not paused changes nothing.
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

// Erased is what EraseRecipient did.
type Erased struct {
	Cancelled int // live jobs that were cancelled
	Erased    int // jobs that lost their recipient, payload and error texts, the cancelled ones among them
	// InFlight are jobs that are left, since a worker holds them or held them a moment ago. They end within their lease;
	// call again then.
	InFlight int
}

// eraseBatch bounds one transaction of an erasure.
const eraseBatch = 500

// EraseRecipient removes what is personal of a recipient's jobs: waiting ones are cancelled, and every finished one
// loses recipient, payload, error texts and the provider's id, and can't be redriven. What happened to them, their keys
// and the events, which name no recipient, stay. It goes by the RecipientKeys of all channels, whatever form the recipient is
// written in, in bounded transactions, and can be called again after an error. A zero Erased means that there was nothing of this
// recipient.
func (c *Client) EraseRecipient(ctx context.Context, recipient string) (Erased, error) {
	var total Erased
	if c.broken != nil {
		return total, c.broken
	}
	keys, err := c.recipientKeys(ctx, c.pool, c.tenant, "", recipient, 0)
	all := make([]store.Erasure, len(keys))
	for i, key := range keys {
		all[i] = store.Erasure{Of: key, Tenant: c.tenant}
		if err == nil {
			err = c.erase(ctx, &all[i], &total)
		}
	}
	if err == nil {
		err = c.inTx(ctx, func(q store.Querier) (err error) {
			total.InFlight, err = c.store.EraseEnd(ctx, q, all, c.tenant, total.Erased)
			return err
		})
	}
	if err != nil {
		return total, databaseError("erase", err)
	}
	c.log.Info("recipient.erased", "cancelled", total.Cancelled, "erased", total.Erased, "inFlight", total.InFlight)
	return total, nil
}

// erase walks the jobs, again and again until nothing is left to do: a job may have ended behind it. It adds what it did to total.
func (c *Client) erase(ctx context.Context, e *store.Erasure, total *Erased) error {
	for {
		if err := c.cancelWaiting(ctx, e, total); err != nil {
			return err
		}
		before := total.Erased
		if err := c.eraseFinished(ctx, e, total); err != nil || total.Erased == before {
			return err
		}
	}
}

func (c *Client) cancelWaiting(ctx context.Context, e *store.Erasure, total *Erased) error {
	for after := uuid.Nil; ; {
		found, err := c.store.Waiting(ctx, c.pool, e, after, eraseBatch)
		if err != nil || len(found) == 0 {
			return err
		}
		var n int
		err = c.inPieces(ctx, len(found), func(q store.Querier, limit int) (err error) {
			after = found[limit-1]
			n, err = c.store.CancelForErasure(ctx, q, found[:limit])
			return err
		})
		if err != nil {
			return err
		}
		total.Cancelled += n
	}
}

func (c *Client) eraseFinished(ctx context.Context, e *store.Erasure, total *Erased) error {
	for after := uuid.Nil; ; {
		var n int
		var last uuid.UUID
		err := c.inPieces(ctx, eraseBatch, func(q store.Querier, limit int) (err error) {
			n, last, err = c.store.EraseFinished(ctx, q, e, after, limit)
			return err
		})
		if err != nil || n == 0 {
			return err
		}
		total.Erased, after = total.Erased+n, last
	}
}

// inTx runs do in a READ COMMITTED transaction and repeats it on a conflict with another one.
func (c *Client) inTx(ctx context.Context, do func(q store.Querier) error) error {
	if c.broken != nil {
		return c.broken
	}
	return retryConflicts(ctx, func() error { return store.InTx(ctx, c.pool, do) })
}

// inPieces is inTx for what can be done in smaller pieces, where the role's statement_timeout leaves no time for limit at once.
func (c *Client) inPieces(ctx context.Context, limit int, do func(q store.Querier, limit int) error) error {
	for {
		err := c.inTx(ctx, func(q store.Querier) error { return do(q, limit) })
		if !store.TookTooLong(err) || limit == 1 || ctx.Err() != nil {
			return err
		}
		limit = max(1, limit/4)
	}
}

// tell logs an operator's action on one job.
func (c *Client) tell(err error, event string, job Job, op Operation) {
	switch {
	case err == nil:
		c.log.Info(event, "jobId", job.ID, "actor", op.Actor)
	case errors.Is(err, ErrNotCancellable), errors.Is(err, ErrNotRedrivable):
		c.log.Info(event+"_refused", "jobId", job.ID, "status", job.Status, "actor", op.Actor)
	}
}

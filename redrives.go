package notifyq

import (
	"context"
	"time"

	"github.com/google/uuid"

	"github.com/notifyq/notifyq/internal/store"
)

// StartRedriveParams selects jobs for [Client.StartRedrive]. A job must match all filters. The zero value redrives all
// dead letters immediately.
type StartRedriveParams struct {
	// Status is StatusDeadLettered (the default) or StatusFailed.
	Status  Status
	Channel Channel
	// Recipient is matched by its RecipientKey.
	Recipient string
	Tenant    string
	// Since (inclusive) and Until (exclusive) filter by the time the job finished.
	Since, Until time.Time
	// Error selects jobs with a similar error. Pass a Job.LastError or a FailureKind.Error.
	Error string
	// CreatedSince, CreatedUntil and ErrorContains select the same jobs as Since, Until and ErrorContains in
	// [ListParams]. Workers of earlier releases do not run a redrive with these three filters.
	CreatedSince, CreatedUntil time.Time
	ErrorContains              string
	// PerSecond limits the redrive rate, up to 1,000,000. Jobs are requeued shortly before they are due, so the
	// remainder can still be paused or cancelled. Zero means no limit.
	PerSecond float64
	// DryRun counts the matching jobs without redriving them.
	DryRun    bool
	Operation Operation
}

// Redrive is a background task that redrives any number of jobs. Any worker can run it, and another takes over after a
// crash. It covers only jobs that finished before it started, so a job that fails again is not redriven twice.
type Redrive struct {
	ID    uuid.UUID // uuid.Nil after a dry run
	State RedriveState
	// Failure describes the error if State is RedriveFailed.
	Failure string
	// Total is the number of jobs that matched at the start. Counting stops after two seconds; More then reports that
	// Total is a lower bound.
	Total int
	More  bool
	// Done is the number of jobs requeued so far. It can end below Total if jobs expire, are erased or are redriven
	// separately in the meantime.
	Done int

	Status    Status
	Channel   Channel // empty means no filter, as for Tenant and Error
	Tenant    string
	Error     string
	Since     time.Time
	Until     time.Time
	PerSecond float64

	CreatedSince, CreatedUntil time.Time
	ErrorContains              string

	StartedAt time.Time
	EndedAt   time.Time // zero until it is done or cancelled
	StartedBy Operation
	// ChangedBy records the last pause, resume or cancellation. It is zero for a tenant-scoped client.
	ChangedBy Operation
}

// RedriveState is the state of a background redrive.
type RedriveState string

// Redrive states. RedriveDone and RedriveCancelled are terminal.
const (
	RedriveCounted   RedriveState = "counted" // result of a dry run; nothing was started
	RedriveRunning   RedriveState = "running"
	RedrivePaused    RedriveState = "paused"
	RedriveFailed    RedriveState = "failed" // stopped at a job; ResumeRedrive continues after that job
	RedriveDone      RedriveState = "done"
	RedriveCancelled RedriveState = "cancelled"
)

// countingFor limits the initial count, which blocks the caller.
const countingFor = 2 * time.Second

// StartRedrive counts the jobs that match p and starts a background redrive, which workers carry out. Use
// [Client.GetRedrive] to follow its progress.
func (c *Client) StartRedrive(ctx context.Context, p StartRedriveParams) (Redrive, error) {
	r, err := c.newRedrive(ctx, &p)
	if err != nil {
		return Redrive{}, err
	}
	if r.Total, r.More, err = c.store.CountChosen(ctx, c.pool, &r.Choice, countingFor); err != nil {
		return Redrive{}, databaseError("start a redrive", err)
	}
	if p.DryRun {
		r.State = string(RedriveCounted)
		return c.redriveFromRow(&r), nil
	}
	err = c.inTx(ctx, func(q store.Querier) error {
		started, err := c.store.StartRedrive(ctx, q, &r)
		if err == nil {
			r = started
		}
		return err
	})
	if err != nil {
		return Redrive{}, databaseError("start a redrive", err)
	}
	c.log.Info("redrive.started", "redriveId", r.ID, "total", r.Total, "actor", p.Operation.Actor)
	c.redrives.wake()
	return c.redriveFromRow(&r), nil
}

// newRedrive validates p and builds the redrive's row, without the count.
func (c *Client) newRedrive(ctx context.Context, p *StartRedriveParams) (r store.Redrive, err error) {
	bulk, err := c.bulk(ctx, RedriveParams{
		Status: p.Status, Recipient: p.Recipient, Tenant: p.Tenant, Since: p.Since, PerSecond: p.PerSecond, Operation: p.Operation, Limit: 1,
	})
	if err != nil {
		return r, err
	}
	r = store.Redrive{
		Choice:    store.Choice{Bulk: bulk, Channel: string(p.Channel), Before: p.Until},
		Owner:     c.tenant,
		PerSecond: p.PerSecond, By: store.By{Actor: p.Operation.Actor, Reason: p.Operation.Reason},
	}
	if p.Channel != "" {
		if err := checkChannel("Channel", p.Channel); err != nil {
			return r, err
		}
	}
	if err := checkTime("Until", p.Until); err != nil {
		return r, err
	}
	if !p.Until.IsZero() && !p.Until.After(p.Since) {
		return r, invalid("Until", "must be after Since")
	}
	if r.Created, err = period("CreatedSince", "CreatedUntil", p.CreatedSince, p.CreatedUntil); err != nil {
		return r, err
	}
	r.ErrorFilter, err = errorFilter(p.Error, p.ErrorContains)
	return r, err
}

func (c *Client) redriveFromRow(r *store.Redrive) Redrive {
	out := Redrive{
		ID: r.ID, State: RedriveState(r.State), Failure: r.Failure, Total: r.Total, More: r.More, Done: r.Done,
		Status: statuses[r.Status], Channel: Channel(r.Channel), Error: r.Kind, Since: utc(r.Since), Until: utc(r.Before), PerSecond: r.PerSecond,
		StartedAt: utc(r.StartedAt), EndedAt: utc(r.EndedAt), StartedBy: Operation(r.By),
		CreatedSince: utc(r.Created.Since), CreatedUntil: utc(r.Created.Until), ErrorContains: r.Contains,
	}
	if c.tenant == nil {
		out.ChangedBy = Operation(r.ChangedBy)
	}
	if r.Tenant != nil {
		out.Tenant = *r.Tenant
	}
	return out
}

// GetRedrive returns the redrive with the given ID, or [ErrNotFound]. A tenant-scoped client sees only redrives started
// by clients of the same tenant.
func (c *Client) GetRedrive(ctx context.Context, id uuid.UUID) (r Redrive, err error) {
	if c.broken != nil {
		return Redrive{}, c.broken
	}
	r, err = c.redrive(ctx, c.pool, id)
	return r, databaseError("get a redrive", err)
}

func (c *Client) redrive(ctx context.Context, q store.Querier, id uuid.UUID) (Redrive, error) {
	row, ok, err := c.store.RedriveByID(ctx, q, id, c.tenant)
	if err == nil && !ok {
		err = ErrNotFound
	}
	if err != nil {
		return Redrive{}, err
	}
	return c.redriveFromRow(&row), nil
}

// Redrives returns up to 1,000 redrives, newest first. A tenant-scoped client sees only redrives started by clients of
// the same tenant.
func (c *Client) Redrives(ctx context.Context) ([]Redrive, error) {
	if c.broken != nil {
		return nil, c.broken
	}
	rows, err := c.store.Redrives(ctx, c.pool, c.tenant)
	all := make([]Redrive, len(rows))
	for i := range rows {
		all[i] = c.redriveFromRow(&rows[i])
	}
	return all, databaseError("list redrives", err)
}

// PauseRedrive pauses a redrive until [Client.ResumeRedrive] is called. Jobs that are already requeued are still
// delivered. A paused or failed redrive is returned unchanged. A finished redrive is returned with [ErrRedriveOver].
func (c *Client) PauseRedrive(ctx context.Context, id uuid.UUID, op Operation) (Redrive, error) {
	return c.changeRedrive(ctx, id, RedrivePaused, op, RedriveRunning)
}

// ResumeRedrive resumes a paused or failed redrive. A running redrive is returned unchanged. A finished redrive is
// returned with [ErrRedriveOver].
func (c *Client) ResumeRedrive(ctx context.Context, id uuid.UUID, op Operation) (Redrive, error) {
	r, err := c.changeRedrive(ctx, id, RedriveRunning, op, RedrivePaused, RedriveFailed)
	if err == nil {
		c.redrives.wake()
	}
	return r, err
}

// CancelRedrive stops a redrive permanently. Jobs that are already requeued stay in the queue. A cancelled redrive is
// returned unchanged. A completed redrive is returned with [ErrRedriveOver].
func (c *Client) CancelRedrive(ctx context.Context, id uuid.UUID, op Operation) (Redrive, error) {
	return c.changeRedrive(ctx, id, RedriveCancelled, op, RedriveRunning, RedrivePaused, RedriveFailed)
}

func (c *Client) changeRedrive(ctx context.Context, id uuid.UUID, to RedriveState, op Operation, from ...RedriveState) (r Redrive, err error) {
	if err := checkOperation(op); err != nil {
		return Redrive{}, err
	}
	words := make([]string, len(from))
	for i, state := range from {
		words[i] = string(state)
	}
	changed := false
	err = c.inTx(ctx, func(q store.Querier) error {
		if changed, err = c.store.ChangeRedrive(ctx, q, id, c.tenant, words, string(to), store.By(op)); err != nil {
			return err
		}
		if r, err = c.redrive(ctx, q, id); err == nil && r.State != to && !r.EndedAt.IsZero() {
			err = ErrRedriveOver
		}
		return err
	})
	if err == nil && changed {
		c.log.Info("redrive.changed", "redriveId", id, "state", to, "done", r.Done, "actor", op.Actor)
	}
	return r, databaseError("change a redrive", err)
}

package notifyq

import (
	"context"
	"time"

	"github.com/google/uuid"

	"github.com/notifyq/notifyq/internal/base/errorkind"
	"github.com/notifyq/notifyq/internal/store"
)

// StartRedriveParams choose the jobs of a redrive of any number. All that is given holds together; the zero value means every DEAD_LETTERED
// job, due now.
type StartRedriveParams struct {
	// Status is StatusDeadLettered, which is the default, or StatusFailed.
	Status  Status
	Channel Channel
	// Recipient, in whatever form.
	Recipient string
	Tenant    string
	// Since and Until narrow down when the jobs ended: at Since or later, and before Until.
	Since, Until time.Time
	// Error is the LastError of a job, or a FailureKind's: only jobs with an error of that kind are taken.
	Error string
	// PerSecond spaces the due times. The jobs go back to the queue not long before they are due, so that the rest can still be stopped. Zero
	// sends all back as fast as it goes; at most 1,000,000.
	PerSecond float64
	// DryRun counts the jobs and does nothing.
	DryRun    bool
	Operation Operation
}

// Redrive is a redrive of any number of jobs. Workers do it, whichever are there, and go on after one that died. It takes what had ended when it
// was started, and nothing twice: what fails again stays so.
type Redrive struct {
	ID    uuid.UUID // uuid.Nil after a dry run
	State RedriveState
	// Failure is why it is RedriveFailed.
	Failure string
	// Total is how many jobs were chosen at the start, and More tells that there were still more: counting ends after two seconds.
	Total int
	More  bool
	// Done is how many went back to the queue. Some may not have had to: redriven by hand, expired or erased in the meantime.
	Done int

	Status    Status
	Channel   Channel // empty: of all, as with Tenant and Error
	Tenant    string
	Error     string
	Since     time.Time
	Until     time.Time
	PerSecond float64

	StartedAt time.Time
	EndedAt   time.Time // zero until it is done or cancelled
	StartedBy Operation
	// ChangedBy is who paused, resumed or cancelled it last. A client made by ForTenant is not told.
	ChangedBy Operation
}

// RedriveState is how a redrive stands.
type RedriveState string

// The states of a redrive. The last two are its end.
const (
	RedriveCounted   RedriveState = "counted" // by a dry run: there is no redrive
	RedriveRunning   RedriveState = "running"
	RedrivePaused    RedriveState = "paused"
	RedriveFailed    RedriveState = "failed" // at one job. ResumeRedrive goes on behind it
	RedriveDone      RedriveState = "done"
	RedriveCancelled RedriveState = "cancelled"
)

// countingFor bounds the count at the start of a redrive, for which people wait.
const countingFor = 2 * time.Second

// StartRedrive counts the jobs that p chooses, and has workers redrive them.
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

// newRedrive is the row of a redrive that has not been counted yet.
func (c *Client) newRedrive(ctx context.Context, p *StartRedriveParams) (r store.Redrive, err error) {
	bulk, err := c.bulk(ctx, RedriveParams{
		Status: p.Status, Recipient: p.Recipient, Tenant: p.Tenant, Since: p.Since, PerSecond: p.PerSecond, Operation: p.Operation, Limit: 1,
	})
	if err != nil {
		return r, err
	}
	r = store.Redrive{
		Choice:    store.Choice{Bulk: bulk, Channel: string(p.Channel), Before: p.Until, Kind: errorkind.Of(p.Error), KindOf: errorkind.Of},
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
	if p.Error != "" {
		return r, checkName("Error", r.Kind, errorkind.MaxBytes)
	}
	return r, nil
}

func (c *Client) redriveFromRow(r *store.Redrive) Redrive {
	out := Redrive{
		ID: r.ID, State: RedriveState(r.State), Failure: r.Failure, Total: r.Total, More: r.More, Done: r.Done,
		Status: statuses[r.Status], Channel: Channel(r.Channel), Error: r.Kind, Since: utc(r.Since), Until: utc(r.Before), PerSecond: r.PerSecond,
		StartedAt: utc(r.StartedAt), EndedAt: utc(r.EndedAt), StartedBy: Operation(r.By),
	}
	if c.tenant == nil {
		out.ChangedBy = Operation(r.ChangedBy)
	}
	if r.Tenant != nil {
		out.Tenant = *r.Tenant
	}
	return out
}

// GetRedrive reads one redrive: ErrNotFound if there is none, or if a client made by ForTenant did not start it for its own tenant.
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

// Redrives lists up to 1,000 redrives, the latest first. A client made by ForTenant sees those that its tenant's clients started.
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

// PauseRedrive keeps workers from a redrive until ResumeRedrive. What went back to the queue is delivered. One that is paused already, or
// has failed, is returned unchanged, and one that has ended with ErrRedriveOver.
func (c *Client) PauseRedrive(ctx context.Context, id uuid.UUID, op Operation) (Redrive, error) {
	return c.changeRedrive(ctx, id, RedrivePaused, op, RedriveRunning)
}

// ResumeRedrive lets workers go on with a redrive that is paused or has failed. One that runs is returned unchanged, and one that has ended
// with ErrRedriveOver.
func (c *Client) ResumeRedrive(ctx context.Context, id uuid.UUID, op Operation) (Redrive, error) {
	r, err := c.changeRedrive(ctx, id, RedriveRunning, op, RedrivePaused, RedriveFailed)
	if err == nil {
		c.redrives.wake()
	}
	return r, err
}

// CancelRedrive ends a redrive. What went back to the queue stays there. One that is cancelled already is returned unchanged, and one that is
// done with ErrRedriveOver.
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

package redrives

import (
	"context"

	"github.com/google/uuid"

	"github.com/notifyq/notifyq/internal/action"
	"github.com/notifyq/notifyq/internal/operate/jobs"
	"github.com/notifyq/notifyq/internal/store"
	"github.com/notifyq/notifyq/notifyqtype"
)

// Start implements notifyq.Client.StartRedrive.
func Start(ctx context.Context, c *action.Client, p notifyqtype.StartRedriveParams) (notifyqtype.Redrive, error) {
	row, err := newRedrive(ctx, c, &p)
	if err != nil {
		return notifyqtype.Redrive{}, err
	}

	count, more, err := c.Store.CountChosen(ctx, c.Pool, &row.Choice, action.MaxScanTime)
	if err != nil {
		return notifyqtype.Redrive{}, action.DatabaseError("start a redrive", err)
	}

	row.Total = count.Jobs
	row.More = more

	target := c.WarningTarget(p.Tenant, p.Channel)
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
		c.Warn(ctx, "start a redrive", target)
		row.State = string(notifyqtype.RedriveCounted)
		return redriveFromRow(c, &row), nil
	}

	return action.Perform(ctx, c, action.OwnTx, action.Action[notifyqtype.Redrive]{
		Name: "start a redrive",
		Op:   p.Operation,
		Run: func(q store.Querier) (notifyqtype.Redrive, error) {
			if err := c.Store.LockRedriveStart(ctx, q, &row, c.Options.AsOf); err != nil {
				return notifyqtype.Redrive{}, err
			}

			var started store.Redrive
			err := c.Store.WithinCap(ctx, q, store.CapRedrives, []string{c.TenantName()}, func() (err error) {
				started, err = c.Store.StartRedrive(ctx, q, &row)
				return err
			})
			if err != nil {
				return notifyqtype.Redrive{}, err
			}
			return redriveFromRow(c, &started), nil
		},
		OnCommit: func(r notifyqtype.Redrive) {
			c.Log.Info("redrive.started", "redriveId", r.ID, "total", r.Total, "actor", p.Operation.Actor)
			c.Warn(ctx, "start a redrive", target)
		},
		Wakes: c.RedriveWakers,
	})
}

// newRedrive validates p and builds the redrive's row, without the count.
func newRedrive(ctx context.Context, c *action.Client, p *notifyqtype.StartRedriveParams) (store.Redrive, error) {
	bulk, err := redriveFilter(ctx, c, notifyqtype.RedriveParams{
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
		Owner:     c.Tenant,
		PerSecond: p.PerSecond,
		By:        p.Operation,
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

	if asOf := c.Options.AsOf; !asOf.IsZero() && (row.Before.IsZero() || asOf.Before(row.Before)) {
		row.Before = asOf
	}

	row.Created, err = jobs.ParsePeriod("CreatedSince", "CreatedUntil", p.CreatedSince, p.CreatedUntil)
	if err != nil {
		return row, err
	}

	row.ErrorFilter, err = jobs.ErrorFilter(p.Error, p.ErrorContains)
	return row, err
}

func redriveFromRow(c *action.Client, row *store.Redrive) notifyqtype.Redrive {
	out := notifyqtype.Redrive{
		ID:            row.ID,
		State:         notifyqtype.RedriveState(row.State),
		Failure:       row.Failure,
		Total:         row.Total,
		More:          row.More,
		Done:          row.Done,
		Status:        store.Statuses[row.Status],
		Channel:       notifyqtype.Channel(row.Channel),
		Error:         row.Kind,
		Since:         action.UTC(row.Since),
		Until:         action.UTC(row.Before),
		PerSecond:     row.PerSecond,
		StartedAt:     action.UTC(row.StartedAt),
		EndedAt:       action.UTC(row.EndedAt),
		StartedBy:     row.By,
		CreatedSince:  action.UTC(row.Created.Since),
		CreatedUntil:  action.UTC(row.Created.Until),
		ErrorContains: row.Contains,
	}

	if c.Tenant == nil {
		out.ChangedBy = row.ChangedBy
	}
	if row.Tenant != nil {
		out.Tenant = *row.Tenant
	}
	return out
}

// Get implements notifyq.Client.GetRedrive.
func Get(ctx context.Context, c *action.Client, id uuid.UUID) (r notifyqtype.Redrive, err error) {
	if c.ScopeErr != nil {
		return notifyqtype.Redrive{}, c.ScopeErr
	}
	r, err = loadRedrive(ctx, c, c.Pool, id)
	return r, action.DatabaseError("get a redrive", err)
}

func loadRedrive(ctx context.Context, c *action.Client, q store.Querier, id uuid.UUID) (notifyqtype.Redrive, error) {
	row, ok, err := c.Store.RedriveByID(ctx, q, id, c.Tenant)
	if err != nil {
		return notifyqtype.Redrive{}, err
	}
	if !ok {
		return notifyqtype.Redrive{}, notifyqtype.ErrNotFound
	}
	return redriveFromRow(c, &row), nil
}

// List implements notifyq.Client.Redrives.
func List(ctx context.Context, c *action.Client) ([]notifyqtype.Redrive, error) {
	if c.ScopeErr != nil {
		return nil, c.ScopeErr
	}

	rows, err := c.Store.Redrives(ctx, c.Pool, c.Tenant)
	convert := func(row *store.Redrive) notifyqtype.Redrive { return redriveFromRow(c, row) }
	return action.FromRows(rows, convert), action.DatabaseError("list redrives", err)
}

// Change pauses, resumes or cancels a redrive that is in one of the states from.
func Change(
	ctx context.Context, c *action.Client, id uuid.UUID, to notifyqtype.RedriveState, op notifyqtype.Operation,
	from ...notifyqtype.RedriveState,
) (notifyqtype.Redrive, error) {
	states := make([]string, len(from))
	for i, state := range from {
		states[i] = string(state)
	}

	changed := false
	return action.Perform(ctx, c, action.OwnTx, action.Action[notifyqtype.Redrive]{
		Name:  "change a redrive",
		Op:    op,
		Owner: c.TenantName(),
		Run: func(q store.Querier) (notifyqtype.Redrive, error) {
			if to != notifyqtype.RedriveCancelled { // a cancellation is right after any other change
				if err := c.Store.LockRedrive(ctx, q, id, c.Tenant, c.Options.AsOf); err != nil {
					return notifyqtype.Redrive{}, err
				}
			}

			var err error
			changed, err = c.Store.ChangeRedrive(ctx, q, id, c.Tenant, states, string(to), op)
			if err != nil {
				return notifyqtype.Redrive{}, err
			}

			r, err := loadRedrive(ctx, c, q, id)
			if err != nil {
				return notifyqtype.Redrive{}, err
			}
			if r.State != to && !r.EndedAt.IsZero() {
				return r, notifyqtype.ErrRedriveOver
			}
			if !changed && !c.Options.AsOf.IsZero() {
				return notifyqtype.Redrive{}, store.ErrNoEffect
			}
			return r, nil
		},
		OnCommit: func(r notifyqtype.Redrive) {
			if changed {
				c.Log.Info("redrive.changed", "redriveId", id, "state", to, "done", r.Done, "actor", op.Actor)
			}
			if to == notifyqtype.RedriveRunning {
				c.RedriveWakers.Wake(ctx)
			}
		},
	})
}

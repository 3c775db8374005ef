// Package inspect explains jobs, and reads the health, the statistics and the audit log of the queue.
package inspect

import (
	"context"

	"github.com/google/uuid"

	"github.com/notifyq/notifyq/internal/action"
	"github.com/notifyq/notifyq/internal/diagnose"
	"github.com/notifyq/notifyq/internal/operate/jobs"
	"github.com/notifyq/notifyq/notifyqtype"
)

// Explain implements notifyq.Client.Explain.
func Explain(ctx context.Context, c *action.Client, id uuid.UUID) (notifyqtype.Explanation, error) {
	if c.ScopeErr != nil {
		return notifyqtype.Explanation{}, c.ScopeErr
	}

	row, found, err := c.DiagnosticReader().Explain(ctx, id)
	if err != nil {
		return notifyqtype.Explanation{}, action.DatabaseError("explain", err)
	}
	if row == nil {
		return notifyqtype.Explanation{}, notifyqtype.ErrNotFound
	}

	causes := make([]notifyqtype.Cause, len(found))
	for i, f := range found {
		causes[i] = notifyqtype.Cause{
			Code:    notifyqtype.CauseCode(f.Code),
			Text:    f.Text,
			Do:      f.Do,
			Command: f.Command,
			Until:   action.UTC(f.Until),
			By:      f.By,
			Reason:  f.Reason,
			JobID:   f.JobID,
			EventID: f.EventID,
		}
	}

	return notifyqtype.Explanation{Job: jobs.Visible(c, row), Causes: causes}, nil
}

// Holds implements notifyq.Client.Holds.
func Holds(ctx context.Context, c *action.Client) ([]notifyqtype.Hold, error) {
	if err := c.CheckUnscoped("holds can span tenants"); err != nil {
		return nil, err
	}

	rows, err := c.Store.Holds(ctx, c.Pool)
	if err != nil {
		return nil, action.DatabaseError("holds", err)
	}

	holds := make([]notifyqtype.Hold, len(rows))
	for i := range rows {
		h := diagnose.HoldFromRow(&rows[i])
		holds[i] = notifyqtype.Hold{
			Channel:     notifyqtype.Channel(h.Channel),
			Scope:       notifyqtype.Scope(h.Scope),
			AllTenants:  h.AllTenants,
			Tenant:      h.Tenant,
			Destination: h.Destination,
			CircuitOpen: h.CircuitOpen,
			Cause:       h.Cause,
			JobID:       h.JobID,
			Since:       action.UTC(h.Since),
			ProbeAt:     action.UTC(h.ProbeAt),
			Provider:    h.Provider,
			FailedOver:  h.FailedOver,
		}
	}

	return holds, nil
}

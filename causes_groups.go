package notifyq

import (
	"context"
	"slices"

	"github.com/google/uuid"

	"github.com/notifyq/notifyq/internal/base/shell"
	"github.com/notifyq/notifyq/internal/store"
)

// withGroupCause adds a cancellation or a group's pause to the causes of an unfinished job.
func (c *Client) withGroupCause(ctx context.Context, job *store.Job, causes []Cause) ([]Cause, error) {
	if job.Status > store.StatusProcessing {
		return causes, nil
	}
	g := store.GroupKey{Tenant: job.Tenant, Name: job.Group}
	stops, err := c.store.Stops(ctx, c.pool, []store.GroupKey{g}, []uuid.UUID{job.ID})
	if err != nil {
		return nil, err
	}
	var first Cause
	switch pending := job.Status == store.StatusPending; {
	case stops.Cancelled(g, job.ID) && pending:
		return []Cause{{Code: CauseCancelling, Text: "The job will not be sent. A worker will mark it as cancelled."}}, nil
	case stops.Cancelled(g, job.ID):
		first = Cause{Code: CauseCancelling, Text: "The job was cancelled after a worker claimed it. This attempt may still send it, but there will be no further attempt."}
	case pending && !stops.PausedAt(g).IsZero():
		first = Cause{
			Code: CauseGroupPaused, Text: "The job's group was paused at " + clock(stops.PausedAt(g)) + ".",
			Do: "Resume or cancel the group.", Command: resumeGroupCommand(g),
		}
	case job.WaitsFor == store.WaitsForGroup:
		first = Cause{Code: CauseGroupPaused, Text: "The job's group is being resumed. A worker will make the job due."}
	default:
		return causes, nil
	}
	causes = slices.DeleteFunc(causes, func(other Cause) bool { // a paused job has no place in the queue
		return other.Code == CauseNext || other.Code == CauseBehind || (job.WaitsFor == store.WaitsForGroup && !other.Until.IsZero())
	})
	return slices.Insert(causes, 0, first), nil
}

func resumeGroupCommand(g store.GroupKey) string {
	command := "notifyq group resume "
	if g.Tenant != "" {
		command += "-tenant " + shell.Join(g.Tenant) + " "
	}
	if g.Name[0] == '-' {
		command += "-- "
	}
	return command + shell.Join(g.Name)
}

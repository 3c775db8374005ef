package group

import (
	"context"
	"maps"
	"slices"
	"time"

	"github.com/google/uuid"
	"github.com/jackc/pgx/v5/pgxpool"

	"github.com/notifyq/notifyq/internal/policy/presend"
	"github.com/notifyq/notifyq/internal/store"
	"github.com/notifyq/notifyq/notifyqtype"
)

// recheckAfter is a paused job's delay if its group is locked, or was resumed before the verdict is recorded. Otherwise the
// job waits until the group is resumed.
const recheckAfter = time.Second

// Check implements presend.Check.
type Check struct {
	Store *store.Store
	Pool  *pgxpool.Pool
}

// Applies reports whether the job has a group, or was cancelled during an earlier claim or before a redrive.
func (Check) Applies(job *store.Claimed) bool {
	return job.Group != "" || job.CancelRequested || job.Withdrawn != ""
}

// Decide stops cancelled jobs and the jobs of paused groups.
func (c Check) Decide(ctx context.Context, _ time.Time, jobs []*presend.Job) error {
	groups := make(map[store.GroupKey]bool)
	ids := make([]uuid.UUID, len(jobs))
	for i, j := range jobs {
		groups[keyOf(j)] = true
		ids[i] = j.ID
	}

	stops, err := c.Store.Stops(ctx, c.Pool, slices.Collect(maps.Keys(groups)), ids)
	if err != nil {
		return err
	}

	for _, j := range jobs {
		switch {
		case j.Withdrawn != "":
			j.Verdict = presend.Verdict{Action: presend.Cancel, Reason: j.Withdrawn}
		case stops.Cancelled(keyOf(j), j.ID): // a marked job's own reason takes precedence when it is recorded
			j.Verdict = presend.Verdict{Action: presend.Cancel, Reason: notifyqtype.ReasonGroupCancelled}
		case !stops.PausedAt(keyOf(j)).IsZero():
			j.Verdict = presend.Verdict{Action: presend.Wait, Reason: store.WaitsForGroup, Delay: recheckAfter}
		}
	}

	return nil
}

func keyOf(j *presend.Job) store.GroupKey { return store.GroupKey{Tenant: j.Tenant, Name: j.Group} }

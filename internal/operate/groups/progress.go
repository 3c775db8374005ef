package groups

import (
	"cmp"
	"context"
	"math"
	"strings"
	"time"

	"github.com/notifyq/notifyq/internal/action"
	"github.com/notifyq/notifyq/internal/diagnose"
	"github.com/notifyq/notifyq/internal/policy/group"
	"github.com/notifyq/notifyq/internal/store"
	"github.com/notifyq/notifyq/notifyqtype"
)

// Progress implements notifyq.Group.Progress.
func (g Group) Progress(ctx context.Context) (notifyqtype.GroupProgress, error) {
	if err := g.check(); err != nil {
		return notifyqtype.GroupProgress{}, err
	}

	match, err := g.find(ctx, g.client.Pool)
	if err != nil {
		return notifyqtype.GroupProgress{}, action.DatabaseError("group progress", err)
	}

	row, err := g.client.Store.GroupProgress(ctx, g.client.Pool, g.target.GroupKey)
	if err != nil {
		return notifyqtype.GroupProgress{}, action.DatabaseError("group progress", err)
	}

	items, err := g.client.Store.CountWaitingItems(ctx, g.client.Pool, store.ItemFilter{GroupKey: g.target.GroupKey}, math.MaxInt32)
	if err != nil {
		return notifyqtype.GroupProgress{}, action.DatabaseError("group progress", err)
	}

	// This count has no timeout of its own, because a group would look finished or missing without it.
	count, err := g.client.Store.CountWaitingRequests(ctx, g.client.Pool, store.RequestFilter{GroupKey: g.target.GroupKey})
	if err != nil && !store.MayNotCountRequests(err) {
		return notifyqtype.GroupProgress{}, action.DatabaseError("group progress", err)
	}

	requests := diagnose.CountedRequests(count, err)
	if requests.Count > 0 {
		if err := match.FindRequests(ctx, g.client.Store, g.client.Pool); err != nil {
			return notifyqtype.GroupProgress{}, action.DatabaseError("group progress", err)
		}
	}

	warning := strings.TrimSpace(match.Warning("") + " " + requests.Warning("A waiting request can add jobs until the group is cancelled."))
	if row.Total()+items == 0 && requests.Count <= 0 && match.PausedAt.IsZero() {
		return notifyqtype.GroupProgress{WaitingRequests: requests.Count, Warning: warning}, notifyqtype.ErrNotFound
	}

	byStatus := row.ByStatus
	progress := notifyqtype.GroupProgress{
		Total:              row.Total(),
		Pending:            byStatus[store.StatusPending],
		Processing:         byStatus[store.StatusProcessing],
		Sent:               byStatus[store.StatusSent],
		Failed:             byStatus[store.StatusFailed],
		DeadLettered:       byStatus[store.StatusDeadLettered],
		Cancelled:          byStatus[store.StatusCancelled],
		Digested:           row.Digested,
		InboxItems:         items,
		WaitingRequests:    requests.Count,
		PausedAt:           action.UTC(cmp.Or(match.PausedAt, match.PausedInAllTenantsAt)),
		Cancelling:         row.Cancelling,
		PausedInAllTenants: !match.PausedInAllTenantsAt.IsZero(),
		Tenants:            match.Tenants,
		Warning:            warning,
	}

	if row.Left == 0 || !progress.PausedAt.IsZero() || progress.Cancelling {
		return progress, nil
	}

	pauses, err := g.client.Store.GroupPauses(ctx, g.client.Pool, g.target.GroupKey)
	if err != nil {
		return notifyqtype.GroupProgress{}, action.DatabaseError("group progress", err)
	}

	if warning := group.PauseWarning(pauses); warning != "" {
		progress.Warning = strings.TrimSpace(progress.Warning + " " + warning)
		return progress, nil
	}

	progress.EstimatedEnd = estimateEnd(&row)
	return progress, nil
}

// estimateEnd extrapolates the group's recent rate, but returns no time before its last job is due.
func estimateEnd(p *store.GroupProgress) time.Time {
	wait := p.LastDue.Sub(p.Now)
	if p.Recent > 0 {
		perJob := float64(p.Now.Sub(p.RecentSince)) / float64(p.Recent)
		remaining := max(perJob, 0) * float64(p.Left)
		remaining = min(remaining, float64(notifyqtype.Horizon))
		wait = max(wait, time.Duration(remaining))
	}

	if wait <= 0 {
		return time.Time{}
	}

	return p.Now.Add(wait).UTC()
}

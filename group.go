package notifyq

import (
	"cmp"
	"context"
	"math"
	"strings"
	"time"

	"github.com/jackc/pgx/v5"

	"github.com/notifyq/notifyq/internal/action"
	"github.com/notifyq/notifyq/internal/base/timing"
	"github.com/notifyq/notifyq/internal/core"
	"github.com/notifyq/notifyq/internal/diagnose"
	"github.com/notifyq/notifyq/internal/policy/group"
	"github.com/notifyq/notifyq/internal/postgres/replica"
	"github.com/notifyq/notifyq/internal/store"
	"github.com/notifyq/notifyq/notifyqtype"
)

// Group controls the jobs that have the same Notification.Group, in one tenant or in all. See [docs/guides/campaigns.md].
//
// Resuming or cancelling updates the first 1,000 jobs in the call, and workers update the rest. With PollOnly, they
// start within RecoveryInterval.
//
// Two of a tenant's groups with over 100 jobs have a 1 in 256 chance of sharing a turn, and their jobs are then claimed
// in order of due time.
//
// [docs/guides/campaigns.md]: https://github.com/notifyq/notifyq/blob/main/docs/guides/campaigns.md
type Group struct {
	client *Client
	target group.Target
	err    error // an invalid choice of tenants
}

// Group returns the named group of the client's tenant. A group does not need to be created. An unscoped client
// addresses the default tenant; use [Group.InTenant] or [Group.InAllTenants] for the others.
func (c *Client) Group(name string) Group {
	key := store.GroupKey{Tenant: c.base().TenantName(), Name: name}
	unscoped := c.base().Tenant == nil
	return Group{client: c, target: group.Target{GroupKey: key, SeesAll: unscoped, Defaulted: unscoped}}
}

// InTenant returns the group of the same name in a tenant. The empty name is the default tenant. Unlike with
// [Client.ForTenant], warnings can name other tenants. A client of another tenant gets [ErrInvalid] from every call.
func (g Group) InTenant(tenant string) Group {
	g.target.Tenant = tenant
	g.target.Defaulted = false
	g.err = g.client.ForTenant(tenant).base().ScopeErr
	return g
}

// InAllTenants returns the group of the same name in every tenant, including the default tenant. Its Tx and SQLTx forms
// return [ErrInvalid], and so does every call of a tenant's client.
//
// A change is one transaction, with one audit entry. Unless it is a pause, it waits for open transactions that changed
// the group. It divides its first 1,000 jobs among the first 20 tenants. Its cost grows with the number of tenants, but
// not with their jobs.
func (g Group) InAllTenants() Group {
	g.target.Tenant = store.AllTenants
	g.target.Defaulted = false
	g.err = g.client.base().CheckUnscoped("this group covers all tenants")
	return g
}

// GroupCancellation is the result of [Group.Cancel]. See [notifyqtype.GroupCancellation].
type GroupCancellation = notifyqtype.GroupCancellation

// GroupPause is the result of [Group.SetPaused]. See [notifyqtype.GroupPause].
type GroupPause = notifyqtype.GroupPause

// SetPaused is like [Group.Pause] or [Group.Resume], but returns what matched. See also [Client.WithWarnings].
func (g Group) SetPaused(ctx context.Context, paused bool, op Operation) (GroupPause, error) {
	change := store.ResumeGroup
	if paused {
		change = store.PauseGroup
	}

	done, err := g.change(ctx, action.OwnTx, change, op)
	if err != nil {
		return GroupPause{}, err
	}
	return GroupPause{Paused: done.paused, Tenants: done.Tenants, Warning: done.Warning}, nil
}

// Pause stops the group's jobs, including jobs that are scheduled later, until the group is resumed or cancelled. No
// provider call starts more than two seconds after the commit.
func (g Group) Pause(ctx context.Context, op Operation) error {
	_, err := g.change(ctx, action.OwnTx, store.PauseGroup, op)
	return err
}

// PauseTx is like [Group.Pause] but runs in tx.
func (g Group) PauseTx(ctx context.Context, tx pgx.Tx, op Operation) error {
	_, err := g.change(ctx, action.PgxTx(tx), store.PauseGroup, op)
	return err
}

// PauseSQLTx is like [Group.PauseTx] but takes a database/sql transaction.
func (g Group) PauseSQLTx(ctx context.Context, tx SQLTx, op Operation) error {
	_, err := g.change(ctx, action.SQLTx(tx), store.PauseGroup, op)
	return err
}

// Resume ends a pause. Jobs that are not due yet keep their times. It has no effect if the group is not paused.
func (g Group) Resume(ctx context.Context, op Operation) error {
	_, err := g.change(ctx, action.OwnTx, store.ResumeGroup, op)
	return err
}

// ResumeTx is like [Group.Resume] but runs in tx. Workers start to resume the jobs after the first 1,000 within their
// RecoveryInterval.
func (g Group) ResumeTx(ctx context.Context, tx pgx.Tx, op Operation) error {
	_, err := g.change(ctx, action.PgxTx(tx), store.ResumeGroup, op)
	return err
}

// ResumeSQLTx is like [Group.ResumeTx] but takes a database/sql transaction.
func (g Group) ResumeSQLTx(ctx context.Context, tx SQLTx, op Operation) error {
	_, err := g.change(ctx, action.SQLTx(tx), store.ResumeGroup, op)
	return err
}

// Cancel cancels the group's unfinished jobs with [ReasonGroupCancelled], and ends a pause. No provider call starts more
// than two seconds after the commit. A call in progress is not interrupted, but its job gets no further attempt. Jobs
// that are scheduled after Cancel returns are sent as usual. It also removes the group's scheduled and paused inbox items.
//
// Requests from package forward that were written over 5 s before the call become cancelled jobs when they arrive.
func (g Group) Cancel(ctx context.Context, op Operation) (GroupCancellation, error) {
	return g.cancel(ctx, action.OwnTx, op)
}

// CancelTx is like [Group.Cancel] but runs in tx. The group and its cancelled jobs stay locked until tx ends.
func (g Group) CancelTx(ctx context.Context, tx pgx.Tx, op Operation) (GroupCancellation, error) {
	return g.cancel(ctx, action.PgxTx(tx), op)
}

// CancelSQLTx is like [Group.CancelTx] but takes a database/sql transaction.
func (g Group) CancelSQLTx(ctx context.Context, tx SQLTx, op Operation) (GroupCancellation, error) {
	return g.cancel(ctx, action.SQLTx(tx), op)
}

func (g Group) check() error {
	return cmp.Or(g.client.base().ScopeErr, g.err, action.CheckName("Group", g.target.Name, action.MaxGroupBytes))
}

// find looks up the group. It names other tenants only if both the client and the collector of warnings may see them.
func (g Group) find(ctx context.Context, q store.Querier) (group.Match, error) {
	if list := core.WarningsOf(ctx); list != nil && list.Tenant != nil {
		g.target.SeesAll = false
	}

	g.target.Advice = core.Advice(ctx, group.SelectTenants, group.SelectTenantsInConsole)
	return group.Find(ctx, g.client.base().Store, q, g.target)
}

func (g Group) cancel(ctx context.Context, tx action.Tx, op Operation) (GroupCancellation, error) {
	done, err := g.change(ctx, tx, store.CancelGroup, op)
	return done.GroupCancellation, err
}

// groupChange is the result of any change to a group.
type groupChange struct {
	GroupCancellation
	paused  bool
	suspect bool
}

func (g Group) change(ctx context.Context, tx action.Tx, change store.GroupAction, op Operation) (groupChange, error) {
	c := g.client
	if err := g.check(); err != nil {
		return groupChange{}, err
	}
	if tx != nil && g.target.Tenant == store.AllTenants {
		return groupChange{}, action.Invalid("tx", "must not be used with InAllTenants, because it would keep every tenant's group locked")
	}

	var match group.Match
	result, err := action.Perform(ctx, c.base(), tx, action.Action[groupChange]{
		Name: "change group",
		Op:   op,
		Run: func(q store.Querier) (groupChange, error) {
			var err error
			match, err = g.find(ctx, q)
			if err != nil {
				return groupChange{}, err
			}

			if !match.HasJobs {
				if err := c.base().Store.CheckNotMovedIfReadable(ctx, q, g.target.Tenant); err != nil {
					return groupChange{}, err
				}
			}
			if change == store.CancelGroup {
				if err := match.FindRequests(ctx, c.base().Store, q); err != nil {
					return groupChange{}, err
				}
			}
			return g.apply(ctx, q, &match, change, op)
		},
		OnCommit: func(done groupChange) {
			c.base().Log.Info("group.changed", "action", string(change), "actor", op.Actor)
			if change == store.ResumeGroup {
				c.base().JobWakers.Wake(ctx)
			}
			if done.More {
				c.base().RedriveWakers.Wake(ctx)
			}
		},
	})
	if err != nil {
		return groupChange{}, err
	}

	// Skip this check in a caller's transaction, which may hold the pool's last connection.
	if change == store.CancelGroup && tx == nil {
		checkCtx, cancel := context.WithTimeout(ctx, timing.WarningTimeout+c.base().Margins.Warning)
		defer cancel()

		if warning := match.CancelWarning(checkCtx, c.base().Store, c.base().Pool); warning != "" {
			result.Warning = strings.TrimSpace(result.Warning + " " + warning)
			result.suspect = true
		}
	}

	// Programs routinely cancel groups that may be gone. The result has that warning, so the log needs only probable mistakes.
	routine := change == store.CancelGroup && !result.suspect && core.WarningsOf(ctx) == nil
	if result.Warning != "" && !routine {
		core.Warn(ctx, c.base().Log, "change group", result.Warning)
	}
	return result, nil
}

// apply changes the group that match describes.
func (g Group) apply(
	ctx context.Context, q store.Querier, match *group.Match, change store.GroupAction, op Operation,
) (groupChange, error) {
	var capped []string

	// The cap on paused groups applies only to a tenant's own client. It must never stop an operator.
	if change == store.PauseGroup && g.client.base().Tenant != nil {
		capped = []string{g.target.Tenant}
	}

	if err := g.client.base().Store.LockGroupFor(ctx, q, g.target.GroupKey, change, g.client.base().Options.AsOf); err != nil {
		return groupChange{}, err
	}

	var swept store.Swept
	err := g.client.base().Store.WithinCap(ctx, q, store.CapPausedGroups, capped, func() (err error) {
		swept, err = g.client.base().Store.ChangeGroup(ctx, q, g.target.GroupKey, change, store.By(op))
		return err
	})
	if err != nil {
		return groupChange{}, err
	}

	return groupChange{
		GroupCancellation: GroupCancellation{
			Cancelled:  swept.Cancelled,
			InFlight:   swept.InFlight,
			More:       swept.More,
			InboxItems: swept.Items,
			Tenants:    match.Tenants,
			Warning:    match.Warning(change),
		},
		paused:  change == store.PauseGroup || match.StaysPaused(),
		suspect: match.Suspect(),
	}, nil
}

// GroupProgress counts a group's jobs by status. See [notifyqtype.GroupProgress].
type GroupProgress = notifyqtype.GroupProgress

// Progress returns the group's progress, or [ErrNotFound] if the group has no jobs, waiting inbox items or requests, and is
// not paused. It reads every job of the group, which takes a second or more for a million jobs.
func (g Group) Progress(ctx context.Context) (GroupProgress, error) {
	if err := g.check(); err != nil {
		return GroupProgress{}, err
	}

	match, err := g.find(ctx, g.client.base().Pool)
	if err != nil {
		return GroupProgress{}, action.DatabaseError("group progress", err)
	}

	row, err := g.client.base().Store.GroupProgress(ctx, g.client.base().Pool, g.target.GroupKey)
	if err != nil {
		return GroupProgress{}, action.DatabaseError("group progress", err)
	}

	items, err := g.client.base().Store.CountWaitingItems(ctx, g.client.base().Pool, store.ItemFilter{GroupKey: g.target.GroupKey}, math.MaxInt32)
	if err != nil {
		return GroupProgress{}, action.DatabaseError("group progress", err)
	}

	// This count has no timeout of its own, because a group would look finished or missing without it.
	count, err := g.client.base().Store.CountWaitingRequests(ctx, g.client.base().Pool, store.RequestFilter{GroupKey: g.target.GroupKey})
	if err != nil && !store.MayNotCountRequests(err) {
		return GroupProgress{}, action.DatabaseError("group progress", err)
	}

	requests := diagnose.CountedRequests(count, err)
	if requests.Count > 0 {
		if err := match.FindRequests(ctx, g.client.base().Store, g.client.base().Pool); err != nil {
			return GroupProgress{}, action.DatabaseError("group progress", err)
		}
	}

	warning := strings.TrimSpace(match.Warning("") + " " + requests.Warning("A waiting request can add jobs until the group is cancelled."))
	if row.Total()+items == 0 && requests.Count <= 0 && match.PausedAt.IsZero() {
		return GroupProgress{WaitingRequests: requests.Count, Warning: warning}, ErrNotFound
	}

	byStatus := row.ByStatus
	progress := GroupProgress{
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

	pauses, err := g.client.base().Store.GroupPauses(ctx, g.client.base().Pool, g.target.GroupKey)
	if err != nil {
		return GroupProgress{}, action.DatabaseError("group progress", err)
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
		remaining = min(remaining, float64(Horizon))
		wait = max(wait, time.Duration(remaining))
	}

	if wait <= 0 {
		return time.Time{}
	}

	return p.Now.Add(wait).UTC()
}

// ListGroupsParams holds the filters and pagination options for [Client.ListGroups]. See [notifyqtype.ListGroupsParams].
type ListGroupsParams = notifyqtype.ListGroupsParams

// GroupSummary describes one tenant's group. See [notifyqtype.GroupSummary].
type GroupSummary = notifyqtype.GroupSummary

var groupCursor = action.CursorFormat[store.GroupKey]{
	Marshal: func(g store.GroupKey) []byte { return []byte(g.Name + "\n" + g.Tenant) },
	Unmarshal: func(b []byte) (g store.GroupKey, ok bool) {
		g.Name, g.Tenant, ok = strings.Cut(string(b), "\n")
		if !ok || g.Name == "" {
			return g, false
		}
		return g, action.CheckText("", g.Name, action.MaxGroupBytes) == nil && action.CheckText("", g.Tenant, MaxTenantBytes) == nil
	},
}

// ListGroups returns a page of the groups that have jobs, ordered by name and then by tenant. The cost of a page does
// not depend on the number of groups or jobs.
func (c *Client) ListGroups(ctx context.Context, p ListGroupsParams) (page []GroupSummary, next string, err error) {
	if c.base().ScopeErr != nil {
		return nil, "", c.base().ScopeErr
	}

	tenant, err := c.base().TenantFilter(p.Tenant)
	if err != nil {
		return nil, "", err
	}
	if err := action.CheckText("Prefix", p.Prefix, action.MaxGroupBytes); err != nil {
		return nil, "", err
	}

	after, err := groupCursor.Decode(p.Cursor)
	if err != nil {
		return nil, "", err
	}

	p.Limit = cmp.Or(p.Limit, action.DefaultPageSize)
	if err := action.CheckPageSize(p.Limit); err != nil {
		return nil, "", err
	}

	var rows []store.ListedGroup
	err = c.base().Read(ctx, action.ReadTimeout, func(ctx context.Context, from replica.Server) (complete bool, err error) {
		rows, err = c.base().Store.ListGroups(ctx, from.Pool, action.TenantOrAll(tenant), p.Prefix, after, p.Limit+1)
		return true, err
	})
	if err != nil {
		return nil, "", action.DatabaseError("list groups", err)
	}

	rows, next = action.CutPage(rows, p.Limit, groupCursor, func(g *store.ListedGroup) store.GroupKey { return g.GroupKey })
	for _, g := range rows {
		page = append(page, GroupSummary{
			Name:      g.Name,
			Tenant:    g.Tenant,
			LastJobAt: store.TimeOf(g.LastJob),
			PausedAt:  action.UTC(g.PausedAt),
		})
	}
	return page, next, nil
}

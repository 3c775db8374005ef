package notifyq

import (
	"context"

	"github.com/jackc/pgx/v5"

	"github.com/notifyq/notifyq/internal/action"
	"github.com/notifyq/notifyq/internal/operate/groups"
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
type Group struct{ group groups.Group }

// Group returns the named group of the client's tenant. A group does not need to be created. An unscoped client
// addresses the default tenant; use [Group.InTenant] or [Group.InAllTenants] for the others.
func (c *Client) Group(name string) Group { return Group{group: groups.New(c.base(), name)} }

// InTenant returns the group of the same name in a tenant. The empty name is the default tenant. Unlike with
// [Client.ForTenant], warnings can name other tenants. A client of another tenant gets [ErrInvalid] from every call.
func (g Group) InTenant(tenant string) Group {
	return Group{group: g.group.InTenant(tenant)}
}

// InAllTenants returns the group of the same name in every tenant, including the default tenant. Its Tx and SQLTx forms
// return [ErrInvalid], and so does every call of a tenant's client.
//
// A change is one transaction, with one audit entry. Unless it is a pause, it waits for open transactions that changed
// the group. It divides its first 1,000 jobs among the first 20 tenants. Its cost grows with the number of tenants, but
// not with their jobs.
func (g Group) InAllTenants() Group {
	return Group{group: g.group.InAllTenants()}
}

// GroupCancellation is the result of [Group.Cancel]. See [notifyqtype.GroupCancellation].
type GroupCancellation = notifyqtype.GroupCancellation

// GroupPause is the result of [Group.SetPaused]. See [notifyqtype.GroupPause].
type GroupPause = notifyqtype.GroupPause

// SetPaused is like [Group.Pause] or [Group.Resume], but returns what matched. See also [Client.WithWarnings].
func (g Group) SetPaused(ctx context.Context, paused bool, op Operation) (GroupPause, error) {
	return g.group.SetPaused(ctx, paused, op)
}

// Pause stops the group's jobs, including jobs that are scheduled later, until the group is resumed or cancelled. No
// provider call starts more than two seconds after the commit.
func (g Group) Pause(ctx context.Context, op Operation) error {
	return g.group.Pause(ctx, action.OwnTx, op)
}

// PauseTx is like [Group.Pause] but runs in tx.
func (g Group) PauseTx(ctx context.Context, tx pgx.Tx, op Operation) error {
	return g.group.Pause(ctx, action.PgxTx(tx), op)
}

// PauseSQLTx is like [Group.PauseTx] but takes a database/sql transaction.
func (g Group) PauseSQLTx(ctx context.Context, tx SQLTx, op Operation) error {
	return g.group.Pause(ctx, action.SQLTx(tx), op)
}

// Resume ends a pause. Jobs that are not due yet keep their times. It has no effect if the group is not paused.
func (g Group) Resume(ctx context.Context, op Operation) error {
	return g.group.Resume(ctx, action.OwnTx, op)
}

// ResumeTx is like [Group.Resume] but runs in tx. Workers start to resume the jobs after the first 1,000 within their
// RecoveryInterval.
func (g Group) ResumeTx(ctx context.Context, tx pgx.Tx, op Operation) error {
	return g.group.Resume(ctx, action.PgxTx(tx), op)
}

// ResumeSQLTx is like [Group.ResumeTx] but takes a database/sql transaction.
func (g Group) ResumeSQLTx(ctx context.Context, tx SQLTx, op Operation) error {
	return g.group.Resume(ctx, action.SQLTx(tx), op)
}

// Cancel cancels the group's unfinished jobs with [ReasonGroupCancelled], and ends a pause. No provider call starts more
// than two seconds after the commit. A call in progress is not interrupted, but its job gets no further attempt. Jobs
// that are scheduled after Cancel returns are sent as usual. It also removes the group's scheduled and paused inbox items.
//
// Requests from package forward that were written over 5 s before the call become cancelled jobs when they arrive.
func (g Group) Cancel(ctx context.Context, op Operation) (GroupCancellation, error) {
	return g.group.Cancel(ctx, action.OwnTx, op)
}

// CancelTx is like [Group.Cancel] but runs in tx. The group and its cancelled jobs stay locked until tx ends.
func (g Group) CancelTx(ctx context.Context, tx pgx.Tx, op Operation) (GroupCancellation, error) {
	return g.group.Cancel(ctx, action.PgxTx(tx), op)
}

// CancelSQLTx is like [Group.CancelTx] but takes a database/sql transaction.
func (g Group) CancelSQLTx(ctx context.Context, tx SQLTx, op Operation) (GroupCancellation, error) {
	return g.group.Cancel(ctx, action.SQLTx(tx), op)
}

// GroupProgress counts a group's jobs by status. See [notifyqtype.GroupProgress].
type GroupProgress = notifyqtype.GroupProgress

// Progress returns the group's progress, or [ErrNotFound] if the group has no jobs, waiting inbox items or requests, and is
// not paused. It reads every job of the group, which takes a second or more for a million jobs.
func (g Group) Progress(ctx context.Context) (GroupProgress, error) {
	return g.group.Progress(ctx)
}

// ListGroupsParams holds the filters and pagination options for [Client.ListGroups]. See [notifyqtype.ListGroupsParams].
type ListGroupsParams = notifyqtype.ListGroupsParams

// GroupSummary describes one tenant's group. See [notifyqtype.GroupSummary].
type GroupSummary = notifyqtype.GroupSummary

// ListGroups returns a page of the groups that have jobs, ordered by name and then by tenant. The cost of a page does
// not depend on the number of groups or jobs.
func (c *Client) ListGroups(ctx context.Context, p ListGroupsParams) (page []GroupSummary, next string, err error) {
	return groups.List(ctx, c.base(), p)
}

// Package groups pauses, resumes, cancels and lists groups of jobs.
package groups

import (
	"cmp"
	"context"
	"strings"

	"github.com/notifyq/notifyq/internal/action"
	"github.com/notifyq/notifyq/internal/base/timing"
	"github.com/notifyq/notifyq/internal/base/warn"
	"github.com/notifyq/notifyq/internal/policy/group"
	"github.com/notifyq/notifyq/internal/store"
	"github.com/notifyq/notifyq/notifyqtype"
)

// Group is a group's name and tenants; see notifyq.Group.
type Group struct {
	client *action.Client
	target group.Target
	err    error // an invalid choice of tenants
}

// New implements notifyq.Client.Group.
func New(c *action.Client, name string) Group {
	key := store.GroupKey{Tenant: c.TenantName(), Name: name}
	unscoped := c.Tenant == nil
	return Group{client: c, target: group.Target{GroupKey: key, SeesAll: unscoped, Defaulted: unscoped}}
}

// InTenant implements notifyq.Group.InTenant.
func (g Group) InTenant(tenant string) Group {
	g.target.Tenant = tenant
	g.target.Defaulted = false
	g.err = g.client.ForTenant(tenant).ScopeErr
	return g
}

// InAllTenants implements notifyq.Group.InAllTenants.
func (g Group) InAllTenants() Group {
	g.target.Tenant = store.AllTenants
	g.target.Defaulted = false
	g.err = g.client.CheckUnscoped("this group covers all tenants")
	return g
}

// SetPaused implements notifyq.Group.SetPaused.
func (g Group) SetPaused(ctx context.Context, paused bool, op notifyqtype.Operation) (notifyqtype.GroupPause, error) {
	change := store.ResumeGroup
	if paused {
		change = store.PauseGroup
	}

	done, err := g.change(ctx, action.OwnTx, change, op)
	if err != nil {
		return notifyqtype.GroupPause{}, err
	}
	return notifyqtype.GroupPause{Paused: done.paused, Tenants: done.Tenants, Warning: done.Warning}, nil
}

func (g Group) check() error {
	return cmp.Or(g.client.ScopeErr, g.err, action.CheckName("Group", g.target.Name, action.MaxGroupBytes))
}

// find looks up the group. It names other tenants only if both the client and the collector of warnings may see them.
func (g Group) find(ctx context.Context, q store.Querier) (group.Match, error) {
	if list := warn.CollectorOf(ctx); list != nil && list.Tenant != nil {
		g.target.SeesAll = false
	}

	g.target.Advice = warn.Advice(ctx, group.SelectTenants, group.SelectTenantsInConsole)
	return group.Find(ctx, g.client.Store, q, g.target)
}

// Pause implements notifyq.Group.Pause and its forms for transactions.
func (g Group) Pause(ctx context.Context, tx action.Tx, op notifyqtype.Operation) error {
	_, err := g.change(ctx, tx, store.PauseGroup, op)
	return err
}

// Resume implements notifyq.Group.Resume and its forms for transactions.
func (g Group) Resume(ctx context.Context, tx action.Tx, op notifyqtype.Operation) error {
	_, err := g.change(ctx, tx, store.ResumeGroup, op)
	return err
}

// Cancel implements notifyq.Group.Cancel and its forms for transactions.
func (g Group) Cancel(ctx context.Context, tx action.Tx, op notifyqtype.Operation) (notifyqtype.GroupCancellation, error) {
	done, err := g.change(ctx, tx, store.CancelGroup, op)
	return done.GroupCancellation, err
}

// groupChange is the result of any change to a group.
type groupChange struct {
	notifyqtype.GroupCancellation
	paused  bool
	suspect bool
}

func (g Group) change(ctx context.Context, tx action.Tx, change store.GroupAction, op notifyqtype.Operation) (groupChange, error) {
	c := g.client
	if err := g.check(); err != nil {
		return groupChange{}, err
	}
	if tx != nil && g.target.Tenant == store.AllTenants {
		return groupChange{}, action.Invalid("tx", "must not be used with InAllTenants, because it would keep every tenant's group locked")
	}

	var match group.Match
	result, err := action.Perform(ctx, c, tx, action.Action[groupChange]{
		Name: "change group",
		Op:   op,
		Run: func(q store.Querier) (groupChange, error) {
			var err error
			match, err = g.find(ctx, q)
			if err != nil {
				return groupChange{}, err
			}

			if !match.HasJobs {
				if err := c.Store.CheckNotMovedIfReadable(ctx, q, g.target.Tenant); err != nil {
					return groupChange{}, err
				}
			}
			if change == store.CancelGroup {
				if err := match.FindRequests(ctx, c.Store, q); err != nil {
					return groupChange{}, err
				}
			}
			return g.apply(ctx, q, &match, change, op)
		},
		OnCommit: func(done groupChange) {
			c.Log.Info("group.changed", "action", string(change), "actor", op.Actor)
			if change == store.ResumeGroup {
				c.JobWakers.Wake(ctx)
			}
			if done.More {
				c.RedriveWakers.Wake(ctx)
			}
		},
	})
	if err != nil {
		return groupChange{}, err
	}

	// Skip this check in a caller's transaction, which may hold the pool's last connection.
	if change == store.CancelGroup && tx == nil {
		checkCtx, cancel := context.WithTimeout(ctx, timing.WarningTimeout+c.Margins.Warning)
		defer cancel()

		if warning := match.CancelWarning(checkCtx, c.Store, c.Pool); warning != "" {
			result.Warning = strings.TrimSpace(result.Warning + " " + warning)
			result.suspect = true
		}
	}

	// Programs routinely cancel groups that may be gone. The result has that warning, so the log needs only probable mistakes.
	routine := change == store.CancelGroup && !result.suspect && warn.CollectorOf(ctx) == nil
	if result.Warning != "" && !routine {
		warn.Report(ctx, c.Log, "change group", result.Warning)
	}
	return result, nil
}

// apply changes the group that match describes.
func (g Group) apply(
	ctx context.Context, q store.Querier, match *group.Match, change store.GroupAction, op notifyqtype.Operation,
) (groupChange, error) {
	var capped []string

	// The cap on paused groups applies only to a tenant's own client. It must never stop an operator.
	if change == store.PauseGroup && g.client.Tenant != nil {
		capped = []string{g.target.Tenant}
	}

	if err := g.client.Store.LockGroupFor(ctx, q, g.target.GroupKey, change, g.client.Options.AsOf); err != nil {
		return groupChange{}, err
	}

	var swept store.Swept
	err := g.client.Store.WithinCap(ctx, q, store.CapPausedGroups, capped, func() (err error) {
		swept, err = g.client.Store.ChangeGroup(ctx, q, g.target.GroupKey, change, op)
		return err
	})
	if err != nil {
		return groupChange{}, err
	}

	return groupChange{
		GroupCancellation: notifyqtype.GroupCancellation{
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

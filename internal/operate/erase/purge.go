package erase

import (
	"cmp"
	"context"
	"errors"

	"github.com/notifyq/notifyq/internal/action"
	"github.com/notifyq/notifyq/internal/store"
	"github.com/notifyq/notifyq/notifyqtype"
)

// PurgeTenant implements notifyq.Client.PurgeTenant.
func PurgeTenant(ctx context.Context, c *action.Client, tenant string, op notifyqtype.Operation) (notifyqtype.Purge, error) {
	if err := cmp.Or(c.ScopeErr, checkCanPurge(c, tenant), action.CheckOperation(op)); err != nil {
		return notifyqtype.Purge{}, err
	}

	started, err := action.Perform(ctx, c, action.OwnTx, action.Action[notifyqtype.Purge]{
		Name:     "purge tenant",
		Op:       op,
		Wakes:    c.RedriveWakers,
		Run:      func(q store.Querier) (notifyqtype.Purge, error) { return startPurge(ctx, c, q, tenant, op) },
		OnCommit: func(notifyqtype.Purge) { c.Log.Info("tenant.purge_started", "tenant", tenant, "actor", op.Actor) },
	})
	if errors.Is(err, notifyqtype.ErrNotFound) {
		c.Warn(ctx, "purge tenant", c.WarningTarget(tenant, ""))
	}
	if err != nil {
		return notifyqtype.Purge{}, err
	}

	if started.Jobs == 0 { // an earlier mistake may have stored rows for a misspelled tenant
		c.Warn(ctx, "purge tenant", c.WarningTarget(tenant, ""))
	}
	return started, nil
}

func startPurge(ctx context.Context, c *action.Client, q store.Querier, tenant string, op notifyqtype.Operation) (notifyqtype.Purge, error) {
	if err := c.Store.CheckNotMoved(ctx, q, tenant); err != nil {
		return notifyqtype.Purge{}, err
	}

	hadKeys, usable, err := c.Store.RevokeTenantKeys(ctx, q, tenant, op)
	if err != nil {
		return notifyqtype.Purge{}, err
	}
	if usable > 0 {
		return notifyqtype.Purge{}, action.Invalid("Tenant",
			"has API keys that the database role may not revoke; revoke them with notifyq-api keys revoke")
	}

	data, err := c.Store.TenantData(ctx, q, tenant)
	if err != nil {
		return notifyqtype.Purge{}, err
	}
	if data[tenant] == 0 && !hadKeys {
		hasEvents, err := c.Store.HasRecentEvents(ctx, q, tenant)
		if err != nil {
			return notifyqtype.Purge{}, err
		}
		if !hasEvents {
			return notifyqtype.Purge{}, notifyqtype.ErrNotFound
		}
	}

	limits, err := c.Store.LockTenantLimits(ctx, q, tenant)
	if err != nil {
		return notifyqtype.Purge{}, err
	}

	latest, err := c.Store.Purge(ctx, q, tenant)
	if err != nil {
		return notifyqtype.Purge{}, err
	}
	if store.IsPurging(latest) {
		return latest, nil
	}

	if err := KeepOptOuts(ctx, c, q, SignUps{Tenant: &tenant}); err != nil {
		return notifyqtype.Purge{}, err
	}
	return c.Store.StartPurge(ctx, q, limits, op)
}

// GetPurge implements notifyq.Client.GetPurge.
func GetPurge(ctx context.Context, c *action.Client, tenant string) (notifyqtype.Purge, error) {
	if err := cmp.Or(c.ScopeErr, checkCanPurge(c, tenant)); err != nil {
		return notifyqtype.Purge{}, err
	}

	p, err := c.Store.Purge(ctx, c.Pool, tenant)
	if err != nil {
		return notifyqtype.Purge{}, action.DatabaseError("get purge", err)
	}
	if p.Tenant == "" {
		return notifyqtype.Purge{}, notifyqtype.ErrNotFound
	}

	return p, nil
}

func checkCanPurge(c *action.Client, tenant string) error {
	if c.Tenant != nil {
		return action.Invalid("Tenant", "can be purged only by an operator with access to all tenants")
	}
	return action.CheckLimitedTenant(tenant)
}

// Package tenants lists tenants, and manages their limits, usage and senders, and channels' budgets.
package tenants

import (
	"cmp"
	"context"
	"reflect"

	"github.com/notifyq/notifyq/internal/action"
	"github.com/notifyq/notifyq/internal/base/audittext"
	"github.com/notifyq/notifyq/internal/base/settingdiff"
	"github.com/notifyq/notifyq/internal/base/warn"
	"github.com/notifyq/notifyq/internal/diagnose"
	"github.com/notifyq/notifyq/internal/store"
	"github.com/notifyq/notifyq/notifyqtype"
)

// SetLimits implements notifyq.Limits.Set.
func SetLimits(ctx context.Context, c *action.Client, tenant string, limits notifyqtype.TenantLimits, op notifyqtype.Operation) error {
	var warning string
	replaceAll := func(l *notifyqtype.TenantLimits) { warning = settingdiff.Replace("all limits", l, limits) }
	if _, err := UpdateLimits(ctx, c, tenant, replaceAll, op); err != nil {
		return err
	}

	warn.Report(ctx, c.Log, "change limits", warning)
	return nil
}

// UpdateLimits implements notifyq.Limits.Update.
func UpdateLimits(
	ctx context.Context, c *action.Client, tenant string, change func(*notifyqtype.TenantLimits), op notifyqtype.Operation,
) (notifyqtype.StoredLimits, error) {
	if err := cmp.Or(c.ScopeErr, action.CheckLimitedTenant(tenant)); err != nil {
		return notifyqtype.StoredLimits{}, err
	}
	return changeLimits(ctx, c, tenant, change, op)
}

// UpdateDefaultLimits implements notifyq.Limits.UpdateDefaults.
func UpdateDefaultLimits(
	ctx context.Context, c *action.Client, change func(*notifyqtype.TenantLimits), op notifyqtype.Operation,
) (notifyqtype.StoredLimits, error) {
	return changeLimits(ctx, c, store.DefaultLimits, change, op)
}

func changeLimits(
	ctx context.Context, c *action.Client, tenant string, change func(*notifyqtype.TenantLimits), op notifyqtype.Operation,
) (notifyqtype.StoredLimits, error) {
	if c.ScopeErr != nil {
		return notifyqtype.StoredLimits{}, c.ScopeErr
	}
	if c.Tenant != nil {
		return notifyqtype.StoredLimits{}, action.Invalid("Tenant", "limits can be changed only by an operator with access to all tenants")
	}
	if change == nil {
		return notifyqtype.StoredLimits{}, action.Invalid("change", "must not be nil")
	}

	return action.Perform(ctx, c, action.OwnTx, action.Action[notifyqtype.StoredLimits]{
		Name: "change limits",
		Op:   op,
		Run: func(q store.Querier) (notifyqtype.StoredLimits, error) {
			old, err := c.Store.LockTenantLimits(ctx, q, tenant)
			if err != nil {
				return notifyqtype.StoredLimits{}, err
			}

			if err := c.Store.CheckWritable(ctx, q, tenant); err != nil {
				return notifyqtype.StoredLimits{}, err
			}

			limits := limitsFromRow(old)
			if limits.Quotas == nil {
				limits.Quotas = map[notifyqtype.Channel]notifyqtype.Quota{}
			}

			change(&limits)
			removeReserves(&limits, old)

			if err := c.Store.CheckTenantPause(ctx, q, old, limits.Paused, c.Options.AsOf); err != nil {
				return notifyqtype.StoredLimits{}, err
			}
			if err := checkLimits(&limits); err != nil {
				return notifyqtype.StoredLimits{}, err
			}
			if tenant == store.DefaultLimits {
				if err := checkDefaultLimits(&limits); err != nil {
					return notifyqtype.StoredLimits{}, err
				}
			}

			return replaceLimits(ctx, c, q, old, &limits, op)
		},
		OnCommit: func(stored notifyqtype.StoredLimits) {
			c.Log.Info("tenant.limits_changed", "tenant", tenant, "paused", stored.Paused, "actor", op.Actor)
			warnOfLimits(ctx, c, tenant, &stored)
		},
	})
}

// warnOfLimits reports the probable mistakes in a tenant's new limits.
func warnOfLimits(ctx context.Context, c *action.Client, tenant string, stored *notifyqtype.StoredLimits) {
	target := limitsTarget(c, tenant, stored.Quotas)
	target.Defaults = tenant == store.DefaultLimits && !reflect.ValueOf(stored.TenantLimits).IsZero()
	if stored.Paused {
		target.Items.Tenant = tenant
		target.ItemsWarning = "The tenant's scheduled inbox items will still appear. To hold them, pause their groups."
	}

	if tenant == store.DefaultLimits {
		target.Waits = &diagnose.Waits{}
	} else if stored.Effective.Backlog > 0 {
		target.Waits = &diagnose.Waits{Tenant: &tenant}
	}

	c.Warn(ctx, "change limits", target)
}

// replaceLimits stores limits in place of a locked row.
func replaceLimits(
	ctx context.Context, c *action.Client, q store.Querier,
	old store.TenantLimits, limits *notifyqtype.TenantLimits, op notifyqtype.Operation,
) (notifyqtype.StoredLimits, error) {
	s := c.Store
	stored, err := s.SetTenantLimits(ctx, q, replacementRow(limits, old))
	if err != nil {
		return notifyqtype.StoredLimits{}, err
	}
	if err := auditLimits(ctx, c, q, old, stored, op); err != nil {
		return notifyqtype.StoredLimits{}, err
	}

	own, err := s.OwnLimits(ctx, q)
	if err != nil {
		return notifyqtype.StoredLimits{}, err
	}
	defaults := own[store.DefaultLimits]

	// Jobs that wait for a quota are checked again when a paused tenant resumes. That happens only if CountCopies is still
	// set then, so otherwise they are checked now.
	recheckLater := limits.Paused && stored.Inherit(defaults).CountCopies

	// A tenant with its own CountCopies can wait for a default quota.
	mayHaveWaits := old.Tenant == store.DefaultLimits || old.Inherit(defaults).CountCopies

	if mayHaveWaits && !recheckLater {
		if err := s.RecheckQuotaWaits(ctx, q, old.Tenant); err != nil {
			return notifyqtype.StoredLimits{}, err
		}
	}
	return storedLimits(stored, defaults), nil
}

// auditLimits records the values that differ between two rows, if any do.
func auditLimits(ctx context.Context, c *action.Client, q store.Querier, old, stored store.TenantLimits, op notifyqtype.Operation) error {
	before := limitsFromRow(old)
	before.Paused = stored.Paused() // the action's name says that

	changes := settingdiff.Changes(before, limitsFromRow(stored))
	if changes == "" && old.Paused() == stored.Paused() {
		return nil
	}

	record := store.AuditRecord{
		What:     limitsOperation(old.Paused(), stored.Paused()),
		By:       op,
		Affected: 1,
		Details:  audittext.Details(changes),
	}
	if old.Tenant != store.DefaultLimits {
		record.Tenant = &old.Tenant
	}
	return c.Store.Audit(ctx, q, record)
}

// limitsOperation names a change in the audit log.
func limitsOperation(wasPaused, paused bool) string {
	switch {
	case paused == wasPaused:
		return "set_limits"
	case paused:
		return "pause_tenant"
	}
	return "resume_tenant"
}

// GetLimits implements notifyq.Limits.Get.
func GetLimits(ctx context.Context, c *action.Client, tenant string) (notifyqtype.StoredLimits, error) {
	if err := cmp.Or(c.ScopeErr, action.CheckLimitedTenant(tenant)); err != nil {
		return notifyqtype.StoredLimits{}, err
	}
	if c.Tenant != nil && *c.Tenant != tenant {
		return notifyqtype.StoredLimits{}, notifyqtype.ErrNotFound
	}
	return getLimits(ctx, c, tenant)
}

// DefaultLimits implements notifyq.Limits.Defaults.
func DefaultLimits(ctx context.Context, c *action.Client) (notifyqtype.StoredLimits, error) {
	if c.ScopeErr != nil {
		return notifyqtype.StoredLimits{}, c.ScopeErr
	}
	if c.Tenant != nil {
		return notifyqtype.StoredLimits{}, notifyqtype.ErrNotFound
	}
	return getLimits(ctx, c, store.DefaultLimits)
}

func getLimits(ctx context.Context, c *action.Client, tenant string) (notifyqtype.StoredLimits, error) {
	own, err := c.Store.OwnLimits(ctx, c.Pool, tenant)
	row := cmp.Or(own[tenant], &store.TenantLimits{Tenant: tenant})
	return storedLimits(*row, own[store.DefaultLimits]), action.DatabaseError("get limits", err)
}

const limitsPage = 100

// Cursor is the format of the cursors of [List] and [ListLimits].
var Cursor = action.CursorFormat[string]{
	Marshal:   func(tenant string) []byte { return []byte(tenant) },
	Unmarshal: func(b []byte) (string, bool) { return string(b), action.CheckLimitedTenant(string(b)) == nil },
}

// ListLimits implements notifyq.Limits.List.
func ListLimits(ctx context.Context, c *action.Client, cursor string) (page []notifyqtype.StoredLimits, next string, err error) {
	if c.ScopeErr != nil {
		return nil, "", c.ScopeErr
	}

	after, err := Cursor.Decode(cursor)
	if err != nil {
		return nil, "", err
	}

	rows, err := c.Store.ListTenantLimits(ctx, c.Pool, c.Tenant, after, limitsPage+1)
	if err != nil {
		return nil, "", action.DatabaseError("list limits", err)
	}

	// If the defaults cannot be read, the page is returned without them.
	own, err := c.Store.OwnLimits(ctx, c.Pool)

	rows, next = action.CutPage(rows, limitsPage, Cursor, func(r *store.TenantLimits) string { return r.Tenant })
	for _, row := range rows {
		page = append(page, storedLimits(row, own[store.DefaultLimits]))
	}

	return page, next, action.DatabaseError("list limits", err)
}

func limitsTarget(c *action.Client, tenant string, quotas map[notifyqtype.Channel]notifyqtype.Quota) diagnose.Target {
	var target diagnose.Target
	if tenant != store.DefaultLimits {
		target = c.WarningTarget(tenant, "")
	}

	target.Stored = store.HasLimits
	target.Covering = true
	for channel := range quotas {
		target.Channels = append(target.Channels, string(channel))
	}
	return target
}

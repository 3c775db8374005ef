package notifyq

import (
	"cmp"
	"context"
	"encoding/base64"
	"time"

	"github.com/notifyq/notifyq/internal/store"
)

// Limits manages the stored limits of tenants. A change applies immediately to new jobs, and within two seconds to jobs
// that are already due.
type Limits struct{ c *Client }

// Limits returns a handle for tenant limits. A client returned by [Client.ForTenant] can only read its own tenant's limits.
func (c *Client) Limits() Limits { return Limits{c} }

// StoredLimits is the current limits of one tenant.
type StoredLimits struct {
	TenantLimits
	Tenant    string
	PausedAt  time.Time // zero if the tenant is not paused
	UpdatedAt time.Time // zero if limits were never set
}

// Set replaces all of a tenant's limits, including Paused. The zero TenantLimits removes them.
func (ls Limits) Set(ctx context.Context, tenant string, limits TenantLimits, op Operation) error {
	_, err := ls.Update(ctx, tenant, func(l *TenantLimits) { *l = limits }, op)
	return err
}

// Update atomically changes some of a tenant's limits and returns the result. It calls change with the current limits,
// whose Quotas map is not nil. change must not block, and may be called more than once.
func (ls Limits) Update(ctx context.Context, tenant string, change func(*TenantLimits), op Operation) (StoredLimits, error) {
	c := ls.c
	if err := cmp.Or(c.broken, checkLimitedTenant(tenant), checkOperation(op)); err != nil {
		return StoredLimits{}, err
	}
	switch {
	case c.tenant != nil:
		return StoredLimits{}, invalid("Tenant", "limits can be changed only by an operator with access to all tenants")
	case change == nil:
		return StoredLimits{}, invalid("change", "must not be nil")
	}
	var stored store.TenantLimits
	err := c.inTx(ctx, func(q store.Querier) error {
		old, err := c.store.LockTenantLimits(ctx, q, tenant)
		if err != nil {
			return err
		}
		limits := storedLimits(old).TenantLimits
		if limits.Quotas == nil {
			limits.Quotas = map[Channel]Quota{}
		}
		change(&limits)
		if err := limits.check(); err != nil {
			return err
		}
		stored, err = c.store.SetTenantLimits(ctx, q, limits.replacing(old), limitsOperation(old.Paused(), limits.Paused), store.By(op))
		return err
	})
	if err != nil {
		return StoredLimits{}, databaseError("change limits", err)
	}
	c.log.Info("tenant.limits_changed", "tenant", tenant, "paused", stored.Paused(), "actor", op.Actor)
	return storedLimits(stored), nil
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

// Get returns a tenant's limits, which are zero if it has none. A tenant-scoped client gets [ErrNotFound] for other tenants.
func (ls Limits) Get(ctx context.Context, tenant string) (StoredLimits, error) {
	c := ls.c
	if err := cmp.Or(c.broken, checkLimitedTenant(tenant)); err != nil {
		return StoredLimits{}, err
	}
	if c.tenant != nil && *c.tenant != tenant {
		return StoredLimits{}, ErrNotFound
	}
	row, err := c.store.TenantLimits(ctx, c.pool, tenant)
	return storedLimits(row), databaseError("get limits", err)
}

const limitsPage = 100

// List returns up to 100 tenants that have limits, in name order. Pass an empty cursor for the first page, and next for
// the following one. next is empty on the last page.
func (ls Limits) List(ctx context.Context, cursor string) (page []StoredLimits, next string, err error) {
	c := ls.c
	if c.broken != nil {
		return nil, "", c.broken
	}
	after, err := base64.RawURLEncoding.DecodeString(cursor)
	if err != nil || (cursor != "" && checkLimitedTenant(string(after)) != nil) {
		return nil, "", invalid("Cursor", "must come from the previous page")
	}
	rows, err := c.store.ListTenantLimits(ctx, c.pool, c.tenant, string(after), limitsPage+1)
	if len(rows) > limitsPage {
		rows, next = rows[:limitsPage], base64.RawURLEncoding.EncodeToString([]byte(rows[limitsPage-1].Tenant))
	}
	for _, row := range rows {
		page = append(page, storedLimits(row))
	}
	return page, next, databaseError("list limits", err)
}

func checkLimitedTenant(tenant string) error {
	if tenant == "" {
		return invalid("Tenant", "must not be empty")
	}
	return checkText("Tenant", tenant, MaxTenantBytes)
}

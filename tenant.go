package notifyq

import (
	"context"

	"github.com/notifyq/notifyq/internal/operate/tenants"
	"github.com/notifyq/notifyq/internal/store"
	"github.com/notifyq/notifyq/notifyqtype"
)

// TenantLimits restricts what one tenant can schedule, store and send. See [notifyqtype.TenantLimits].
type TenantLimits = notifyqtype.TenantLimits

// Caps limits what a tenant stores. See [notifyqtype.Caps].
type Caps = notifyqtype.Caps

// Quota limits the notifications sent on one channel per UTC day and calendar month. See [notifyqtype.Quota].
type Quota = notifyqtype.Quota

// Limits manages the stored limits of tenants. A change applies immediately to new jobs, and within two seconds to jobs
// that are already due.
type Limits struct{ client *Client }

// Limits returns a handle for tenant limits. A tenant-scoped client can only read its own tenant's limits.
func (c *Client) Limits() Limits { return Limits{client: c} }

// StoredLimits is the current limits of one tenant. See [notifyqtype.StoredLimits].
type StoredLimits = notifyqtype.StoredLimits

// Set replaces all of a tenant's limits, including Paused. The zero TenantLimits removes them. A warning names the
// removed limits; see [Client.WithWarnings].
func (ls Limits) Set(ctx context.Context, tenant string, limits TenantLimits, op Operation) error {
	return tenants.SetLimits(ctx, ls.client.base(), tenant, limits, op)
}

// Update atomically changes some of a tenant's limits and returns the result. It calls change with the current limits,
// whose Quotas map is not nil. change must not block, and may be called more than once. Removing a limit also removes
// its reserve.
func (ls Limits) Update(ctx context.Context, tenant string, change func(*TenantLimits), op Operation) (StoredLimits, error) {
	return tenants.UpdateLimits(ctx, ls.client.base(), tenant, change, op)
}

// UpdateDefaults is like Update for the default limits. They apply to each tenant separately; see [TenantLimits]. For
// jobs without a tenant, use a [Budget]. Paused and Exempt must not be set.
func (ls Limits) UpdateDefaults(ctx context.Context, change func(*TenantLimits), op Operation) (StoredLimits, error) {
	return tenants.ChangeLimits(ctx, ls.client.base(), store.DefaultLimits, change, op)
}

// Get returns a tenant's own and effective limits, also if it is new. A tenant-scoped client gets [ErrNotFound] for other tenants.
func (ls Limits) Get(ctx context.Context, tenant string) (StoredLimits, error) {
	return tenants.GetLimits(ctx, ls.client.base(), tenant)
}

// Defaults returns the default limits, with an empty Tenant. A tenant-scoped client gets [ErrNotFound].
func (ls Limits) Defaults(ctx context.Context) (StoredLimits, error) {
	return tenants.DefaultLimits(ctx, ls.client.base())
}

// List returns up to 100 tenants that have limits of their own, in name order.
func (ls Limits) List(ctx context.Context, cursor string) (page []StoredLimits, next string, err error) {
	return tenants.ListLimits(ctx, ls.client.base(), cursor)
}

// Budget limits the jobs that a channel and its subchannels send per UTC day, over all tenants and jobs without one. See
// [notifyqtype.Budget].
type Budget = notifyqtype.Budget

// SetBudget sets or replaces a channel's budget. Up to 100 channels can have one. A tenant-scoped client gets
// [ErrInvalid].
func (c *Client) SetBudget(ctx context.Context, channel Channel, b Budget, op Operation) error {
	return tenants.ChangeBudget(ctx, c.base(), channel, b, op, tenants.CheckBudget(b))
}

// DeleteBudget removes a channel's budget, so the jobs that wait for it are sent. It returns [ErrNotFound] if there is none.
func (c *Client) DeleteBudget(ctx context.Context, channel Channel, op Operation) error {
	return tenants.ChangeBudget(ctx, c.base(), channel, Budget{}, op, nil)
}

// DailyUsage is the number of a tenant's jobs that became SENT on one channel and day. See [notifyqtype.DailyUsage].
type DailyUsage = notifyqtype.DailyUsage

// UsageParams holds the filter and pagination options for [Client.Usage]. See [notifyqtype.UsageParams].
type UsageParams = notifyqtype.UsageParams

// UsagePage is one page of usage, ordered by day, tenant and channel. See [notifyqtype.UsagePage].
type UsagePage = notifyqtype.UsagePage

// Usage returns the number of sent jobs by day, tenant and channel, for billing. Days without usage are omitted.
// Retention and erasure do not change the counts; see [docs/guides/tenants.md].
//
// [docs/guides/tenants.md]: https://github.com/notifyq/notifyq/blob/main/docs/guides/tenants.md
func (c *Client) Usage(ctx context.Context, p UsageParams) (page UsagePage, err error) {
	return tenants.Usage(ctx, c.base(), p)
}

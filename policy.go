package notifyq

import (
	"cmp"
	"context"
	"slices"
	"time"

	"github.com/jackc/pgx/v5"

	"github.com/notifyq/notifyq/internal/action"
	"github.com/notifyq/notifyq/internal/core"
	"github.com/notifyq/notifyq/internal/operate/policies"
	"github.com/notifyq/notifyq/internal/operate/tenants"
	"github.com/notifyq/notifyq/internal/policy/category"
	"github.com/notifyq/notifyq/internal/policy/sender"
	"github.com/notifyq/notifyq/internal/store"
	"github.com/notifyq/notifyq/notifyqtype"
)

// Policy controls when the notifications of a category may be sent. See [notifyqtype.Policy].
type Policy = notifyqtype.Policy

// CategoryLimit allows each recipient of a tenant at most Max notifications of the category in any sliding Window, across all
// workers. See [notifyqtype.CategoryLimit].
type CategoryLimit = notifyqtype.CategoryLimit

// ReasonCategoryLimit is the Reason of a job that a [CategoryLimit] dropped. See [notifyqtype.ReasonCategoryLimit].
const ReasonCategoryLimit = notifyqtype.ReasonCategoryLimit

// QuietHours is a recurring period of the recipient's local time in which no attempt starts. See [notifyqtype.QuietHours].
type QuietHours = notifyqtype.QuietHours

// Policies manages the stored policies of categories.
type Policies struct{ client *Client }

// Policies returns a handle that changes the default policies of all tenants. On a tenant-scoped client, it changes
// that tenant's overrides instead. An override replaces the whole default, unless the default is essential.
func (c *Client) Policies() Policies { return Policies{client: c} }

// StoredPolicy is a category's default policy or, if Override is true, the override of Tenant. See [notifyqtype.StoredPolicy].
type StoredPolicy = notifyqtype.StoredPolicy

// Set creates or replaces a category's policy. It applies within two seconds, also to waiting jobs. A warning names the
// values that it removes. To change only some fields, use [Policies.Update].
//
// The check of a waiting job can take a minute if the worker that deferred it has just stopped. Storing an identical
// policy does not affect waiting jobs.
func (ps Policies) Set(ctx context.Context, category string, p Policy, op Operation) error {
	return policies.Set(ctx, ps.client.base(), action.OwnTx, category, &p, op)
}

// SetTx is like [Policies.Set] but runs in tx.
func (ps Policies) SetTx(ctx context.Context, tx pgx.Tx, category string, p Policy, op Operation) error {
	return policies.Set(ctx, ps.client.base(), action.PgxTx(tx), category, &p, op)
}

// SetSQLTx is like [Policies.SetTx] but takes a database/sql transaction.
func (ps Policies) SetSQLTx(ctx context.Context, tx SQLTx, category string, p Policy, op Operation) error {
	return policies.Set(ctx, ps.client.base(), action.SQLTx(tx), category, &p, op)
}

// Update atomically changes some fields of a category's policy, which it creates if necessary.
//
// It calls change with the stored policy. change must not block, and may be called more than once. Set a field to its
// zero value to remove it.
//
// A tenant's first override starts as a copy of the default policy. Essential is not copied, and ExpireAfter stays
// zero, which follows the default's.
func (ps Policies) Update(ctx context.Context, name string, change func(*Policy), op Operation) error {
	return policies.Update(ctx, ps.client.base(), name, change, op)
}

// CountExpired is a dry run of [Policies.Set]. It validates p, and counts the pending jobs, including fallbacks, that
// would be past their ExpireAfter. A call stops after about two seconds. Add up the counts of all pages.
func (ps Policies) CountExpired(ctx context.Context, name string, p Policy, cursor string) (count int, next string, err error) {
	return policies.CountExpired(ctx, ps.client.base(), name, p, cursor)
}

const itemCheckInterval = 10 * time.Second

// warnOfExpiringItems sets the Warning of new digest items that expire within their windows.
func (c *Client) warnOfExpiringItems(ctx context.Context, q store.Querier, results []Scheduled) error {
	const text = "The item expires before its digest window ends, so it is sent only if another item ends the window earlier. " +
		"Shorten the window, or extend the expiry of the notification or its category."
	recent := func(t *time.Time) bool { return t != nil && time.Since(*t) < itemCheckInterval }

	var items []int
	var keys []store.PolicyKey
	for i := range results {
		job := &results[i].Job
		isNewItem := job.Digest.Window > 0 && results[i].Err == nil && !results[i].Replayed
		checkedByNotify := job.Digest.Key == store.ChosenDigestKey && c.base().Options.Notice != nil
		if !isNewItem || checkedByNotify {
			continue
		}

		items = append(items, i)
		if job.Category != "" && job.ExpiresAt.IsZero() {
			keys = append(keys, category.Key(job.Tenant, job.Category))
		}
	}

	// If the query fails, items with their own ExpiresAt are still checked.
	var err error
	var after map[store.PolicyKey]time.Duration
	if keys != nil && !recent(c.base().ItemChecks.UnusedAt.Load()) {
		after, err = c.base().Store.ExpireAfters(ctx, q, slices.Compact(keys))
		if len(after) == 0 {
			c.base().ItemChecks.UnusedAt.Store(new(time.Now()))
		}
	}

	for _, i := range items {
		job := &results[i].Job
		expireAfter := after[category.Key(job.Tenant, job.Category)]
		policyAllowsWindow := expireAfter == 0 || expireAfter > job.Digest.Window
		outlastsWindow := job.ExpiresAt.After(job.NextAttemptAt) || (job.ExpiresAt.IsZero() && policyAllowsWindow)
		if outlastsWindow {
			continue
		}

		job.Warning = text
		if core.WarningsOf(ctx) != nil || !recent(c.base().ItemChecks.LoggedAt.Load()) {
			c.base().ItemChecks.LoggedAt.Store(new(time.Now()))
			core.Warn(ctx, c.base().Log, "schedule", text)
		}
	}

	return err
}

// Delete removes the policy that [Policies.Set] stored, or returns [ErrNotFound]. Deleting an override restores the
// default. Deleting a default keeps its overrides. Jobs that are waiting for the policy are checked again.
func (ps Policies) Delete(ctx context.Context, category string, op Operation) error {
	return policies.Delete(ctx, ps.client.base(), category, op)
}

// DeleteTx is like [Policies.Delete] but runs in tx.
func (ps Policies) DeleteTx(ctx context.Context, tx pgx.Tx, category string, op Operation) error {
	return policies.DeleteInTx(ctx, ps.client.base(), action.PgxTx(tx), category, op)
}

// DeleteSQLTx is like [Policies.DeleteTx] but takes a database/sql transaction.
func (ps Policies) DeleteSQLTx(ctx context.Context, tx SQLTx, category string, op Operation) error {
	return policies.DeleteInTx(ctx, ps.client.base(), action.SQLTx(tx), category, op)
}

// Get returns the named category's default policy or, for a tenant-scoped client, the policy in effect for that tenant. It
// returns [ErrNotFound] if there is none.
func (ps Policies) Get(ctx context.Context, name string) (StoredPolicy, error) {
	return policies.Get(ctx, ps.client.base(), name)
}

// List returns up to 100 policies: the defaults, then the overrides that the client can see.
func (ps Policies) List(ctx context.Context, cursor string) (page []StoredPolicy, next string, err error) {
	return policies.List(ctx, ps.client.base(), cursor)
}

// TenantSenders manages the stored lists of addresses and domains that tenants' emails may use as their from. A stored list
// extends the tenant's list in the provider's message.Senders. A tenant that has either list, even an empty one, is refused
// every other sender. A change applies to scheduling within a second, and to deliveries within two.
type TenantSenders struct{ client *Client }

// TenantSenders returns a handle for tenants' allowed senders. It requires an unscoped client.
func (c *Client) TenantSenders() TenantSenders { return TenantSenders{client: c} }

// Set replaces a tenant's stored list with up to 100 entries, and returns it in lower case and sorted. An entry is an address,
// or a domain without its subdomains. An empty or nil list is stored too. A warning names the removed entries.
func (ts TenantSenders) Set(ctx context.Context, tenant string, senders []string, op Operation) ([]string, error) {
	return tenants.SetSenders(ctx, ts.client.base(), tenant, senders, op)
}

// Get returns a tenant's stored list, or [ErrNotFound] if it has none.
func (ts TenantSenders) Get(ctx context.Context, tenant string) ([]string, error) {
	return tenants.GetSenders(ctx, ts.client.base(), tenant)
}

// Delete deletes a tenant's stored list, or returns [ErrNotFound]. Unless the provider has a list for the tenant, its emails
// then come from the configured sender, whatever they request.
func (ts TenantSenders) Delete(ctx context.Context, tenant string, op Operation) error {
	return tenants.DeleteSenders(ctx, ts.client.base(), tenant, op)
}

// withSenders returns a client that has the stored lists which ValidateSender needs for ns.
func (c *Client) withSenders(ctx context.Context, q store.Querier, ns []Notification) (*Client, error) {
	if c.cfg.ValidateSender == nil {
		return c, nil
	}

	var tenants []string
	for i := range ns {
		n := &ns[i]
		tenant := cmp.Or(c.base().TenantName(), n.Tenant)
		if tenant == "" {
			continue
		}

		mayNameSender := sender.MayName(n.Payload) || (n.Fallback != nil && sender.MayName(n.Fallback.Payload))
		if mayNameSender && action.CheckText("Tenant", tenant, MaxTenantBytes) == nil {
			tenants = append(tenants, tenant)
		}
	}

	if tenants == nil {
		return c, nil
	}

	slices.Sort(tenants)
	lists, err := c.base().SenderCache.Lists(ctx, q, slices.Compact(tenants))
	if err != nil {
		return nil, action.DatabaseError("schedule", err)
	}

	clone := *c
	clone.senders = lists
	return &clone, nil
}

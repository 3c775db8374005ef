package tenants

import (
	"cmp"
	"context"
	"slices"
	"time"

	"github.com/notifyq/notifyq/internal/action"
	tenantpolicy "github.com/notifyq/notifyq/internal/policy/tenant"
	"github.com/notifyq/notifyq/internal/store"
	"github.com/notifyq/notifyq/notifyqtype"
)

// backlogBudget is the number of jobs that the tenants of a page share for counting their backlogs.
const backlogBudget = 1_000_000

// List implements notifyq.Client.Tenants.
func List(ctx context.Context, c *action.Client, p notifyqtype.TenantParams) (page []notifyqtype.TenantSummary, next string, err error) {
	if c.ScopeErr != nil {
		return nil, "", c.ScopeErr
	}

	limit := cmp.Or(p.Limit, limitsPage)
	if limit < 1 || limit > limitsPage {
		return nil, "", action.Invalid("Limit", "must be between 1 and 100")
	}

	onlyTenant, err := c.TenantFilter(p.Tenant)
	if err != nil {
		return nil, "", err
	}

	after, err := Cursor.Decode(p.Cursor)
	if err != nil {
		return nil, "", err
	}

	today := store.DayOf(time.Now())
	names, err := activeTenants(ctx, c, onlyTenant, after, limit+1, today)
	if err != nil {
		return nil, "", action.DatabaseError("list tenants", err)
	}
	if len(names) == 0 {
		return nil, "", nil
	}

	names, next = action.CutPage(names, limit, Cursor, func(name *string) string { return *name })
	page, err = summarizeTenants(ctx, c, names, today)
	if err != nil {
		return nil, "", action.DatabaseError("list tenants", err)
	}
	return page, next, nil
}

// activeTenants returns tenants in order. The first limit of them have no gaps.
func activeTenants(
	ctx context.Context, c *action.Client, onlyTenant *string, after string, limit int, today store.Day,
) ([]string, error) {
	from := after + "\x01" // the first possible name after it
	if onlyTenant != nil {
		from = max(from, *onlyTenant)
		limit = 1
	}

	names, err := c.Store.ActiveTenants(ctx, c.Pool, from, limit, today)
	if err != nil {
		return nil, err
	}

	limited, err := c.Store.ListTenantLimits(ctx, c.Pool, onlyTenant, after, limit)
	if err != nil {
		return nil, err
	}
	for i := range limited {
		names = append(names, limited[i].Tenant)
	}

	if onlyTenant != nil {
		names = slices.DeleteFunc(names, func(name string) bool { return name != *onlyTenant })
	}

	slices.Sort(names)
	return slices.Compact(names), nil
}

func summarizeTenants(ctx context.Context, c *action.Client, names []string, today store.Day) ([]notifyqtype.TenantSummary, error) {
	backlogs, err := c.Store.TenantBacklogs(ctx, c.Pool, names, backlogBudget)
	if err != nil {
		return nil, err
	}

	usage, err := c.Store.MonthUsage(ctx, c.Pool, names, today)
	if err != nil {
		return nil, err
	}

	limits, err := c.Store.OwnLimits(ctx, c.Pool, names...)
	if err != nil {
		return nil, err
	}

	page := make([]notifyqtype.TenantSummary, len(names))
	byName := make(map[string]*notifyqtype.TenantSummary, len(names))
	effective := make([]store.TenantLimits, len(names))
	for i, name := range names {
		own := cmp.Or(limits[name], &store.TenantLimits{Tenant: name})
		defaults := limits[store.DefaultLimits]
		effective[i] = own.Inherit(defaults)

		page[i] = notifyqtype.TenantSummary{
			Tenant:             name,
			Backlog:            backlogs[name].Jobs,
			BacklogCapped:      backlogs[name].Capped,
			Limits:             storedLimits(*own, defaults),
			SentToday:          map[notifyqtype.Channel]int64{},
			SentThisMonth:      map[notifyqtype.Channel]int64{},
			QuotaUsedToday:     map[notifyqtype.Channel]int64{},
			QuotaUsedThisMonth: map[notifyqtype.Channel]int64{},
		}

		byName[name] = &page[i]
	}

	for _, u := range usage {
		t := byName[u.Tenant]
		t.SentThisMonth[notifyqtype.Channel(u.Channel)] = u.ThisMonth
		if u.Today > 0 {
			t.SentToday[notifyqtype.Channel(u.Channel)] = u.Today
		}
	}

	quotas, err := tenantpolicy.QuotasUsed(ctx, c.Store, c.Pool, effective)
	if err != nil {
		return nil, err
	}

	for key, used := range quotas {
		t := byName[key.Tenant]
		t.QuotaUsedToday[notifyqtype.Channel(key.Channel)] = used.Today
		t.QuotaUsedThisMonth[notifyqtype.Channel(key.Channel)] = used.ThisMonth
	}
	return page, nil
}

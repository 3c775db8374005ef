package notifyq

import (
	"cmp"
	"context"
	"slices"
	"time"

	"github.com/notifyq/notifyq/internal/action"
	"github.com/notifyq/notifyq/internal/operate/jobs"
	tenantpolicy "github.com/notifyq/notifyq/internal/policy/tenant"
	"github.com/notifyq/notifyq/internal/store"
	"github.com/notifyq/notifyq/notifyqtype"
)

// ListParams holds the filters and pagination options for [Client.List]. See [notifyqtype.ListParams].
type ListParams = notifyqtype.ListParams

// Page is one page of jobs, newest first. See [notifyqtype.Page].
type Page = notifyqtype.Page

// List returns one page of jobs, newest first. A job that matches the filters throughout the pagination appears exactly
// once.
//
// In a search, aliases and the two forms of an internationalized domain match only through ClientConfig.RecipientKey. A
// search also finds jobs whose key was computed by another client's function.
func (c *Client) List(ctx context.Context, p ListParams) (Page, error) {
	return jobs.List(ctx, c.base(), p)
}

// TenantParams holds the filter and pagination options for [Client.Tenants]. See [notifyqtype.TenantParams].
type TenantParams = notifyqtype.TenantParams

// TenantSummary is the current state of one tenant. See [notifyqtype.TenantSummary].
type TenantSummary = notifyqtype.TenantSummary

// backlogBudget is the number of jobs that the tenants of a page share for counting their backlogs.
const backlogBudget = 1_000_000

// Tenants returns one page of active tenants, in name order. A tenant is active if it has a stored job, its own limits
// or usage this month. Jobs without a tenant are not included.
//
// A backlog of up to 10,000 jobs is always exact. The larger backlogs of a page share a count of 1,000,000 jobs.
func (c *Client) Tenants(ctx context.Context, p TenantParams) (page []TenantSummary, next string, err error) {
	if c.base().ScopeErr != nil {
		return nil, "", c.base().ScopeErr
	}

	limit := cmp.Or(p.Limit, limitsPage)
	if limit < 1 || limit > limitsPage {
		return nil, "", action.Invalid("Limit", "must be between 1 and 100")
	}

	onlyTenant, err := c.base().TenantFilter(p.Tenant)
	if err != nil {
		return nil, "", err
	}

	after, err := limitsCursor.Decode(p.Cursor)
	if err != nil {
		return nil, "", err
	}

	today := store.DayOf(time.Now())
	names, err := c.activeTenants(ctx, onlyTenant, after, limit+1, today)
	if err != nil {
		return nil, "", action.DatabaseError("list tenants", err)
	}
	if len(names) == 0 {
		return nil, "", nil
	}

	names, next = action.CutPage(names, limit, limitsCursor, func(name *string) string { return *name })
	page, err = c.summarizeTenants(ctx, names, today)
	if err != nil {
		return nil, "", action.DatabaseError("list tenants", err)
	}
	return page, next, nil
}

// activeTenants returns tenants in order. The first limit of them have no gaps.
func (c *Client) activeTenants(ctx context.Context, onlyTenant *string, after string, limit int, today store.Day) ([]string, error) {
	from := after + "\x01" // the first possible name after it
	if onlyTenant != nil {
		from = max(from, *onlyTenant)
		limit = 1
	}

	names, err := c.base().Store.ActiveTenants(ctx, c.base().Pool, from, limit, today)
	if err != nil {
		return nil, err
	}

	limited, err := c.base().Store.ListTenantLimits(ctx, c.base().Pool, onlyTenant, after, limit)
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

func (c *Client) summarizeTenants(ctx context.Context, names []string, today store.Day) ([]TenantSummary, error) {
	backlogs, err := c.base().Store.TenantBacklogs(ctx, c.base().Pool, names, backlogBudget)
	if err != nil {
		return nil, err
	}

	usage, err := c.base().Store.MonthUsage(ctx, c.base().Pool, names, today)
	if err != nil {
		return nil, err
	}

	limits, err := c.base().Store.OwnLimits(ctx, c.base().Pool, names...)
	if err != nil {
		return nil, err
	}

	page := make([]TenantSummary, len(names))
	byName := make(map[string]*TenantSummary, len(names))
	effective := make([]store.TenantLimits, len(names))
	for i, name := range names {
		own := cmp.Or(limits[name], &store.TenantLimits{Tenant: name})
		defaults := limits[store.DefaultLimits]
		effective[i] = own.Inherit(defaults)

		page[i] = TenantSummary{
			Tenant:             name,
			Backlog:            backlogs[name].Jobs,
			BacklogCapped:      backlogs[name].Capped,
			Limits:             storedLimits(*own, defaults),
			SentToday:          map[Channel]int64{},
			SentThisMonth:      map[Channel]int64{},
			QuotaUsedToday:     map[Channel]int64{},
			QuotaUsedThisMonth: map[Channel]int64{},
		}

		byName[name] = &page[i]
	}

	for _, u := range usage {
		t := byName[u.Tenant]
		t.SentThisMonth[Channel(u.Channel)] = u.ThisMonth
		if u.Today > 0 {
			t.SentToday[Channel(u.Channel)] = u.Today
		}
	}

	quotas, err := tenantpolicy.QuotasUsed(ctx, c.base().Store, c.base().Pool, effective)
	if err != nil {
		return nil, err
	}

	for key, used := range quotas {
		t := byName[key.Tenant]
		t.QuotaUsedToday[Channel(key.Channel)] = used.Today
		t.QuotaUsedThisMonth[Channel(key.Channel)] = used.ThisMonth
	}
	return page, nil
}

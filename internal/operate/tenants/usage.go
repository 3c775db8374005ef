package tenants

import (
	"cmp"
	"context"
	"strings"
	"time"

	"github.com/notifyq/notifyq/internal/action"
	"github.com/notifyq/notifyq/internal/store"
	"github.com/notifyq/notifyq/notifyqtype"
)

const (
	maxUsagePage = 1000
	maxUsageYear = 9999
)

// Usage implements notifyq.Client.Usage.
func Usage(ctx context.Context, c *action.Client, p notifyqtype.UsageParams) (page notifyqtype.UsagePage, err error) {
	if c.ScopeErr != nil {
		return page, c.ScopeErr
	}

	filter, err := usageFilter(p)
	if err != nil {
		return page, err
	}

	filter.Tenant, err = c.TenantFilter(p.Tenant)
	if err != nil {
		return page, err
	}

	limit := cmp.Or(p.Limit, maxUsagePage)
	rows, err := c.Store.DailyUsage(ctx, c.Pool, filter, limit+1)
	if err != nil {
		return page, action.DatabaseError("usage", err)
	}
	if len(rows) == 0 {
		return page, nil
	}

	page.Items, page.Next = action.CutPage(rows, limit, UsageCursor, func(u *notifyqtype.DailyUsage) notifyqtype.DailyUsage { return *u })
	return page, nil
}

func usageFilter(p notifyqtype.UsageParams) (store.UsageFilter, error) {
	if p.To.IsZero() {
		p.To = time.Date(maxUsageYear, 12, 31, 0, 0, 0, 0, time.UTC)
	}

	filter := store.UsageFilter{
		Channel: string(p.Channel),
		After:   notifyqtype.DailyUsage{Day: store.DayOf(p.From).Start()},
		Last:    store.DayOf(p.To),
	}

	switch {
	case p.Limit < 0 || p.Limit > maxUsagePage:
		return filter, action.Invalid("Limit", "must be between 1 and 1,000")
	case p.From.Year() < 1 || p.From.Year() > maxUsageYear:
		return filter, action.Invalid("From", "must be in the years 1 to 9999")
	case p.To.Year() < 1 || p.To.Year() > maxUsageYear:
		return filter, action.Invalid("To", "must be in the years 1 to 9999")
	case filter.Last < store.DayOf(p.From):
		return filter, action.Invalid("To", "must not be before the first day")
	}

	after, err := UsageCursor.Decode(p.Cursor)
	if err != nil {
		return filter, err
	}
	if p.Cursor != "" && !after.Day.Before(filter.After.Day) {
		filter.After = after
	}

	if p.Channel != "" {
		return filter, action.CheckChannel("Channel", p.Channel)
	}
	return filter, nil
}

// UsageCursor is the format of the cursors of [Usage].
var UsageCursor = action.CursorFormat[notifyqtype.DailyUsage]{
	Marshal: func(u notifyqtype.DailyUsage) []byte {
		return []byte(u.Day.Format(time.DateOnly) + " " + string(u.Channel) + " " + u.Tenant)
	},
	Unmarshal: func(b []byte) (u notifyqtype.DailyUsage, ok bool) {
		parts := strings.SplitN(string(b), " ", 3)
		if len(parts) != 3 {
			return u, false
		}

		day, err := time.Parse(time.DateOnly, parts[0])
		if err != nil {
			return u, false
		}

		u = notifyqtype.DailyUsage{Day: day, Channel: notifyqtype.Channel(parts[1]), Tenant: parts[2]}
		return u, action.CheckChannel("", u.Channel) == nil && action.CheckText("", u.Tenant, notifyqtype.MaxTenantBytes) == nil
	},
}

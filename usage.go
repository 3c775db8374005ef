package notifyq

import (
	"cmp"
	"context"
	"encoding/base64"
	"strings"
	"time"

	"github.com/notifyq/notifyq/internal/store"
)

// DailyUsage is the number of a tenant's jobs that became SENT on one channel and day.
type DailyUsage struct {
	Day     time.Time // midnight UTC
	Tenant  string
	Channel Channel
	Sent    int64
}

// UsageParams holds the filter and pagination options for [Client.Usage].
type UsageParams struct {
	Tenant  string  // empty means all tenants that the client can see
	Channel Channel // empty means all channels
	// From and To select the first and last day, inclusive, by their dates in UTC. The zero time means no bound.
	From, To time.Time
	Limit    int    // default and maximum 1,000
	Cursor   string // UsagePage.Next from the previous page; empty for the first page
}

// UsagePage is one page of usage, ordered by day, tenant and channel. Next is empty on the last page.
type UsagePage struct {
	Items []DailyUsage
	Next  string
}

const (
	maxUsagePage = 1000
	maxUsageYear = 9999
)

// Usage returns the number of sent jobs by day, tenant and channel, for billing. Each job is counted once, in the
// transaction that makes it SENT, and retention and erasure do not change the counts. Jobs without a tenant are not counted,
// and days without usage are omitted. Usage reads from the primary.
func (c *Client) Usage(ctx context.Context, p UsageParams) (page UsagePage, err error) {
	if c.broken != nil {
		return page, c.broken
	}
	f, err := p.filter()
	if err != nil {
		return page, err
	}
	if f.Tenant, err = c.narrow(p.Tenant); err != nil {
		return page, err
	}
	limit := cmp.Or(p.Limit, maxUsagePage)
	rows, err := c.store.DailyUsage(ctx, c.pool, f, limit+1)
	if err != nil {
		return page, databaseError("usage", err)
	}
	if len(rows) > limit {
		rows, page.Next = rows[:limit], usageCursor(rows[limit-1])
	}
	for _, r := range rows {
		page.Items = append(page.Items, DailyUsage{Day: r.Day.Start(), Tenant: r.Tenant, Channel: Channel(r.Channel), Sent: r.Sent})
	}
	return page, nil
}

func (p UsageParams) filter() (store.UsageFilter, error) {
	if p.To.IsZero() {
		p.To = time.Date(maxUsageYear, 12, 31, 0, 0, 0, 0, time.UTC)
	}
	f := store.UsageFilter{Channel: string(p.Channel), After: store.DailyUsage{Day: store.DayOf(p.From)}, Last: store.DayOf(p.To)}
	after, ok := parseUsageCursor(p.Cursor)
	switch {
	case p.Limit < 0 || p.Limit > maxUsagePage:
		return f, invalid("Limit", "must be between 1 and 1,000")
	case p.From.Year() < 1 || p.From.Year() > maxUsageYear:
		return f, invalid("From", "must be in the years 1 to 9999")
	case p.To.Year() < 1 || p.To.Year() > maxUsageYear:
		return f, invalid("To", "must be in the years 1 to 9999")
	case f.Last < f.After.Day:
		return f, invalid("To", "must not be before the first day")
	case !ok && p.Cursor != "":
		return f, invalid("Cursor", "must be the cursor of a previous page")
	case ok && after.Day >= f.After.Day:
		f.After = after
	}
	if p.Channel != "" {
		return f, checkChannel("Channel", p.Channel)
	}
	return f, nil
}

func usageCursor(last store.DailyUsage) string {
	return base64.RawURLEncoding.EncodeToString([]byte(last.Day.Start().Format(time.DateOnly) + " " + last.Channel + " " + last.Tenant))
}

func parseUsageCursor(cursor string) (last store.DailyUsage, ok bool) {
	text, err := base64.RawURLEncoding.DecodeString(cursor)
	parts := strings.SplitN(string(text), " ", 3)
	if err != nil || len(parts) != 3 {
		return last, false
	}
	day, err := time.Parse(time.DateOnly, parts[0])
	last = store.DailyUsage{Day: store.DayOf(day), Channel: parts[1], Tenant: parts[2]}
	return last, cmp.Or(err, checkChannel("Channel", Channel(last.Channel)), checkText("Tenant", last.Tenant, MaxTenantBytes)) == nil
}

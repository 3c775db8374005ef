package httpapi

import (
	"cmp"
	"context"
	"net/http"
	"net/url"
	"time"

	"github.com/danielgtaylor/huma/v2"

	"github.com/notifyq/notifyq"
)

type dailyUsageBody struct {
	_       struct{} `additionalProperties:"true"`
	Day     string   `json:"day" format:"date" doc:"The date in UTC"`
	Tenant  string   `json:"tenant"`
	Channel string   `json:"channel" example:"EMAIL"`
	Sent    int64    `json:"sent" minimum:"1" doc:"The number of jobs that became SENT"`
}

type usageBody struct {
	_          struct{}         `additionalProperties:"true"`
	Items      []dailyUsageBody `json:"items" nullable:"false"`
	NextCursor *string          `json:"nextCursor" doc:"Null on the last page"`
}

func (a *api) usageEndpoint() endpoint {
	text, date := &huma.Schema{Type: huma.TypeString}, &huma.Schema{Type: huma.TypeString, Format: "date"}
	return endpoint{
		op: huma.Operation{
			OperationID: "list-usage", Method: http.MethodGet, Path: "/usage", Summary: "List usage",
			Description: "Returns the number of sent jobs, ordered by day, tenant and channel. Jobs without a tenant are not counted.",
			Tags:        []string{tagNotifications},
		},
		scope: ScopeRead,
		query: []parameter{
			{"tenant", "Filter by tenant", text},
			{"channel", "Filter by channel", text},
			{"from", "The first day to include, in UTC", date},
			{"to", "The last day to include, in UTC", date},
			{"limit", "The page size, from 1 to 1,000. The default is 1,000", &huma.Schema{Type: huma.TypeInteger}},
			{"cursor", "The nextCursor of the previous page", text},
		},
		successes: []success{{status: http.StatusOK, doc: "A page of usage", body: usageBody{}}},
		serve:     a.usage,
	}
}

func (a *api) usage(ctx context.Context, c *call) (reply, error) {
	from, fromErr := readDate(c.query, "from")
	to, toErr := readDate(c.query, "to")
	limit, limitErr := readLimit(c.query)
	if err := cmp.Or(fromErr, toErr, limitErr); err != nil {
		return reply{}, err
	}
	page, err := c.client.Usage(ctx, notifyq.UsageParams{
		Tenant: c.query.Get("tenant"), Channel: a.channel(c.query.Get("channel")), From: from, To: to, Limit: limit,
		Cursor: c.query.Get("cursor"),
	})
	items := make([]dailyUsageBody, len(page.Items))
	for i, u := range page.Items {
		items[i] = dailyUsageBody{Day: u.Day.Format(time.DateOnly), Tenant: u.Tenant, Channel: string(u.Channel), Sent: u.Sent}
	}
	return reply{body: usageBody{Items: items, NextCursor: orNull(page.Next)}}, err
}

// readDate returns a date parameter, or the zero time if it is absent.
func readDate(query url.Values, name string) (time.Time, error) {
	date, err := time.Parse(time.DateOnly, query.Get(name))
	if query.Has(name) && (err != nil || date.IsZero()) {
		return time.Time{}, invalidRequest(name, "must be a date such as 2026-01-31")
	}
	return date, nil
}

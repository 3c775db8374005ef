package httpapi

import (
	"cmp"
	"context"
	"net/http"

	"github.com/danielgtaylor/huma/v2"

	"github.com/notifyq/notifyq"
	"github.com/notifyq/notifyq/internal/wire/api"
)

var deliveryStates = []notifyq.DeliveryState{
	notifyq.DeliveryDelivered, notifyq.DeliveryBounced, notifyq.DeliveryComplained, notifyq.DeliveryDropped,
}

func enumOf[T ~string](words ...T) *huma.Schema {
	schema := &huma.Schema{Type: huma.TypeString}
	for _, word := range words {
		schema.Enum = append(schema.Enum, string(word))
	}
	return schema
}

func (a *apiHandler) deliverabilityEndpoint() endpoint {
	text, moment := &huma.Schema{Type: huma.TypeString}, &huma.Schema{Type: huma.TypeString, Format: "date-time"}
	return endpoint{
		op: huma.Operation{
			OperationID: "get-deliverability", Method: http.MethodGet, Path: "/deliverability", Summary: "Count deliveries, bounces and complaints",
			Description: "Counts sent jobs by delivery state, with the most hard bounces and complaints first. A request counts for about " +
				"a second, newest jobs first. If nextCursor is not null, continue with it and add up the pages.",
			Tags: []string{tagNotifications},
		},
		scope: ScopeRead,
		query: []parameter{
			{"by", "Count each tenant and channel (the default), or also each group or category", enumOf("tenant", "group", "category")},
			{"tenant", "Filter by tenant. The default is every tenant that the caller can access", text},
			{"channel", "Filter by channel", text},
			{"group", "Filter by group", text},
			{"category", "Filter by category", text},
			{"since", "Include only jobs created at or after this time", moment},
			{"until", "Include only jobs created before this time", moment},
			{"cursor", "The nextCursor of the previous page. The filters must be the same", text},
		},
		successes: []success{{status: http.StatusOK, doc: "The counts of a range of jobs", body: api.Deliverability{}, headers: fromReplica()}},
		serve:     a.deliverability,
	}
}

func (a *apiHandler) deliverability(ctx context.Context, c *call) (reply, error) {
	since, sinceErr := c.queryTime("since")
	until, untilErr := c.queryTime("until")
	if err := cmp.Or(sinceErr, untilErr); err != nil {
		return reply{}, err
	}
	by := c.query.Get("by")
	if by != "" && by != "tenant" && by != "group" && by != "category" {
		return reply{}, invalidRequest("by", "must be tenant, group or category")
	}
	page, err := c.client.Deliverability(ctx, notifyq.DeliverabilityParams{
		Tenant: c.query.Get("tenant"), Channel: a.channel(c.query.Get("channel")), Group: c.query.Get("group"), Category: c.query.Get("category"),
		Since: since, Until: until, ByGroup: by == "group", ByCategory: by == "category", Cursor: c.query.Get("cursor"),
	})
	body := api.Deliverability{Items: make([]api.DeliverabilityCounts, len(page.Items)), NextCursor: api.Text(page.Next), ScannedTo: api.At(page.ScannedTo)}
	for i := range page.Items {
		n := &page.Items[i]
		body.Items[i] = api.DeliverabilityCounts{Tenant: n.Tenant, Channel: string(n.Channel), Group: api.Text(n.Group), Category: api.Text(n.Category)}
		body.Items[i].Add(&api.DeliverabilityCounts{
			Sent: n.Sent, Delivered: n.Delivered, Bounced: n.Bounced, HardBounced: n.HardBounced, Complained: n.Complained, Dropped: n.Dropped,
		})
	}
	return reply{body: body}, err
}

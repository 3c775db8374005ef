package httpapi

import (
	"context"
	"net/http"

	"github.com/danielgtaylor/huma/v2"

	"github.com/notifyq/notifyq"
	"github.com/notifyq/notifyq/internal/server/auth"
	"github.com/notifyq/notifyq/internal/server/route"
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

func (a *apiHandler) deliverabilityRoutes() []route.Route {
	return []route.Route{{
		Op: huma.Operation{
			OperationID: "get-deliverability",
			Method:      http.MethodGet,
			Path:        "/deliverability",
			Summary:     "Count delivered, bounced and complained jobs",
			Description: "Counts sent jobs by delivery state, with the most hard bounces and complaints first. A request counts for about " +
				"a second, newest jobs first. If nextCursor is not null, continue with it and add up the pages.",
			Tags: []string{tagNotifications},
		},
		Scope: auth.ScopeRead,
		Query: []route.Parameter{
			{
				Name:   "by",
				Doc:    "Count each tenant and channel (the default), or also each group or category",
				Schema: enumOf("tenant", "group", "category"),
			},
			route.Text("tenant", "Filter by tenant. The default is every tenant that the caller can access"),
			route.Text("channel", "Filter by channel"),
			route.Text("group", "Filter by group"),
			route.Text("category", "Filter by category"),
			route.Time("since", "Include only jobs created at or after this time"),
			route.Time("until", "Include only jobs created before this time"),
			route.Text("cursor", "The nextCursor of the previous page. The filters must be the same"),
		},
		Successes: route.OK[api.Deliverability]("The counts of a range of jobs", replicaAgeHeader),
		Serve:     a.getDeliverability,
	}}
}

func (a *apiHandler) getDeliverability(ctx context.Context, call *route.Call) (route.Reply, error) {
	since, err := queryTime(call, "since")
	if err != nil {
		return route.Reply{}, err
	}

	until, err := queryTime(call, "until")
	if err != nil {
		return route.Reply{}, err
	}

	by := call.Query.Get("by")
	if by != "" && by != "tenant" && by != "group" && by != "category" {
		return route.Reply{}, invalidRequest("by", "must be tenant, group or category")
	}

	page, err := call.Client.Deliverability(ctx, notifyq.DeliverabilityParams{
		Tenant:     call.Query.Get("tenant"),
		Channel:    a.channels().Normalize(call.Query.Get("channel")),
		Group:      call.Query.Get("group"),
		Category:   call.Query.Get("category"),
		Since:      since,
		Until:      until,
		ByGroup:    by == "group",
		ByCategory: by == "category",
		Cursor:     call.Query.Get("cursor"),
	})
	if err != nil {
		return route.Reply{}, err
	}

	body := api.Deliverability{
		Items:      make([]api.DeliverabilityCounts, len(page.Items)),
		NextCursor: api.Text(page.Next),
		ScannedTo:  api.At(page.ScannedTo),
	}

	for i := range page.Items {
		n := &page.Items[i]
		body.Items[i] = api.DeliverabilityCounts{
			Tenant:   n.Tenant,
			Channel:  string(n.Channel),
			Group:    api.Text(n.Group),
			Category: api.Text(n.Category),
		}

		body.Items[i].Add(&api.DeliverabilityCounts{
			Sent:        n.Sent,
			Delivered:   n.Delivered,
			Bounced:     n.Bounced,
			HardBounced: n.HardBounced,
			Complained:  n.Complained,
			Dropped:     n.Dropped,
		})
	}

	return route.Reply{Body: body}, nil
}

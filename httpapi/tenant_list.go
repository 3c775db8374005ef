package httpapi

import (
	"context"
	"net/http"

	"github.com/danielgtaylor/huma/v2"

	"github.com/notifyq/notifyq"
	"github.com/notifyq/notifyq/internal/wire/api"
)

func tenantsEndpoint() endpoint {
	text := &huma.Schema{Type: huma.TypeString}
	return endpoint{
		op: huma.Operation{
			OperationID: "list-tenants", Method: http.MethodGet, Path: "/tenants", Summary: "List active tenants", Tags: []string{tagPolicies},
			Description: "Returns the tenants that have a stored job, their own limits or usage this month, in name order. " +
				"Each has its backlog, its usage and the limits in effect. A tenant's key sees only its own tenant.",
		},
		scope: ScopeRead,
		query: []parameter{
			{"tenant", "Return only this tenant", text},
			{"limit", "The page size, from 1 to 100. The default is 100", &huma.Schema{Type: huma.TypeInteger}},
			{"cursor", "The nextCursor of the previous page", text},
		},
		successes: []success{{status: http.StatusOK, doc: "A page of tenants", body: api.Tenants{}}},
		serve:     listTenants,
	}
}

func listTenants(ctx context.Context, c *call) (reply, error) {
	limit, err := readLimit(c.query)
	if err != nil {
		return reply{}, invalidRequest("limit", "must be between 1 and 100")
	}
	page, next, err := c.client.Tenants(ctx, notifyq.TenantParams{Tenant: c.query.Get("tenant"), Limit: limit, Cursor: c.query.Get("cursor")})
	body := api.Tenants{Items: make([]api.TenantSummary, len(page)), NextCursor: api.Text(next)}
	for i := range page {
		t := &page[i]
		body.Items[i] = api.TenantSummary{
			Tenant: t.Tenant, Backlog: t.Backlog, BacklogCapped: t.BacklogCapped, Limits: encodeLimits(&t.Limits),
			SentToday: encodeSent(t.SentToday), SentThisMonth: encodeSent(t.SentThisMonth),
		}
	}
	return reply{body: body}, err
}

func encodeSent(sent map[notifyq.Channel]int64) map[string]int64 {
	encoded := make(map[string]int64, len(sent))
	for channel, n := range sent {
		encoded[string(channel)] = n
	}
	return encoded
}

package httpapi

import (
	"context"
	"net/http"

	"github.com/danielgtaylor/huma/v2"

	"github.com/notifyq/notifyq"
)

const limitsExample = `{"ratePerSecond": 50, "quotas": {"EMAIL": {"daily": 10000}}, "backlog": 100000}`

func (a *api) limitEndpoints() []endpoint {
	text := &huma.Schema{Type: huma.TypeString}
	op := func(id, method, summary, description string) huma.Operation {
		return huma.Operation{
			OperationID: id, Method: method, Path: "/tenants/{tenant}/limits", Summary: summary, Description: description, Tags: []string{tagPolicies},
		}
	}
	current := []success{{status: http.StatusOK, doc: "The tenant's current limits", body: storedLimitsBody{}}}
	body := &bodyType{model: tenantLimitsBody{}, example: limitsExample, maxBytes: maxBodyBytes}
	return []endpoint{{
		op: huma.Operation{
			OperationID: "list-limits", Method: http.MethodGet, Path: "/limits", Summary: "List tenant limits", Tags: []string{tagPolicies},
			Description: "Returns up to 100 tenants that have limits, in name order. A tenant's key sees only its own limits.",
		},
		scope:     ScopeRead,
		query:     []parameter{{"cursor", "The nextCursor of the previous page", text}},
		successes: []success{{status: http.StatusOK, doc: "A page of limits", body: limitsPageBody{}}},
		serve:     listLimits,
	}, {
		op:    op("get-limits", http.MethodGet, "Get a tenant's limits", "All values are zero if the tenant has no limits."),
		scope: ScopeRead, successes: current, problems: []int{http.StatusNotFound}, serve: getLimits,
	}, {
		op:    op("set-limits", http.MethodPut, "Replace a tenant's limits", "Omitted limits are removed, including a pause."),
		scope: ScopeOperate, allTenants: true, body: body, successes: current, serve: a.changeLimits,
	}, {
		op:    op("update-limits", http.MethodPatch, "Change some of a tenant's limits", "Omitted and null values stay unchanged, and 0 removes a limit."),
		scope: ScopeOperate, allTenants: true, body: body, successes: current, serve: a.changeLimits,
	}, {
		op:    op("delete-limits", http.MethodDelete, "Remove a tenant's limits", "Also resumes a paused tenant."),
		query: []parameter{{"reason", "The reason, recorded in the audit log with the caller's name. At most 255 bytes", text}},
		scope: ScopeOperate, allTenants: true, successes: current, serve: deleteLimits,
	}}
}

func listLimits(ctx context.Context, c *call) (reply, error) {
	page, next, err := c.client.Limits().List(ctx, c.query.Get("cursor"))
	body := limitsPageBody{Items: make([]storedLimitsBody, len(page)), NextCursor: orNull(next)}
	for i := range page {
		body.Items[i] = encodeLimits(&page[i])
	}
	return reply{body: body}, err
}

func getLimits(ctx context.Context, c *call) (reply, error) {
	l, err := c.client.Limits().Get(ctx, c.request.PathValue("tenant"))
	return reply{body: encodeLimits(&l)}, err
}

func (a *api) changeLimits(ctx context.Context, c *call) (reply, error) {
	given := notifyq.TenantLimits{Quotas: map[notifyq.Channel]notifyq.Quota{}}
	reason, err := a.decodeLimits(c.body, &given)
	if err != nil {
		return reply{}, err
	}
	return c.updateLimits(ctx, reason, func(l *notifyq.TenantLimits) {
		if c.request.Method == http.MethodPut {
			*l = given
		} else {
			_, _ = a.decodeLimits(c.body, l) // validated above
		}
	})
}

func deleteLimits(ctx context.Context, c *call) (reply, error) {
	return c.updateLimits(ctx, c.query.Get("reason"), func(l *notifyq.TenantLimits) { *l = notifyq.TenantLimits{} })
}

func (c *call) updateLimits(ctx context.Context, reason string, change func(*notifyq.TenantLimits)) (reply, error) {
	l, err := c.client.Limits().Update(ctx, c.request.PathValue("tenant"), change, c.operation(reason))
	return reply{body: encodeLimits(&l)}, err
}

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

func noticeRequestRoutes() []route.Route {
	return []route.Route{{
		Op: huma.Operation{
			OperationID: "list-refused-requests",
			Method:      http.MethodGet,
			Path:        "/notice-requests/refused",
			Summary:     "List refused notice requests",
			Description: "Returns the requests of the SQL function notify_json that workers have refused, in the order of their refusal.",
			Tags:        []string{tagNotifications},
		},
		Scope: auth.ScopeRead,
		Query: []route.Parameter{
			route.Text("tenant", "Filter by tenant"),
			route.Boolean("noTenant", "Include only the default tenant's requests"),
			route.Text("category", "Filter by category"),
			route.Text("group", "Filter by one of the tenant's groups"),
			route.Integer("limit", "The page size, from 1 to 1,000. The default is 50"),
			route.Text("cursor", "The nextCursor of the previous page"),
		},
		Successes: route.OK[api.RefusedRequests]("A page of refused requests"),
		Serve:     listRefusedRequests,
	}, {
		Op: huma.Operation{
			OperationID: "retry-requests",
			Method:      http.MethodPost,
			Path:        "/notice-requests/retry",
			Summary:     "Retry refused notice requests",
			Description: "Workers apply the requests again. Nobody gets a notice twice.",
			Tags:        []string{tagNotifications},
		},
		Scope:     auth.ScopeOperate,
		Body:      route.JSON[api.ChangeRequests](`{"category": "welcome", "reason": "the template is fixed"}`),
		Successes: route.OK[api.RequestsChanged]("The result of the operation"),
		Problems:  []int{http.StatusConflict},
		Serve:     retryRequests,
		Slow:      true,
	}, {
		Op: huma.Operation{
			OperationID: "discard-requests",
			Method:      http.MethodPost,
			Path:        "/notice-requests/discard",
			Summary:     "Discard refused notice requests",
			Description: "Deletes the requests, which loses their new users who could not be stored. " +
				"A dry run counts those users, and returns the until that a discard requires.",
			Tags: []string{tagNotifications},
		},
		Scope:     auth.ScopeOperate,
		Body:      route.JSON[api.ChangeRequests](`{"category": "welcome", "dryRun": true}`),
		Successes: route.OK[api.RequestsChanged]("The result of the operation"),
		Problems:  []int{http.StatusConflict},
		Serve:     discardRequests,
		Slow:      true,
	}, {
		Op: huma.Operation{
			OperationID: "stop-requests",
			Method:      http.MethodPost,
			Path:        "/notice-requests/stop",
			Summary:     "Stop waiting notice requests",
			Description: "The requests send nothing, but workers still store their new users. " +
				"All pending jobs that match the filters are then cancelled. A category or a group is required.",
			Tags: []string{tagNotifications},
		},
		Scope:     auth.ScopeOperate,
		Body:      route.JSON[api.ChangeRequests](`{"category": "news", "dryRun": true}`),
		Successes: route.OK[api.RequestsChanged]("The result of the operation"),
		Problems:  []int{http.StatusConflict},
		Serve:     stopRequests,
		Slow:      true,
	}}
}

func listRefusedRequests(ctx context.Context, call *route.Call) (route.Reply, error) {
	limit, err := call.Limit()
	if err != nil {
		return route.Reply{}, err
	}

	tenants, err := call.TenantsInQuery()
	if err != nil {
		return route.Reply{}, err
	}

	filter := notifyq.RequestFilter{
		Tenant:   tenants.Tenant,
		NoTenant: tenants.NoTenant,
		Category: call.Query.Get("category"),
		Group:    call.Query.Get("group"),
	}
	if err := requireTenantOfGroup(ctx, call, filter); err != nil {
		return route.Reply{}, err
	}

	page, err := call.Client.ListRefusedRequests(ctx, notifyq.RefusedRequestsParams{
		Filter: filter,
		Limit:  limit,
		Cursor: call.Query.Get("cursor"),
	})
	if err != nil {
		return route.Reply{}, err
	}

	items := make([]api.RefusedRequest, len(page.Requests))
	for i, r := range page.Requests {
		items[i] = api.RefusedRequest{
			ID:        r.ID.String(),
			Tenant:    api.Text(r.Tenant),
			Category:  r.Category,
			Group:     api.Text(r.Group),
			Users:     r.Users,
			Error:     r.Error,
			CreatedAt: api.At(r.CreatedAt),
			RefusedAt: api.At(r.RefusedAt),
		}
	}

	return route.Reply{Body: api.RefusedRequests{Items: items, NextCursor: api.Text(page.Next)}}, nil
}

func retryRequests(ctx context.Context, call *route.Call) (route.Reply, error) {
	params, err := decodeRequestChange(ctx, call)
	if err != nil {
		return route.Reply{}, err
	}
	return requestsChangedReply(call.Client.RetryRequests(ctx, params))
}

func discardRequests(ctx context.Context, call *route.Call) (route.Reply, error) {
	params, err := decodeRequestChange(ctx, call)
	if err != nil {
		return route.Reply{}, err
	}

	// Require until, so that an empty object cannot delete every refused request.
	if !params.DryRun && params.Until.IsZero() {
		return route.Reply{}, invalidRequest("until", "is required unless dryRun is true; a dry run returns the value to use")
	}
	return requestsChangedReply(call.Client.DiscardRequests(ctx, params))
}

func stopRequests(ctx context.Context, call *route.Call) (route.Reply, error) {
	params, err := decodeRequestChange(ctx, call)
	if err != nil {
		return route.Reply{}, err
	}
	return requestsChangedReply(call.Client.StopRequests(ctx, params))
}

func decodeRequestChange(ctx context.Context, call *route.Call) (notifyq.ChangeRequestsParams, error) {
	var req api.ChangeRequests
	if err := call.Decode(&req); err != nil {
		return notifyq.ChangeRequestsParams{}, err
	}

	params := notifyq.ChangeRequestsParams{
		Filter:    notifyq.RequestFilter{Tenant: req.Tenant, NoTenant: req.NoTenant, Category: req.Category, Group: req.Group},
		Until:     timeOf(req.Until),
		DryRun:    req.DryRun,
		Operation: call.Operation(req.Reason),
	}
	return params, requireTenantOfGroup(ctx, call, params.Filter)
}

// requireTenantOfGroup keeps a group filter from silently covering only the default tenant.
func requireTenantOfGroup(ctx context.Context, call *route.Call, filter notifyq.RequestFilter) error {
	if filter.Group == "" {
		return nil
	}
	return call.RequireTenant(ctx, route.TenantChoice{Tenant: filter.Tenant, NoTenant: filter.NoTenant})
}

func requestsChangedReply(done notifyq.ChangedRequests, err error) (route.Reply, error) {
	if err != nil {
		return route.Reply{}, err
	}

	return route.Reply{Body: api.RequestsChanged{
		Count:      done.Count,
		Until:      api.At(done.Until),
		LostUsers:  done.LostUsers,
		Jobs:       done.Jobs,
		InboxItems: done.InboxItems,
	}}, nil
}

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

func ownerQuery() []route.Parameter {
	return []route.Parameter{route.Text("tenant", "The tenant, if the caller has access to all tenants. The default is no tenant")}
}

// ownerClient returns the client for the tenant in ownerQuery. Its methods fail if the caller may not access that tenant.
func ownerClient(call *route.Call) *notifyq.Client {
	if tenant := call.Query.Get("tenant"); tenant != "" {
		return call.Client.ForTenant(tenant)
	}
	return call.Client
}

func groupQuery() []route.Parameter {
	all := route.Boolean("allTenants", "Address the group in every tenant. Requires access to all tenants")
	return append(ownerQuery(), all, route.NoTenant())
}

// selectedGroup returns the group that the path and groupQuery select.
func selectedGroup(call *route.Call) (notifyq.Group, route.TenantChoice, error) {
	group := call.Client.Group(call.Request.PathValue("group"))
	choice, err := call.TenantsInQuery()
	if err != nil {
		return group, choice, err
	}
	if _, err := call.NamesTenants(choice); err != nil {
		return group, choice, err
	}

	choice.OffersAll = true
	switch {
	case choice.AllTenants && !call.AllTenants:
		return group, choice, forbidden(codeTenantKey, "allTenants requires access to all tenants, but your credentials are restricted to one.")
	case choice.AllTenants && choice.Tenant != "":
		return group, choice, invalidRequest("allTenants", "must not be combined with tenant")
	case choice.AllTenants:
		return group.InAllTenants(), choice, nil
	case choice.Tenant != "", choice.NoTenant:
		return group.InTenant(choice.Tenant), choice, nil
	}

	return group, choice, nil
}

func groupRoutes() []route.Route {
	return []route.Route{
		{
			Op: huma.Operation{
				OperationID: "list-groups",
				Method:      http.MethodGet,
				Path:        "/groups",
				Summary:     "List groups",
				Tags:        []string{tagNotifications},
				Description: "Returns the groups that have jobs, ordered by name and then by tenant. A tenant's key sees only its own groups.",
			},
			Scope: auth.ScopeRead,
			Query: []route.Parameter{
				route.Text("tenant", "Filter by tenant. The default is every tenant that the caller can see"),
				route.Text("prefix", "Filter by the start of the name, which is case-sensitive"),
				route.Integer("limit", "The page size, from 1 to 1,000. Defaults to 50"),
				route.Text("cursor", "The nextCursor of the previous page"),
			},
			Successes: route.OK[api.GroupPage]("A page of groups"),
			Serve:     listGroups,
		},
		{
			Op: huma.Operation{
				OperationID: "get-group",
				Method:      http.MethodGet,
				Path:        "/groups/{group}",
				Summary:     "Get a group's progress",
				Description: "Counts the group's jobs by status and estimates when the last one will finish.",
				Tags:        []string{tagNotifications},
			},
			Scope:     auth.ScopeRead,
			Query:     groupQuery(),
			Successes: route.OK[api.GroupProgress]("The group's progress"),
			Problems:  []int{http.StatusNotFound},
			Serve:     getGroup,
		},
		groupActionRoute("pause", "Pause a group", "Stops the group's jobs within two seconds, including jobs that are scheduled later.",
			setGroupPaused(true)),
		groupActionRoute("resume", "Resume a group",
			"Ends a pause. A pause in all tenants and a tenant's own pause are independent, and each must be ended.", setGroupPaused(false)),
		groupActionRoute("cancel", "Cancel a group", "Cancels the group's unfinished jobs and ends a pause. Sending stops within two seconds.",
			cancelGroup),
	}
}

func listGroups(ctx context.Context, call *route.Call) (route.Reply, error) {
	limit, err := call.Limit()
	if err != nil {
		return route.Reply{}, err
	}

	groups, next, err := call.Client.ListGroups(ctx, notifyq.ListGroupsParams{
		Tenant: call.Query.Get("tenant"),
		Prefix: call.Query.Get("prefix"),
		Limit:  limit,
		Cursor: call.Query.Get("cursor"),
	})
	if err != nil {
		return route.Reply{}, err
	}

	page := api.GroupPage{Items: make([]api.GroupSummary, len(groups)), NextCursor: api.Text(next)}
	for i, g := range groups {
		page.Items[i] = api.GroupSummary{
			Name:      g.Name,
			Tenant:    api.Text(g.Tenant),
			LastJobAt: api.At(g.LastJobAt),
			PausedAt:  api.At(g.PausedAt),
		}
	}
	return route.Reply{Body: page}, nil
}

func getGroup(ctx context.Context, call *route.Call) (route.Reply, error) {
	g, _, err := selectedGroup(call)
	if err != nil {
		return route.Reply{}, err
	}

	progress, err := g.Progress(ctx)
	if err != nil {
		return route.Reply{}, withWarning(err, progress.Warning) // ErrNotFound can come with a warning
	}

	return route.Reply{Body: api.GroupProgress{
		Total:              progress.Total,
		Pending:            progress.Pending,
		Processing:         progress.Processing,
		Sent:               progress.Sent,
		Failed:             progress.Failed,
		DeadLettered:       progress.DeadLettered,
		Cancelled:          progress.Cancelled,
		Digested:           progress.Digested,
		Cancelling:         progress.Cancelling,
		PausedAt:           api.At(progress.PausedAt),
		EstimatedEnd:       api.At(progress.EstimatedEnd),
		PausedInAllTenants: progress.PausedInAllTenants,
		Tenants:            progress.Tenants,
		InboxItems:         progress.InboxItems,
		WaitingRequests:    progress.WaitingRequests,
		Warning:            progress.Warning,
	}}, nil
}

func setGroupPaused(paused bool) groupAction[api.GroupPaused] {
	return func(ctx context.Context, g notifyq.Group, op notifyq.Operation) (api.GroupPaused, error) {
		result, err := g.SetPaused(ctx, paused, op)
		if err != nil {
			return api.GroupPaused{}, err
		}

		return api.GroupPaused{Paused: result.Paused, Tenants: result.Tenants, Warning: result.Warning}, nil
	}
}

func cancelGroup(ctx context.Context, g notifyq.Group, op notifyq.Operation) (api.GroupCancelled, error) {
	result, err := g.Cancel(ctx, op)
	if err != nil {
		return api.GroupCancelled{}, err
	}

	return api.GroupCancelled{
		Cancelled:  result.Cancelled,
		InFlight:   result.InFlight,
		More:       result.More,
		InboxItems: result.InboxItems,
		Tenants:    result.Tenants,
		Warning:    result.Warning,
	}, nil
}

type groupAction[Body any] = func(context.Context, notifyq.Group, notifyq.Operation) (Body, error)

func groupActionRoute[Body any](action, summary, description string, act groupAction[Body]) route.Route {
	return route.Route{
		Op: huma.Operation{
			OperationID: action + "-group",
			Method:      http.MethodPost,
			Path:        "/groups/{group}/" + action,
			Summary:     summary,
			Description: description,
			Tags:        []string{tagNotifications},
		},
		Scope:     auth.ScopeOperate,
		Query:     groupQuery(),
		Body:      reasonOnly(),
		Successes: route.OK[Body]("The result"),
		Problems:  []int{http.StatusConflict},
		Serve: func(ctx context.Context, call *route.Call) (route.Reply, error) {
			reason, err := decodeReason(call)
			if err != nil {
				return route.Reply{}, err
			}

			g, choice, err := selectedGroup(call)
			if err != nil {
				return route.Reply{}, err
			}
			if err := call.RequireTenant(ctx, choice); err != nil {
				return route.Reply{}, err
			}

			body, err := act(ctx, g, call.Operation(reason))
			if err != nil {
				return route.Reply{}, err
			}

			return route.Reply{Body: body}, nil
		},
	}
}

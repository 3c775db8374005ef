package httpapi

import (
	"context"
	"net/http"

	"github.com/danielgtaylor/huma/v2"

	"github.com/notifyq/notifyq"
	"github.com/notifyq/notifyq/internal/wire/api"
)

func ownerQuery() []parameter {
	return []parameter{{"tenant", "The tenant, if the caller has access to all tenants. The default is no tenant", &huma.Schema{Type: huma.TypeString}}}
}

// owner returns the client for the tenant in ownerQuery. Its methods fail if the caller may not access that tenant.
func (c *call) owner() *notifyq.Client {
	if tenant := c.query.Get("tenant"); tenant != "" {
		return c.client.ForTenant(tenant)
	}
	return c.client
}

func groupQuery() []parameter {
	return append(ownerQuery(), parameter{
		"allTenants", "Address the group in every tenant. Requires access to all tenants", &huma.Schema{Type: huma.TypeBoolean},
	})
}

// group returns the group that the path and groupQuery select.
func (c *call) group() (notifyq.Group, error) {
	g := c.client.Group(c.request.PathValue("group"))
	var all bool
	switch err := readBoolParameter(c.query, "allTenants", &all); {
	case err != nil:
		return g, err
	case all && !c.allTenants:
		return g, forbidden(codeTenantKey, "allTenants requires access to all tenants, but your credentials are restricted to one.")
	case all && c.query.Has("tenant"):
		return g, invalidRequest("allTenants", "must not be combined with tenant")
	case all:
		return g.InAllTenants(), nil
	case c.query.Has("tenant"):
		return g.InTenant(c.query.Get("tenant")), nil
	}
	return g, nil
}

func listGroupsEndpoint() endpoint {
	text := &huma.Schema{Type: huma.TypeString}
	return endpoint{
		op: huma.Operation{
			OperationID: "list-groups", Method: http.MethodGet, Path: "/groups", Summary: "List groups", Tags: []string{tagNotifications},
			Description: "Returns the groups that have jobs, ordered by name and then by tenant. A tenant's key sees only its own groups.",
		},
		scope: ScopeRead,
		query: []parameter{
			{"tenant", "Filter by tenant. The default is every tenant that the caller can see", text},
			{"prefix", "Filter by the start of the name, which is case-sensitive", text},
			{"limit", "The page size, from 1 to 1,000. Defaults to 50", &huma.Schema{Type: huma.TypeInteger}},
			{"cursor", "The nextCursor of the previous page", text},
		},
		successes: []success{{status: http.StatusOK, doc: "A page of groups", body: api.GroupPage{}}},
		serve: func(ctx context.Context, c *call) (reply, error) {
			limit, err := readLimit(c.query)
			if err != nil {
				return reply{}, err
			}
			groups, next, err := c.client.ListGroups(ctx, notifyq.ListGroupsParams{
				Tenant: c.query.Get("tenant"), Prefix: c.query.Get("prefix"), Limit: limit, Cursor: c.query.Get("cursor"),
			})
			page := api.GroupPage{Items: make([]api.GroupSummary, len(groups)), NextCursor: api.Text(next)}
			for i, g := range groups {
				page.Items[i] = api.GroupSummary{Name: g.Name, Tenant: api.Text(g.Tenant), LastJobAt: api.At(g.LastJobAt), PausedAt: api.At(g.PausedAt)}
			}
			return reply{body: page}, err
		},
	}
}

func groupProgressEndpoint() endpoint {
	return endpoint{
		op: huma.Operation{
			OperationID: "get-group", Method: http.MethodGet, Path: "/groups/{group}", Summary: "Get a group's progress",
			Description: "Counts the group's jobs by status and estimates when the last one will finish.", Tags: []string{tagNotifications},
		},
		scope:     ScopeRead,
		query:     groupQuery(),
		successes: []success{{status: http.StatusOK, doc: "The group's progress", body: api.GroupProgress{}}},
		problems:  []int{http.StatusNotFound},
		serve: func(ctx context.Context, c *call) (reply, error) {
			g, err := c.group()
			if err != nil {
				return reply{}, err
			}
			p, err := g.Progress(ctx)
			return reply{body: api.GroupProgress{
				Total: p.Total, Pending: p.Pending, Processing: p.Processing, Sent: p.Sent, Failed: p.Failed, DeadLettered: p.DeadLettered,
				Cancelled: p.Cancelled, Digested: p.Digested, Cancelling: p.Cancelling, PausedAt: api.At(p.PausedAt), EstimatedEnd: api.At(p.EstimatedEnd),
				PausedInAllTenants: p.PausedInAllTenants, Tenants: p.Tenants, InboxItems: p.InboxItems, Warning: p.Warning,
			}}, withWarning(err, p.Warning)
		},
	}
}

func pauseGroupEndpoint() endpoint {
	return groupActionEndpoint("pause", "Pause a group", "Stops the group's jobs within two seconds, including jobs that are scheduled later.",
		setGroupPaused(true))
}

func resumeGroupEndpoint() endpoint {
	return groupActionEndpoint("resume", "Resume a group",
		"Ends a pause. A pause in all tenants and a tenant's own pause are independent, and each must be ended.", setGroupPaused(false))
}

func setGroupPaused(paused bool) func(context.Context, notifyq.Group, notifyq.Operation) (api.GroupPaused, error) {
	return func(ctx context.Context, g notifyq.Group, op notifyq.Operation) (api.GroupPaused, error) {
		done, err := g.SetPaused(ctx, paused, op)
		return api.GroupPaused{Paused: done.Paused, Tenants: done.Tenants, Warning: done.Warning}, err
	}
}

func cancelGroupEndpoint() endpoint {
	return groupActionEndpoint("cancel", "Cancel a group", "Cancels the group's unfinished jobs and ends a pause. Sending stops within two seconds.",
		func(ctx context.Context, g notifyq.Group, op notifyq.Operation) (api.GroupCancelled, error) {
			done, err := g.Cancel(ctx, op)
			return api.GroupCancelled{
				Cancelled: done.Cancelled, InFlight: done.InFlight, More: done.More, InboxItems: done.InboxItems,
				Tenants: done.Tenants, Warning: done.Warning,
			}, err
		})
}

func groupActionEndpoint[Body any](action, summary, description string, act func(context.Context, notifyq.Group, notifyq.Operation) (Body, error)) endpoint {
	var model Body
	return endpoint{
		op: huma.Operation{
			OperationID: action + "-group", Method: http.MethodPost, Path: "/groups/{group}/" + action, Summary: summary,
			Description: description, Tags: []string{tagNotifications},
		},
		scope:     ScopeOperate,
		query:     groupQuery(),
		body:      reasonOnly(),
		successes: []success{{status: http.StatusOK, doc: "The result", body: model}},
		serve: func(ctx context.Context, c *call) (reply, error) {
			reason, err := decodeReason(c)
			if err != nil {
				return reply{}, err
			}
			g, err := c.group()
			if err != nil {
				return reply{}, err
			}
			body, err := act(ctx, g, c.operation(reason))
			return reply{body: body}, err
		},
	}
}

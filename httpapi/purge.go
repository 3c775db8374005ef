package httpapi

import (
	"context"
	"net/http"

	"github.com/danielgtaylor/huma/v2"

	"github.com/notifyq/notifyq"
	"github.com/notifyq/notifyq/internal/wire/api"
)

func (a *apiHandler) purgeEndpoints() []endpoint {
	op := func(id, method, summary, description string) huma.Operation {
		return huma.Operation{
			OperationID: id, Method: method, Path: "/tenants/{tenant}/purge", Summary: summary, Description: description, Tags: []string{tagPolicies},
		}
	}
	return []endpoint{{
		op: op("purge-tenant", http.MethodPost, "Purge a tenant",
			"Revokes the tenant's keys and stops its jobs. Workers then permanently delete its data, except usage, the audit log and hashes "+
				"of opt-outs. Repeating the request returns the running purge."),
		scope: ScopeTenants, allTenants: true, body: reasonOnly(), problems: []int{http.StatusNotFound},
		successes: []success{{status: http.StatusAccepted, doc: "The running purge", body: api.Purge{}}},
		serve:     a.purgeTenant,
	}, {
		op:    op("get-purge", http.MethodGet, "Get a tenant's purge", "Returns the progress of the tenant's latest purge."),
		scope: ScopeTenants, allTenants: true, problems: []int{http.StatusNotFound},
		successes: []success{{status: http.StatusOK, doc: "The purge", body: api.Purge{}}},
		serve:     getPurge,
	}}
}

func (a *apiHandler) purgeTenant(ctx context.Context, c *call) (reply, error) {
	reason, err := decodeReason(c.body)
	if err != nil {
		return reply{}, err
	}
	p, err := c.client.PurgeTenant(ctx, c.request.PathValue("tenant"), c.operation(reason))
	return reply{status: http.StatusAccepted, body: encodePurge(p)}, a.afterKeyChange(ctx, err)
}

func getPurge(ctx context.Context, c *call) (reply, error) {
	p, err := c.client.GetPurge(ctx, c.request.PathValue("tenant"))
	return reply{body: encodePurge(p)}, err
}

func encodePurge(p notifyq.Purge) api.Purge {
	body := api.Purge{Tenant: p.Tenant, State: api.PurgeDone, Jobs: p.Jobs, StartedAt: api.At(p.StartedAt), FinishedAt: api.At(p.FinishedAt)}
	if p.FinishedAt.IsZero() {
		body.State = api.PurgeRunning
	}
	return body
}

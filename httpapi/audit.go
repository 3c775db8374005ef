package httpapi

import (
	"context"
	"net/http"

	"github.com/danielgtaylor/huma/v2"

	"github.com/notifyq/notifyq"
	"github.com/notifyq/notifyq/internal/wire/api"
)

func auditEndpoint() endpoint {
	text := &huma.Schema{Type: huma.TypeString}
	return endpoint{
		op: huma.Operation{
			OperationID: "list-audit-log", Method: http.MethodGet, Path: "/audit-log", Summary: "List the audit log", Tags: []string{tagHealth},
			Description: "Returns operator actions, newest first. With action or actor, a page can be short or empty even though more follow. " +
				"A tenant's key sees only its own entries, without actors and reasons.",
		},
		scope: ScopeRead,
		query: []parameter{
			{"tenant", "Filter by tenant", text},
			{"action", "Filter by action, such as reveal", text},
			{"actor", "Filter by actor. Requires access to all tenants", text},
			{"limit", "The page size, from 1 to 1,000. The default is 50", &huma.Schema{Type: huma.TypeInteger}},
			{"cursor", "The nextCursor of the previous page", text},
		},
		successes: []success{{status: http.StatusOK, doc: "A page of the audit log", body: api.AuditLog{}}},
		serve:     listAuditLog,
	}
}

func listAuditLog(ctx context.Context, c *call) (reply, error) {
	limit, err := readLimit(c.query)
	if err != nil {
		return reply{}, err
	}
	page, next, err := c.client.AuditLog(ctx, notifyq.AuditParams{
		Tenant: c.query.Get("tenant"), Action: c.query.Get("action"), Actor: c.query.Get("actor"), Limit: limit, Cursor: c.query.Get("cursor"),
	})
	body := api.AuditLog{Items: make([]api.AuditEntry, len(page)), NextCursor: api.Text(next)}
	for i := range page {
		e := &page[i]
		body.Items[i] = api.AuditEntry{
			At: api.At(e.At), Action: e.Action, Actor: api.Text(e.Actor), Reason: api.Text(e.Reason), Tenant: api.Text(e.Tenant),
			AllTenants: e.AllTenants, Affected: e.Affected, JobID: api.OptionalID(e.JobID), EventID: api.OptionalID(e.EventID), Channel: api.Text(e.Channel),
			Group: api.Text(e.Group), Category: api.Text(e.Category), Endpoint: api.Text(e.Endpoint), KeyName: api.Text(e.KeyName),
		}
	}
	return reply{body: body}, err
}

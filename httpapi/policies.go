package httpapi

import (
	"context"
	"errors"
	"net/http"
	"strings"

	"github.com/danielgtaylor/huma/v2"

	"github.com/notifyq/notifyq"
)

const policyExample = `{"limits": [{"max": 2, "windowSeconds": 86400}], "quietHours": [{"from": "21:00", "until": "08:00"}], "timeZone": "UTC"}`

func (a *api) policyEndpoints() []endpoint {
	text := &huma.Schema{Type: huma.TypeString}
	tenant := parameter{"tenant", "Act as this tenant. Defaults to the key's tenant, if it has one", text}
	const path = "/policies/{category}"
	return []endpoint{{
		op: huma.Operation{
			OperationID: "list-policies", Method: http.MethodGet, Path: "/policies", Summary: "List category policies", Tags: []string{tagPolicies},
			Description: "Returns up to 100 policies: the defaults, then the overrides of one tenant or all.",
		},
		scope:     ScopeRead,
		query:     []parameter{tenant, {"cursor", "The nextCursor of the previous page", text}},
		successes: []success{{status: http.StatusOK, doc: "A page of policies", body: policiesBody{}}},
		serve:     listPolicies,
	}, {
		op: huma.Operation{
			OperationID: "get-policy", Method: http.MethodGet, Path: path, Summary: "Get a category's policy", Tags: []string{tagPolicies},
			Description: "Returns the policy in effect for the tenant or, without a tenant, the default.",
		},
		scope:     ScopeRead,
		query:     []parameter{tenant},
		successes: []success{{status: http.StatusOK, doc: "The policy", body: storedPolicyBody{}}},
		problems:  []int{http.StatusNotFound},
		serve:     getPolicy,
	}, {
		op: huma.Operation{
			OperationID: "set-policy", Method: http.MethodPut, Path: path, Summary: "Set a category's policy", Tags: []string{tagPolicies},
			Description: "Creates or replaces the tenant's override or, without a tenant, the default. An override replaces the whole " +
				"default, unless the default is essential. Waiting jobs are checked again.",
		},
		scope:     ScopeOperate,
		query:     []parameter{tenant},
		body:      &bodyType{model: policyBody{}, example: policyExample, maxBytes: maxBodyBytes},
		successes: []success{{status: http.StatusOK, doc: "The policy now in effect", body: storedPolicyBody{}}},
		serve:     a.setPolicy,
	}, {
		op: huma.Operation{
			OperationID: "delete-policy", Method: http.MethodDelete, Path: path, Summary: "Delete a category's policy", Tags: []string{tagPolicies},
			Description: "Deletes the tenant's override or, without a tenant, the default. Waiting jobs are checked again.",
		},
		scope:     ScopeOperate,
		query:     []parameter{tenant, {"reason", "The reason, recorded in the audit log with the caller's name. At most 255 bytes", text}},
		successes: []success{{status: http.StatusOK, doc: "The policy was deleted", body: deletedPolicyBody{}}},
		problems:  []int{http.StatusNotFound},
		serve:     deletePolicy,
	}}
}

func (c *call) policies() notifyq.Policies {
	if c.query.Has("tenant") {
		return c.client.ForTenant(c.query.Get("tenant")).Policies()
	}
	return c.client.Policies()
}

func listPolicies(ctx context.Context, c *call) (reply, error) {
	page, next, err := c.policies().List(ctx, c.query.Get("cursor"))
	body := policiesBody{Items: make([]storedPolicyBody, len(page)), NextCursor: orNull(next)}
	for i := range page {
		body.Items[i] = encodePolicy(&page[i])
	}
	return reply{body: body}, err
}

func getPolicy(ctx context.Context, c *call) (reply, error) {
	p, err := c.policies().Get(ctx, c.request.PathValue("category"))
	return reply{body: encodePolicy(&p)}, err
}

func (a *api) setPolicy(ctx context.Context, c *call) (reply, error) {
	p, reason, err := a.decodePolicy(c.body)
	if err == nil {
		err = c.policies().Set(ctx, c.request.PathValue("category"), p, c.operation(reason))
	}
	if e, ok := errors.AsType[*notifyq.InvalidError](err); ok {
		if e.Field == "Essential" && !c.query.Has("tenant") {
			return reply{}, forbidden(codeTenantKey, "Marking a category as essential requires access to all tenants.")
		}
		if list, member, nested := strings.Cut(e.Field, "]."); nested {
			e.Field = list + "]." + strings.ToLower(member)
		}
	}
	if err != nil {
		return reply{}, err
	}
	return getPolicy(ctx, c)
}

func deletePolicy(ctx context.Context, c *call) (reply, error) {
	category := c.request.PathValue("category")
	return reply{body: deletedPolicyBody{Category: category}}, c.policies().Delete(ctx, category, c.operation(c.query.Get("reason")))
}

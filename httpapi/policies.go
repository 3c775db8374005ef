package httpapi

import (
	"cmp"
	"context"
	"encoding/json"
	"errors"
	"net/http"
	"strings"

	"github.com/danielgtaylor/huma/v2"

	"github.com/notifyq/notifyq"
	"github.com/notifyq/notifyq/internal/server/auth"
	"github.com/notifyq/notifyq/internal/server/decode"
	"github.com/notifyq/notifyq/internal/server/route"
	"github.com/notifyq/notifyq/internal/wire/api"
	"github.com/notifyq/notifyq/internal/wire/strictjson"
)

const policyExample = `{"limits": [{"max": 2, "windowSeconds": 86400}], "quietHours": [{"from": "21:00", "until": "08:00"}], "timeZone": "UTC"}`

func policyRoutes() []route.Route {
	tenant := policyTenant()
	const path = "/policies/{category}"
	return []route.Route{{
		Op: huma.Operation{
			OperationID: "list-policies",
			Method:      http.MethodGet,
			Path:        "/policies",
			Summary:     "List category policies",
			Tags:        []string{tagPolicies},
			Description: "Returns up to 100 policies: the defaults, then the overrides of one tenant or all.",
		},
		Scope: auth.ScopeRead,
		Query: []route.Parameter{
			tenant,
			route.Text("cursor", "The nextCursor of the previous page"),
		},
		Successes: route.OK[api.Policies]("A page of policies"),
		Serve:     listPolicies,
	}, {
		Op: huma.Operation{
			OperationID: "get-policy",
			Method:      http.MethodGet,
			Path:        path,
			Summary:     "Get a category's policy",
			Tags:        []string{tagPolicies},
			Description: "Returns the policy in effect for the tenant or, without a tenant, the default.",
		},
		Scope:     auth.ScopeRead,
		Query:     []route.Parameter{tenant},
		Successes: route.OK[api.StoredPolicy]("The policy"),
		Problems:  []int{http.StatusNotFound},
		Serve:     getPolicy,
	}, policyChange(huma.Operation{
		OperationID: "set-policy",
		Method:      http.MethodPut,
		Path:        path,
		Summary:     "Set a category's policy",
		Description: "Creates or replaces the tenant's override or, without a tenant, the default. An override replaces the whole " +
			"default, unless the default is essential. Waiting jobs are checked again. A warning names the removed values.",
	}, policyExample, setPolicy), policyChange(huma.Operation{
		OperationID: "update-policy",
		Method:      http.MethodPatch,
		Path:        path,
		Summary:     "Change some fields of a policy",
		Description: "Omitted and null members stay unchanged. false, 0, an empty string or an empty array removes a value. An array " +
			"replaces the stored one. A missing policy is created, and a tenant's first override starts as a copy of the default.",
	}, `{"unsubscribe": true}`, updatePolicy), {
		Op: huma.Operation{
			OperationID: "dry-run-policy",
			Method:      http.MethodPost,
			Path:        path + "/dry-run",
			Summary:     "Try a category's policy",
			Tags:        []string{tagPolicies},
			Description: "Validates a policy without storing it, and counts the pending jobs that would expire. Repeat the request " +
				"until nextCursor is null, and add up the counts.",
		},
		Scope: auth.ScopeOperate,
		Query: []route.Parameter{
			tenant,
			route.Text("cursor", "The nextCursor of the previous response"),
			route.Boolean("update", "Apply the body to the stored policy, as PATCH does"),
		},
		Body:      route.Resource[api.Policy, api.StoredPolicy](`{"expireAfterSeconds": 600}`),
		Successes: route.OK[api.PolicyDryRun]("The count"),
		Problems:  []int{http.StatusConflict}, // tenant_moved
		Serve:     dryRunPolicy,
		DryRun:    true,
	}, {
		Op: huma.Operation{
			OperationID: "delete-policy",
			Method:      http.MethodDelete,
			Path:        path,
			Summary:     "Delete a category's policy",
			Tags:        []string{tagPolicies},
			Description: "Deletes the tenant's override or, without a tenant, the default. Waiting jobs are checked again.",
		},
		Scope: auth.ScopeOperate,
		Query: []route.Parameter{
			tenant,
			reasonParameter(),
		},
		Successes: route.OK[api.DeletedPolicy]("The policy was deleted"),
		Problems:  []int{http.StatusNotFound, http.StatusConflict},
		Serve:     deletePolicy,
	}}
}

func policyTenant() route.Parameter {
	return route.Text("tenant", "Act as this tenant. Defaults to the key's tenant, if it has one")
}

// policyChange returns a route that stores a policy.
func policyChange(op huma.Operation, example string, serve route.Serve) route.Route {
	op.Tags = []string{tagPolicies}
	return route.Route{
		Op:        op,
		Scope:     auth.ScopeOperate,
		Query:     []route.Parameter{policyTenant()},
		Body:      route.Resource[api.Policy, api.StoredPolicy](example),
		Successes: route.OK[api.StoredPolicy]("The policy now in effect"),
		Problems:  []int{http.StatusConflict}, // cap_reached
		Serve:     serve,
	}
}

func policiesOf(call *route.Call) notifyq.Policies {
	if call.Query.Has("tenant") {
		return call.Client.ForTenant(call.Query.Get("tenant")).Policies()
	}
	return call.Client.Policies()
}

func listPolicies(ctx context.Context, call *route.Call) (route.Reply, error) {
	page, next, err := policiesOf(call).List(ctx, call.Query.Get("cursor"))
	if err != nil {
		return route.Reply{}, err
	}

	body := api.Policies{Items: make([]api.StoredPolicy, len(page)), NextCursor: api.Text(next)}
	for i := range page {
		body.Items[i] = api.NewStoredPolicy(&page[i])
	}
	return route.Reply{Body: body}, nil
}

func getPolicy(ctx context.Context, call *route.Call) (route.Reply, error) {
	p, err := policiesOf(call).Get(ctx, call.Request.PathValue("category"))
	if err != nil {
		return route.Reply{}, err
	}

	return route.Reply{Body: api.NewStoredPolicy(&p)}, nil
}

func setPolicy(ctx context.Context, call *route.Call) (route.Reply, error) {
	apply, reason, err := readPolicyChange(ctx, call)
	if err != nil {
		return route.Reply{}, err
	}

	var p notifyq.Policy
	apply(&p)

	category := call.Request.PathValue("category")
	if err := policiesOf(call).Set(ctx, category, p, call.Operation(reason)); err != nil {
		return route.Reply{}, policyError(call, err)
	}

	stored, err := policiesOf(call).Get(ctx, category)
	if err != nil {
		return route.Reply{}, policyError(call, err)
	}

	return route.Reply{Body: api.NewStoredPolicy(&stored)}, nil
}

func updatePolicy(ctx context.Context, call *route.Call) (route.Reply, error) {
	apply, reason, err := readPolicyChange(ctx, call)
	if err != nil {
		return route.Reply{}, err
	}

	category := call.Request.PathValue("category")
	if err := policiesOf(call).Update(ctx, category, apply, call.Operation(reason)); err != nil {
		return route.Reply{}, policyError(call, err)
	}

	p, err := policiesOf(call).Get(ctx, category)
	if err != nil {
		return route.Reply{}, policyError(call, err)
	}

	stored := api.NewStoredPolicy(&p)
	return route.Reply{Body: stored, Warning: ignoredNulls(call.Body, &stored)}, nil
}

// ignoredNulls warns of the null members that still have a value, because null removes one in a JSON merge patch.
func ignoredNulls(body []byte, p *api.StoredPolicy) string {
	text, _ := json.Marshal(p.Policy())
	var ignored []string
	for name, value := range strictjson.Members(body) {
		for stored := range strictjson.Members(text) {
			if decode.IsNull(value) && name == stored {
				ignored = append(ignored, name)
			}
		}
	}

	if ignored == nil {
		return ""
	}

	return "null does not change " + strings.Join(ignored, ", ") + `. To remove a value, send false, 0, "" or [].`
}

func dryRunPolicy(ctx context.Context, call *route.Call) (route.Reply, error) {
	update, err := call.Bool("update")
	if err != nil {
		return route.Reply{}, err
	}

	apply, _, err := readPolicyChange(ctx, call)
	if err != nil {
		return route.Reply{}, err
	}

	category := call.Request.PathValue("category")
	var policy notifyq.Policy
	if update {
		stored, err := policiesOf(call).Get(ctx, category)
		if err != nil && !errors.Is(err, notifyq.ErrNotFound) {
			return route.Reply{}, policyError(call, err)
		}

		policy = stored.Policy

		// A tenant's first override starts as a copy of the default policy, except for these fields.
		if !stored.Override && !actsAsOperator(call) {
			policy.Essential = false
			policy.ExpireAfter = 0
		}
	}
	apply(&policy)

	count, next, err := policiesOf(call).CountExpired(ctx, category, policy, call.Query.Get("cursor"))
	if err != nil {
		return route.Reply{}, policyError(call, err)
	}

	return route.Reply{Body: api.PolicyDryRun{Expired: count, NextCursor: api.Text(next)}}, nil
}

// readPolicyChange validates the request's body. apply sets the fields that the body contains.
func readPolicyChange(ctx context.Context, call *route.Call) (apply func(*notifyq.Policy), reason string, err error) {
	var channels []notifyq.Channel
	reason, err = decodePolicy(call, new(notifyq.Policy))
	if err != nil {
		// The stored policy may name channels that only other servers have. Try again with those.
		stored, readErr := policiesOf(call).Get(ctx, call.Request.PathValue("category"))
		if readErr != nil {
			return nil, "", err
		}

		channels = policyChannels(&stored.Policy)
		reason, err = decodePolicy(call, new(notifyq.Policy), channels...)
		if err != nil {
			return nil, "", err
		}
	}

	if err := checkPolicyIdentity(call); err != nil {
		return nil, "", err
	}

	apply = func(p *notifyq.Policy) {
		_, _ = decodePolicy(call, p, channels...) // validated above
	}
	return apply, reason, nil
}

// policyError translates the library's error for an invalid policy. For example, Limits[0].Max becomes Limits[0].max.
func policyError(call *route.Call, err error) error {
	invalid, ok := errors.AsType[*notifyq.InvalidError](err)
	if !ok {
		return err
	}

	if invalid.Field == "Essential" && !call.Query.Has("tenant") {
		return forbidden(codeTenantKey, "Marking a category as essential requires access to all tenants.")
	}

	if list, member, nested := strings.Cut(invalid.Field, "]."); nested {
		invalid.Field = list + "]." + strings.ToLower(member)
	}
	return err
}

func deletePolicy(ctx context.Context, call *route.Call) (route.Reply, error) {
	category := call.Request.PathValue("category")
	if err := policiesOf(call).Delete(ctx, category, queryOperation(call)); err != nil {
		return route.Reply{}, err
	}

	return route.Reply{Body: api.DeletedPolicy{Category: category}}, nil
}

// checkPolicyIdentity accepts a null tenant anywhere, so that a default policy can be the start of an override.
func checkPolicyIdentity(call *route.Call) error {
	tenant := cmp.Or(call.Query.Get("tenant"), call.Tenant)
	if actsAsOperator(call) {
		tenant = "\x00" // matches no tenant, not even the empty one
	}

	return joinFieldErrors(
		checkIdentity(call.Body, "category", call.Request.PathValue("category"), ""),
		checkIdentity(call.Body, "tenant", tenant, "; to change a tenant's override, add the tenant parameter"),
	)
}

func policyChannels(p *notifyq.Policy) []notifyq.Channel {
	var channels []notifyq.Channel
	for _, l := range p.Limits {
		channels = append(channels, l.Channel)
	}

	for _, q := range p.QuietHours {
		channels = append(channels, q.Channel)
	}
	return channels
}

// decodePolicy overwrites the fields of policy that the body contains. The body may name the stored channels.
func decodePolicy(call *route.Call, policy *notifyq.Policy, stored ...notifyq.Channel) (reason string, err error) {
	// Decode over the current values, so that omitted members stay unchanged.
	current := api.NewStoredPolicy(&notifyq.StoredPolicy{Policy: *policy})
	req := current.Policy()
	if err := call.Decode(&req, stored...); err != nil {
		return "", err
	}

	req.Apply(policy)
	return req.Reason, nil
}

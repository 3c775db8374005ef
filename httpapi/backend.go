package httpapi

import (
	"context"
	"net/http"
	"time"

	"github.com/danielgtaylor/huma/v2"

	"github.com/notifyq/notifyq"
	"github.com/notifyq/notifyq/internal/server/auth"
	"github.com/notifyq/notifyq/internal/server/route"
	"github.com/notifyq/notifyq/internal/wire/api"
)

// backendRoutes returns the routes under /tenants/{tenant} that require ScopeTenants.
func (a *apiHandler) backendRoutes() []route.Route {
	op := func(id, method, path, summary, description string) huma.Operation {
		return huma.Operation{
			OperationID: id,
			Method:      method,
			Path:        "/tenants/{tenant}" + path,
			Summary:     summary,
			Description: description,
			Tags:        []string{tagTenants},
		}
	}

	list := route.OK[api.TenantSenders]("The stored list")
	routes := []route.Route{{
		Op: op("create-tenant-key", http.MethodPost, "/keys", "Create an API key for a tenant",
			"Store the secret, which is not returned again. If the response is lost, rotate the key. A tenant can have 100 keys."),
		Body:      route.JSON[createKeyBody](`{"name": "acme-app", "scopes": ["schedule", "read"]}`),
		Problems:  []int{http.StatusConflict},
		Successes: route.Status[api.TenantKey](http.StatusCreated, "The key and its secret"),
		Serve:     a.createKey,
	}, {
		Op: op("list-tenant-keys", http.MethodGet, "/keys", "List a tenant's API keys",
			"Returns up to 1,000 stored keys in name order, without secrets. Revoked keys and those in API_KEYS are omitted."),
		Successes: route.OK[api.TenantKeys]("The keys"),
		Serve:     listKeys,
	}, {
		Op: op("rotate-tenant-key", http.MethodPost, "/keys/{name}/rotate", "Rotate a tenant's API key",
			"The new key has the same name, scopes and lifetime."),
		Body:      route.OptionalJSON[rotateKeyBody](`{"graceSeconds": 3600}`),
		Problems:  []int{http.StatusNotFound, http.StatusConflict},
		Successes: route.OK[api.TenantKey]("The new key and its secret"),
		Serve:     a.rotateKey,
	}, {
		Op: op("revoke-tenant-key", http.MethodDelete, "/keys/{name}", "Revoke a tenant's API key",
			"Also revokes the keys that it replaced. All servers reject them within five seconds."),
		Problems:  []int{http.StatusNotFound, http.StatusConflict},
		Successes: route.OK[api.RevokedKey]("The key was revoked"),
		Query:     []route.Parameter{reasonParameter()},
		Serve:     a.revokeKey,
	}, {
		Op: op("set-tenant-senders", http.MethodPut, "/senders", "Replace a tenant's allowed senders",
			"The tenant's emails may use these senders and those that EMAIL_SENDERS lists for it. Any other from is refused, "+
				"even if the list is empty."),
		Body:      route.Resource[setSendersBody, api.TenantSenders](`{"senders": ["acme.example", "billing@pay.example"]}`),
		Problems:  []int{http.StatusConflict},
		Successes: list,
		Serve:     setSenders,
	}, {
		Op: op("get-tenant-senders", http.MethodGet, "/senders", "Get a tenant's allowed senders",
			"Returns the stored list, without the entries of EMAIL_SENDERS."),
		Problems:  []int{http.StatusNotFound},
		Successes: list,
		Serve:     getSenders,
	}, {
		Op: op("delete-tenant-senders", http.MethodDelete, "/senders", "Delete a tenant's list of senders",
			"Unless EMAIL_SENDERS has a list for the tenant, its emails then come from the configured sender."),
		Problems:  []int{http.StatusNotFound, http.StatusConflict},
		Successes: route.OK[api.DeletedSenders]("The list was deleted"),
		Query:     []route.Parameter{reasonParameter()},
		Serve:     deleteSenders,
	}}

	for i := range routes {
		routes[i].Scope = auth.ScopeTenants
		routes[i].AllTenants = true
	}
	return routes
}

type createKeyBody struct {
	Name            string        `json:"name" minLength:"1" maxLength:"64" doc:"Unique across tenants: lowercase letters, digits and ._- characters"`
	Scopes          []string      `json:"scopes" decode:"strings" minItems:"1" nullable:"false" enum:"schedule,read,reveal,operate,users,webhooks"`
	LifetimeSeconds route.Seconds `json:"lifetimeSeconds,omitempty" minimum:"0" maximum:"315360000" doc:"At least 60. If it is 0 or omitted, the key is valid until it is revoked"`
	Reason          string        `json:"reason,omitempty" maxLength:"255" doc:"The reason, recorded in the audit log with the caller's name"`
}

type rotateKeyBody struct {
	GraceSeconds route.Seconds `json:"graceSeconds,omitempty" minimum:"0" maximum:"7776000" doc:"How long the old key stays valid. Use 0 if it has leaked. Defaults to 86,400"`
	Reason       string        `json:"reason,omitempty" maxLength:"255" doc:"The reason, recorded in the audit log with the caller's name"`
}

type setSendersBody struct {
	Senders []string `json:"senders" decode:"strings" maxItems:"100" nullable:"false" doc:"Addresses, and domains without their subdomains"`
	Reason  string   `json:"reason,omitempty" maxLength:"255" doc:"The reason, recorded in the audit log with the caller's name"`
}

func encodeKey(k *notifyq.TenantKey, secret string) api.TenantKey {
	return api.TenantKey{
		Tenant:     k.Tenant,
		Name:       k.Name,
		Scopes:     k.Scopes,
		Secret:     secret,
		CreatedAt:  api.At(k.CreatedAt),
		ExpiresAt:  api.At(k.ExpiresAt),
		ReplacedAt: api.At(k.ReplacedAt),
	}
}

// afterKeyChange makes a change apply to this server's next request.
func (a *apiHandler) afterKeyChange(ctx context.Context) {
	if a.keysChanged != nil {
		a.keysChanged(ctx)
	}
}

func (a *apiHandler) createKey(ctx context.Context, call *route.Call) (route.Reply, error) {
	var req createKeyBody
	if err := call.Decode(&req); err != nil {
		return route.Reply{}, err
	}

	tenant := call.Request.PathValue("tenant")
	lifetime := req.LifetimeSeconds.Duration()
	key, secret, err := call.Client.TenantKeys().Create(ctx, tenant, req.Name, req.Scopes, lifetime, call.Operation(req.Reason))
	if err != nil {
		return route.Reply{}, err
	}

	a.afterKeyChange(ctx)
	return route.Reply{Status: http.StatusCreated, Body: encodeKey(&key, secret)}, nil
}

func (a *apiHandler) rotateKey(ctx context.Context, call *route.Call) (route.Reply, error) {
	req := rotateKeyBody{GraceSeconds: route.InSeconds(24 * time.Hour)}
	if err := call.Decode(&req); err != nil {
		return route.Reply{}, err
	}

	tenant := call.Request.PathValue("tenant")
	name := call.Request.PathValue("name")
	key, secret, err := call.Client.TenantKeys().Rotate(ctx, tenant, name, req.GraceSeconds.Duration(), call.Operation(req.Reason))
	if err != nil {
		return route.Reply{}, err
	}

	a.afterKeyChange(ctx)
	return route.Reply{Body: encodeKey(&key, secret)}, nil
}

func (a *apiHandler) revokeKey(ctx context.Context, call *route.Call) (route.Reply, error) {
	tenant := call.Request.PathValue("tenant")
	name := call.Request.PathValue("name")
	if err := call.Client.TenantKeys().Revoke(ctx, tenant, name, queryOperation(call)); err != nil {
		return route.Reply{}, err
	}

	a.afterKeyChange(ctx)
	return route.Reply{Body: api.RevokedKey{Revoked: true}}, nil
}

func listKeys(ctx context.Context, call *route.Call) (route.Reply, error) {
	keys, err := call.Client.TenantKeys().List(ctx, call.Request.PathValue("tenant"))
	if err != nil {
		return route.Reply{}, err
	}

	body := api.TenantKeys{Items: make([]api.TenantKey, len(keys))}
	for i := range keys {
		body.Items[i] = encodeKey(&keys[i], "")
	}
	return route.Reply{Body: body}, nil
}

func setSenders(ctx context.Context, call *route.Call) (route.Reply, error) {
	var req setSendersBody
	if err := call.Decode(&req); err != nil {
		return route.Reply{}, err
	}

	list, err := call.Client.TenantSenders().Set(ctx, call.Request.PathValue("tenant"), req.Senders, call.Operation(req.Reason))
	if err != nil {
		return route.Reply{}, err
	}

	return route.Reply{Body: api.TenantSenders{Senders: list}}, nil
}

func getSenders(ctx context.Context, call *route.Call) (route.Reply, error) {
	list, err := call.Client.TenantSenders().Get(ctx, call.Request.PathValue("tenant"))
	if err != nil {
		return route.Reply{}, err
	}

	return route.Reply{Body: api.TenantSenders{Senders: list}}, nil
}

func deleteSenders(ctx context.Context, call *route.Call) (route.Reply, error) {
	if err := call.Client.TenantSenders().Delete(ctx, call.Request.PathValue("tenant"), queryOperation(call)); err != nil {
		return route.Reply{}, err
	}

	return route.Reply{Body: api.DeletedSenders{Deleted: true}}, nil
}

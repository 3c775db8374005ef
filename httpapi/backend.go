package httpapi

import (
	"context"
	"net/http"
	"time"

	"github.com/danielgtaylor/huma/v2"

	"github.com/notifyq/notifyq"
	"github.com/notifyq/notifyq/internal/server/route"
	"github.com/notifyq/notifyq/internal/wire/api"
)

// backendEndpoints returns the routes under /tenants/{tenant} that require ScopeTenants.
func (a *apiHandler) backendEndpoints() []endpoint {
	op := func(id, method, path, summary, description string) huma.Operation {
		return huma.Operation{
			OperationID: id, Method: method, Path: "/tenants/{tenant}" + path, Summary: summary, Description: description, Tags: []string{tagTenants},
		}
	}
	list := []success{{status: http.StatusOK, doc: "The stored list", body: api.TenantSenders{}}}
	routes := []endpoint{{
		op: op("create-tenant-key", http.MethodPost, "/keys", "Create an API key for a tenant",
			"Store the secret, which is not returned again. If the response is lost, rotate the key. A tenant can have 100 keys."),
		body:      &bodyType{model: createKeyBody{}, example: `{"name": "acme-app", "scopes": ["schedule", "read"]}`, maxBytes: maxBodyBytes},
		problems:  []int{http.StatusConflict},
		successes: []success{{status: http.StatusCreated, doc: "The key and its secret", body: api.TenantKey{}}},
		serve:     a.createKey,
	}, {
		op: op("list-tenant-keys", http.MethodGet, "/keys", "List a tenant's API keys",
			"Returns up to 1,000 stored keys in name order, without secrets. Revoked keys and those in API_KEYS are omitted."),
		successes: []success{{status: http.StatusOK, doc: "The keys", body: api.TenantKeys{}}},
		serve:     listKeys,
	}, {
		op: op("rotate-tenant-key", http.MethodPost, "/keys/{name}/rotate", "Rotate a tenant's API key",
			"The new key has the same name, scopes and lifetime."),
		body:      &bodyType{model: rotateKeyBody{}, example: `{"graceSeconds": 3600}`, maxBytes: maxBodyBytes, optional: true},
		problems:  []int{http.StatusNotFound, http.StatusConflict},
		successes: []success{{status: http.StatusOK, doc: "The new key and its secret", body: api.TenantKey{}}},
		serve:     a.rotateKey,
	}, {
		op: op("revoke-tenant-key", http.MethodDelete, "/keys/{name}", "Revoke a tenant's API key",
			"Also revokes the keys that it replaced. All servers reject them within five seconds."),
		problems:  []int{http.StatusNotFound, http.StatusConflict},
		successes: []success{{status: http.StatusOK, doc: "The key was revoked", body: api.RevokedKey{}}},
		query:     limitsReason(),
		serve:     a.revokeKey,
	}, {
		op: op("set-tenant-senders", http.MethodPut, "/senders", "Replace a tenant's allowed senders",
			"The tenant's emails may use these senders and those that EMAIL_SENDERS lists for it. Any other from is refused, "+
				"even if the list is empty."),
		body: &bodyType{
			model: setSendersBody{}, response: api.TenantSenders{}, example: `{"senders": ["acme.example", "billing@pay.example"]}`, maxBytes: maxBodyBytes,
		},
		problems: []int{http.StatusConflict}, successes: list,
		serve: setSenders,
	}, {
		op: op("get-tenant-senders", http.MethodGet, "/senders", "Get a tenant's allowed senders",
			"Returns the stored list, without the entries of EMAIL_SENDERS."),
		problems: []int{http.StatusNotFound}, successes: list,
		serve: getSenders,
	}, {
		op: op("delete-tenant-senders", http.MethodDelete, "/senders", "Delete a tenant's list of senders",
			"Unless EMAIL_SENDERS has a list for the tenant, its emails then come from the configured sender."),
		problems:  []int{http.StatusNotFound},
		successes: []success{{status: http.StatusOK, doc: "The list was deleted", body: api.DeletedSenders{}}},
		query:     limitsReason(),
		serve:     deleteSenders,
	}}
	for i := range routes {
		routes[i].scope = ScopeTenants
		routes[i].allTenants = true
	}
	return routes
}

type createKeyBody struct {
	Name            string        `json:"name" decode:"requiredLast" minLength:"1" maxLength:"64" doc:"Unique across tenants: lowercase letters, digits and ._- characters"`
	Scopes          []string      `json:"scopes" decode:"strings,requiredLast" minItems:"1" nullable:"false" enum:"schedule,read,reveal,operate,users"`
	LifetimeSeconds route.Seconds `json:"lifetimeSeconds,omitempty" minimum:"0" maximum:"315360000" doc:"At least 60. If it is 0 or omitted, the key is valid until it is revoked"`
	Reason          string        `json:"reason,omitempty" maxLength:"255" doc:"The reason, recorded in the audit log with the caller's name"`
}

type rotateKeyBody struct {
	GraceSeconds route.Seconds `json:"graceSeconds,omitempty" minimum:"0" maximum:"7776000" doc:"How long the old key stays valid. Use 0 if it has leaked. Defaults to 86,400"`
	Reason       string        `json:"reason,omitempty" maxLength:"255" doc:"The reason, recorded in the audit log with the caller's name"`
}

type setSendersBody struct {
	Senders []string `json:"senders" decode:"strings,requiredLast" maxItems:"100" nullable:"false" doc:"Addresses, and domains without their subdomains"`
	Reason  string   `json:"reason,omitempty" maxLength:"255" doc:"The reason, recorded in the audit log with the caller's name"`
}

func encodeKey(k *notifyq.TenantKey, secret string) api.TenantKey {
	return api.TenantKey{
		Tenant: k.Tenant, Name: k.Name, Scopes: k.Scopes, Secret: secret,
		CreatedAt: api.At(k.CreatedAt), ExpiresAt: api.At(k.ExpiresAt), ReplacedAt: api.At(k.ReplacedAt),
	}
}

// afterKeyChange makes a successful change apply to this server's next request.
func (a *apiHandler) afterKeyChange(ctx context.Context, err error) error {
	if err == nil && a.keysChanged != nil {
		a.keysChanged(ctx)
	}
	return err
}

func (a *apiHandler) createKey(ctx context.Context, c *call) (reply, error) {
	var b createKeyBody
	if err := c.decode(&b); err != nil {
		return reply{}, err
	}
	key, secret, err := c.client.TenantKeys().Create(ctx, c.request.PathValue("tenant"), b.Name, b.Scopes, b.LifetimeSeconds.Duration(), c.operation(b.Reason))
	return reply{status: http.StatusCreated, body: encodeKey(&key, secret)}, a.afterKeyChange(ctx, err)
}

func (a *apiHandler) rotateKey(ctx context.Context, c *call) (reply, error) {
	b := rotateKeyBody{GraceSeconds: route.InSeconds(24 * time.Hour)}
	if err := c.decode(&b); err != nil {
		return reply{}, err
	}
	tenant, name := c.request.PathValue("tenant"), c.request.PathValue("name")
	key, secret, err := c.client.TenantKeys().Rotate(ctx, tenant, name, b.GraceSeconds.Duration(), c.operation(b.Reason))
	return reply{body: encodeKey(&key, secret)}, a.afterKeyChange(ctx, err)
}

func (a *apiHandler) revokeKey(ctx context.Context, c *call) (reply, error) {
	err := c.client.TenantKeys().Revoke(ctx, c.request.PathValue("tenant"), c.request.PathValue("name"), c.operation(c.query.Get("reason")))
	return reply{body: api.RevokedKey{Revoked: true}}, a.afterKeyChange(ctx, err)
}

func listKeys(ctx context.Context, c *call) (reply, error) {
	keys, err := c.client.TenantKeys().List(ctx, c.request.PathValue("tenant"))
	body := api.TenantKeys{Items: make([]api.TenantKey, len(keys))}
	for i := range keys {
		body.Items[i] = encodeKey(&keys[i], "")
	}
	return reply{body: body}, err
}

func setSenders(ctx context.Context, c *call) (reply, error) {
	var b setSendersBody
	if err := c.decode(&b); err != nil {
		return reply{}, err
	}
	list, err := c.client.TenantSenders().Set(ctx, c.request.PathValue("tenant"), b.Senders, c.operation(b.Reason))
	return reply{body: api.TenantSenders{Senders: list}}, err
}

func getSenders(ctx context.Context, c *call) (reply, error) {
	list, err := c.client.TenantSenders().Get(ctx, c.request.PathValue("tenant"))
	return reply{body: api.TenantSenders{Senders: list}}, err
}

func deleteSenders(ctx context.Context, c *call) (reply, error) {
	err := c.client.TenantSenders().Delete(ctx, c.request.PathValue("tenant"), c.operation(c.query.Get("reason")))
	return reply{body: api.DeletedSenders{Deleted: true}}, err
}

package httpapi

import (
	"context"
	"fmt"
	"math"
	"net/http"
	"reflect"
	"slices"
	"time"

	"github.com/danielgtaylor/huma/v2"

	"github.com/notifyq/notifyq"
	"github.com/notifyq/notifyq/internal/policy/sender"
	"github.com/notifyq/notifyq/internal/wire/api"
)

// backendRoute describes a route under /tenants/{tenant} that requires ScopeTenants.
type backendRoute struct {
	id, method, path, summary, description string
	body                                   *bodyType
	required                               []string // members of the body
	success                                success
	problems                               []int
	serve                                  func(ctx context.Context, r *backendRequest) (reply, error)
}

func (a *apiHandler) keyEndpoints() []endpoint {
	return backendEndpoints(backendRoute{
		id: "create-tenant-key", method: http.MethodPost, path: "/keys", summary: "Create an API key for a tenant", serve: a.createKey,
		description: "Store the secret, which is not returned again. If the response is lost, rotate the key. A tenant can have 100 keys.",
		body:        &bodyType{model: createKeyBody{}, example: `{"name": "acme-app", "scopes": ["schedule", "read"]}`, maxBytes: maxBodyBytes},
		required:    []string{"name", "scopes"}, problems: []int{http.StatusConflict},
		success: success{status: http.StatusCreated, doc: "The key and its secret", body: api.TenantKey{}},
	}, backendRoute{
		id: "list-tenant-keys", method: http.MethodGet, path: "/keys", summary: "List a tenant's API keys", serve: listKeys,
		description: "Returns up to 1,000 stored keys in name order, without secrets. Revoked keys and those in API_KEYS are omitted.",
		success:     success{status: http.StatusOK, doc: "The keys", body: api.TenantKeys{}},
	}, backendRoute{
		id: "rotate-tenant-key", method: http.MethodPost, path: "/keys/{name}/rotate", summary: "Rotate a tenant's API key", serve: a.rotateKey,
		description: "The new key has the same name, scopes and lifetime.",
		body:        &bodyType{model: rotateKeyBody{}, example: `{"graceSeconds": 3600}`, maxBytes: maxBodyBytes, optional: true},
		problems:    []int{http.StatusNotFound, http.StatusConflict},
		success:     success{status: http.StatusOK, doc: "The new key and its secret", body: api.TenantKey{}},
	}, backendRoute{
		id: "revoke-tenant-key", method: http.MethodDelete, path: "/keys/{name}", summary: "Revoke a tenant's API key", serve: a.revokeKey,
		description: "Also revokes the keys that it replaced. All servers reject them within five seconds.",
		problems:    []int{http.StatusNotFound, http.StatusConflict},
		success:     success{status: http.StatusOK, doc: "The key was revoked", body: api.RevokedKey{}},
	})
}

func senderEndpoints() []endpoint {
	list := success{status: http.StatusOK, doc: "The stored list", body: api.TenantSenders{}}
	return backendEndpoints(backendRoute{
		id: "set-tenant-senders", method: http.MethodPut, path: "/senders", summary: "Replace a tenant's allowed senders", serve: setSenders,
		description: "The tenant's emails may use these senders and those that EMAIL_SENDERS lists for it. Any other from is refused, " +
			"even if the list is empty.",
		body: &bodyType{
			model: setSendersBody{}, response: api.TenantSenders{}, example: `{"senders": ["acme.example", "billing@pay.example"]}`, maxBytes: maxBodyBytes,
		},
		required: []string{"senders"}, problems: []int{http.StatusConflict}, success: list,
	}, backendRoute{
		id: "get-tenant-senders", method: http.MethodGet, path: "/senders", summary: "Get a tenant's allowed senders", serve: getSenders,
		description: "Returns the stored list, without the entries of EMAIL_SENDERS.", problems: []int{http.StatusNotFound}, success: list,
	}, backendRoute{
		id: "delete-tenant-senders", method: http.MethodDelete, path: "/senders", summary: "Delete a tenant's list of senders", serve: deleteSenders,
		description: "Unless EMAIL_SENDERS has a list for the tenant, its emails then come from the configured sender.",
		problems:    []int{http.StatusNotFound},
		success:     success{status: http.StatusOK, doc: "The list was deleted", body: api.DeletedSenders{}},
	})
}

func backendEndpoints(routes ...backendRoute) (all []endpoint) {
	for _, b := range routes {
		e := endpoint{
			op: huma.Operation{
				OperationID: b.id, Method: b.method, Path: "/tenants/{tenant}" + b.path, Summary: b.summary, Description: b.description,
				Tags: []string{tagTenants},
			},
			scope: ScopeTenants, allTenants: true, body: b.body, successes: []success{b.success}, problems: b.problems,
			serve: func(ctx context.Context, c *call) (reply, error) {
				r, err := b.read(c)
				if err != nil {
					return reply{}, err
				}
				return b.serve(ctx, r)
			},
		}
		if b.method == http.MethodDelete {
			e.query = []parameter{{"reason", "The reason, recorded in the audit log with the caller's name. At most 255 bytes", &huma.Schema{Type: huma.TypeString}}}
		}
		all = append(all, e)
	}
	return all
}

type createKeyBody struct {
	Name            string   `json:"name" minLength:"1" maxLength:"64" doc:"Unique across tenants: lowercase letters, digits and ._- characters"`
	Scopes          []string `json:"scopes" minItems:"1" nullable:"false" enum:"schedule,read,reveal,operate,users"`
	LifetimeSeconds int64    `json:"lifetimeSeconds,omitempty" minimum:"0" maximum:"315360000" doc:"At least 60. If it is 0 or omitted, the key is valid until it is revoked"`
	Reason          string   `json:"reason,omitempty" maxLength:"255" doc:"The reason, recorded in the audit log with the caller's name"`
}

type rotateKeyBody struct {
	GraceSeconds int64  `json:"graceSeconds,omitempty" minimum:"0" maximum:"7776000" doc:"How long the old key stays valid. Use 0 if it has leaked. Defaults to 86,400"`
	Reason       string `json:"reason,omitempty" maxLength:"255" doc:"The reason, recorded in the audit log with the caller's name"`
}

type setSendersBody struct {
	Senders []string `json:"senders" maxItems:"100" nullable:"false" doc:"Addresses, and domains without their subdomains"`
	Reason  string   `json:"reason,omitempty" maxLength:"255" doc:"The reason, recorded in the audit log with the caller's name"`
}

// backendRequest holds the input of any backendRoute.
type backendRequest struct {
	client          *notifyq.Client
	tenant, name    string
	scopes, senders []string
	lifetime, grace time.Duration
	op              notifyq.Operation
}

func (b *backendRoute) read(c *call) (*backendRequest, error) {
	r := &backendRequest{
		client: c.client, tenant: c.request.PathValue("tenant"), name: c.request.PathValue("name"), grace: 24 * time.Hour,
		op: c.operation(c.query.Get("reason")),
	}
	if len(c.body) == 0 {
		return r, nil
	}
	d := decoder{whole: "body", required: b.required, model: reflect.New(reflect.TypeOf(b.body.model)).Interface()}
	if b.body.response != nil {
		d.response = reflect.New(reflect.TypeOf(b.body.response)).Interface()
	}
	if !d.object(c.body) {
		return nil, d.err()
	}
	var given []string
	for name, value := range d.members(c.body) {
		field := string(name)
		if !slices.Contains(memberNames(d.model), field) {
			d.unknown(name)
			continue
		}
		switch given = append(given, field); field {
		case "name":
			r.name = d.text(field, value)
		case "scopes":
			r.scopes = d.texts(field, value, "strings")
		case "senders":
			if d.fits(field, value, sender.MaxEntries) {
				r.senders = d.texts(field, value, "strings")
			}
		case "lifetimeSeconds":
			r.lifetime = d.clampedSeconds(field, value)
		case "graceSeconds":
			r.grace = d.clampedSeconds(field, value)
		case "reason":
			r.op.Reason = d.text(field, value)
		}
	}
	if d.broken == nil {
		d.complete(given...)
	}
	return r, d.err()
}

// texts decodes an array of strings, which errors call kind. A set may repeat its entries, so only the body's size limits it.
func (d *decoder) texts(field string, array []byte, kind string) []string {
	if !d.is(array[0] == '[', field, array, "must be an array of "+kind) {
		return nil
	}
	count := 0
	for value := range elements(array) {
		if value[0] != '"' {
			d.text(fmt.Sprintf("%s[%d]", field, count), value)
			return nil
		}
		count++
	}
	list := make([]string, 0, count)
	for value := range elements(array) {
		list = append(list, string(unescaped(value)))
	}
	return list
}

// clampedSeconds leaves the range to the library, and keeps a value outside it from overflowing into it.
func (d *decoder) clampedSeconds(field string, value []byte) time.Duration {
	return time.Duration(max(-1, min(d.integer(field, value), math.MaxInt32))) * time.Second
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

func (a *apiHandler) createKey(ctx context.Context, r *backendRequest) (reply, error) {
	key, secret, err := r.client.TenantKeys().Create(ctx, r.tenant, r.name, r.scopes, r.lifetime, r.op)
	return reply{status: http.StatusCreated, body: encodeKey(&key, secret)}, a.afterKeyChange(ctx, err)
}

func (a *apiHandler) rotateKey(ctx context.Context, r *backendRequest) (reply, error) {
	key, secret, err := r.client.TenantKeys().Rotate(ctx, r.tenant, r.name, r.grace, r.op)
	return reply{body: encodeKey(&key, secret)}, a.afterKeyChange(ctx, err)
}

func (a *apiHandler) revokeKey(ctx context.Context, r *backendRequest) (reply, error) {
	return reply{body: api.RevokedKey{Revoked: true}}, a.afterKeyChange(ctx, r.client.TenantKeys().Revoke(ctx, r.tenant, r.name, r.op))
}

func listKeys(ctx context.Context, r *backendRequest) (reply, error) {
	keys, err := r.client.TenantKeys().List(ctx, r.tenant)
	body := api.TenantKeys{Items: make([]api.TenantKey, len(keys))}
	for i := range keys {
		body.Items[i] = encodeKey(&keys[i], "")
	}
	return reply{body: body}, err
}

func setSenders(ctx context.Context, r *backendRequest) (reply, error) {
	list, err := r.client.TenantSenders().Set(ctx, r.tenant, r.senders, r.op)
	return reply{body: api.TenantSenders{Senders: list}}, err
}

func getSenders(ctx context.Context, r *backendRequest) (reply, error) {
	list, err := r.client.TenantSenders().Get(ctx, r.tenant)
	return reply{body: api.TenantSenders{Senders: list}}, err
}

func deleteSenders(ctx context.Context, r *backendRequest) (reply, error) {
	return reply{body: api.DeletedSenders{Deleted: true}}, r.client.TenantSenders().Delete(ctx, r.tenant, r.op)
}

package notifyq

import (
	"context"
	"time"

	"github.com/notifyq/notifyq/internal/operate/apikeys"
	"github.com/notifyq/notifyq/notifyqtype"
)

// TenantKeys manages the API keys with which tenants call notifyq-api. It cannot read or change keys for all tenants.
// See [docs/guides/run-service.md].
//
// Changes return [ErrKeysNotGranted] unless the database role owns the schema or has been granted access.
//
// [docs/guides/run-service.md]: https://github.com/notifyq/notifyq/blob/main/docs/guides/run-service.md
type TenantKeys struct{ client *Client }

// TenantKeys returns a handle for tenants' API keys. It requires an unscoped client.
func (c *Client) TenantKeys() TenantKeys { return TenantKeys{client: c} }

// TenantKey describes an API key, without its secret. See [notifyqtype.TenantKey].
type TenantKey = notifyqtype.TenantKey

// Create creates a key and returns its secret, which is not stored. lifetime is from a minute to 3,650 days, or 0 for no
// expiry. A tenant can have 100 keys. A name stays taken, with [ErrKeyNameTaken], until its key is revoked.
func (tk TenantKeys) Create(
	ctx context.Context, tenant, name string, scopes []string, lifetime time.Duration, op Operation,
) (key TenantKey, secret string, err error) {
	return apikeys.Create(ctx, tk.client.base(), tenant, name, scopes, lifetime, op)
}

// Rotate replaces a key by one with the same name, scopes and lifetime. Its earlier secrets stay valid for at most grace, which
// is from 0 to 90 days. It returns [ErrNotFound] if the tenant has no such key.
func (tk TenantKeys) Rotate(
	ctx context.Context, tenant, name string, grace time.Duration, op Operation,
) (key TenantKey, secret string, err error) {
	return apikeys.Rotate(ctx, tk.client.base(), tenant, name, grace, op)
}

// Revoke invalidates a key and those that it replaced. It returns [ErrNotFound] if the tenant has no such key. For a tenant that has
// moved, it revokes any such key in this database, and returns [ErrTenantMoved].
func (tk TenantKeys) Revoke(ctx context.Context, tenant, name string, op Operation) error {
	return apikeys.Revoke(ctx, tk.client.base(), tenant, name, op)
}

// List returns up to 1,000 of a tenant's keys in name order. It omits revoked keys, and replaced keys that have expired.
func (tk TenantKeys) List(ctx context.Context, tenant string) ([]TenantKey, error) {
	return apikeys.List(ctx, tk.client.base(), tenant)
}

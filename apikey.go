package notifyq

import (
	"cmp"
	"context"
	"slices"
	"time"

	"github.com/notifyq/notifyq/internal/action"
	"github.com/notifyq/notifyq/internal/base/apikey"
	"github.com/notifyq/notifyq/internal/store"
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

func tenantKey(k *store.APIKey) TenantKey {
	return TenantKey{
		Tenant:     k.Tenant,
		Name:       k.Name,
		Scopes:     k.Scopes,
		CreatedAt:  action.UTC(k.CreatedAt),
		ExpiresAt:  action.UTC(k.ExpiresAt),
		ReplacedAt: action.UTC(k.ReplacedAt),
	}
}

// Create creates a key and returns its secret, which is not stored. lifetime is from a minute to 3,650 days, or 0 for no
// expiry. A tenant can have 100 keys. A name stays taken, with [ErrKeyNameTaken], until its key is revoked.
func (tk TenantKeys) Create(
	ctx context.Context, tenant, name string, scopes []string, lifetime time.Duration, op Operation,
) (key TenantKey, secret string, err error) {
	change := store.KeyChange{
		Action:   store.CreateKey,
		Key:      store.APIKey{Tenant: tenant, Name: name, Scopes: scopes},
		Duration: lifetime,
	}
	return tk.change(ctx, change, op, checkNewKey(scopes, lifetime))
}

const (
	maxKeyLifetime   = 3650 * 24 * time.Hour
	maxRotationGrace = 90 * 24 * time.Hour
)

func checkNewKey(scopes []string, lifetime time.Duration) error {
	known := []string{"schedule", "read", "reveal", "operate", "users"}
	isUnknown := func(scope string) bool { return !slices.Contains(known, scope) }

	if len(scopes) == 0 || slices.ContainsFunc(scopes, isUnknown) {
		return action.Invalid("Scopes", "must be one or more of schedule, read, reveal, operate and users")
	}
	if lifetime != 0 && (lifetime < time.Minute || lifetime > maxKeyLifetime) {
		return action.Invalid("Lifetime", "must be from 1 minute to 3650 days, or 0 for no expiry")
	}
	return nil
}

// Rotate replaces a key by one with the same name, scopes and lifetime. Its earlier secrets stay valid for at most grace, which
// is from 0 to 90 days. It returns [ErrNotFound] if the tenant has no such key.
func (tk TenantKeys) Rotate(
	ctx context.Context, tenant, name string, grace time.Duration, op Operation,
) (key TenantKey, secret string, err error) {
	var graceErr error
	if grace < 0 || grace > maxRotationGrace {
		graceErr = action.Invalid("Grace", "must be from 0 to 90 days")
	}

	change := store.KeyChange{
		Action:   store.RotateKey,
		Key:      store.APIKey{Tenant: tenant, Name: name},
		Duration: grace,
	}
	return tk.change(ctx, change, op, graceErr)
}

// Revoke invalidates a key and those that it replaced. It returns [ErrNotFound] if the tenant has no such key. For a tenant that has
// moved, it revokes any such key in this database, and returns [ErrTenantMoved].
func (tk TenantKeys) Revoke(ctx context.Context, tenant, name string, op Operation) error {
	change := store.KeyChange{
		Action: store.RevokeKey,
		Key:    store.APIKey{Tenant: tenant, Name: name},
	}
	if _, _, err := tk.change(ctx, change, op, nil); err != nil {
		return err
	}

	// This follows the revocation, because earlier releases created keys for a tenant that had moved.
	c := tk.client
	return action.DatabaseError("revoke key", c.base().Store.CheckNotMovedIfReadable(ctx, c.base().Pool, tenant))
}

func (tk TenantKeys) change(
	ctx context.Context, change store.KeyChange, op Operation, check error,
) (key TenantKey, secret string, err error) {
	c := tk.client
	secret = apikey.NewSecret()

	if err := apikey.CheckName(change.Key.Name); err != nil {
		check = action.Invalid("Name", err.Error())
	}

	change.Key.Hash = apikey.Hash(secret)
	change.By = store.By(op)
	key, err = action.Perform(ctx, c.base(), action.OwnTx, action.Action[TenantKey]{
		Name:          change.Action + " key",
		Op:            op,
		Owner:         change.Key.Tenant,
		ValidationErr: cmp.Or(c.base().CheckCanManage(change.Key.Tenant), check),
		Run: func(q store.Querier) (TenantKey, error) {
			if change.Action != store.RevokeKey {
				if err := c.base().Store.CheckNotMovedIfReadable(ctx, q, change.Key.Tenant); err != nil {
					return TenantKey{}, err
				}
			}

			row, result, err := c.base().Store.ChangeTenantKey(ctx, q, change)
			if err != nil {
				return TenantKey{}, err
			}

			switch result {
			case store.KeyTaken:
				return TenantKey{}, ErrKeyNameTaken
			case store.KeyMissing:
				return TenantKey{}, ErrNotFound
			case store.KeysPurged:
				return TenantKey{}, ErrTenantPurging
			case store.KeysFull:
				return TenantKey{}, action.Invalid("Tenant", "must have fewer than 100 keys; revoke one first")
			}
			return tenantKey(&row), nil
		},
		OnCommit: func(k TenantKey) {
			c.base().Log.Info("tenant.key_changed", "tenant", k.Tenant, "name", k.Name, "action", change.Action, "actor", op.Actor)
			if change.Action == store.CreateKey {
				c.base().Warn(ctx, "create key", c.base().WarningTarget(k.Tenant, ""))
			}
		},
	})
	if err != nil {
		return TenantKey{}, "", err
	}

	return key, secret, nil
}

// List returns up to 1,000 of a tenant's keys in name order. It omits revoked keys, and replaced keys that have expired.
func (tk TenantKeys) List(ctx context.Context, tenant string) ([]TenantKey, error) {
	c := tk.client
	if err := c.base().CheckCanManage(tenant); err != nil {
		return nil, err
	}

	rows, err := c.base().Store.TenantKeys(ctx, c.base().Pool, tenant)
	return action.FromRows(rows, tenantKey), action.DatabaseError("list keys", err)
}

// Package apikeys creates, rotates and revokes tenants' API keys.
package apikeys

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

// Create implements notifyq.TenantKeys.Create.
func Create(
	ctx context.Context, c *action.Client, tenant, name string, scopes []string, lifetime time.Duration, op notifyqtype.Operation,
) (key notifyqtype.TenantKey, secret string, err error) {
	change := store.KeyChange{
		Action:   store.CreateKey,
		Key:      store.APIKey{Tenant: tenant, Name: name, Scopes: scopes},
		Duration: lifetime,
	}
	return changeKey(ctx, c, change, op, checkNewKey(scopes, lifetime))
}

const (
	maxKeyLifetime   = 3650 * 24 * time.Hour
	maxRotationGrace = 90 * 24 * time.Hour
)

func checkNewKey(scopes []string, lifetime time.Duration) error {
	known := []string{"schedule", "read", "reveal", "operate", "users", "webhooks"}
	isUnknown := func(scope string) bool { return !slices.Contains(known, scope) }

	if len(scopes) == 0 || slices.ContainsFunc(scopes, isUnknown) {
		return action.Invalid("Scopes", "must be one or more of schedule, read, reveal, operate, users and webhooks")
	}
	if lifetime != 0 && (lifetime < time.Minute || lifetime > maxKeyLifetime) {
		return action.Invalid("Lifetime", "must be from 1 minute to 3650 days, or 0 for no expiry")
	}
	return nil
}

// Rotate implements notifyq.TenantKeys.Rotate.
func Rotate(
	ctx context.Context, c *action.Client, tenant, name string, grace time.Duration, op notifyqtype.Operation,
) (key notifyqtype.TenantKey, secret string, err error) {
	var graceErr error
	if grace < 0 || grace > maxRotationGrace {
		graceErr = action.Invalid("Grace", "must be from 0 to 90 days")
	}

	change := store.KeyChange{
		Action:   store.RotateKey,
		Key:      store.APIKey{Tenant: tenant, Name: name},
		Duration: grace,
	}
	return changeKey(ctx, c, change, op, graceErr)
}

// Revoke implements notifyq.TenantKeys.Revoke.
func Revoke(ctx context.Context, c *action.Client, tenant, name string, op notifyqtype.Operation) error {
	change := store.KeyChange{
		Action: store.RevokeKey,
		Key:    store.APIKey{Tenant: tenant, Name: name},
	}
	if _, _, err := changeKey(ctx, c, change, op, nil); err != nil {
		return err
	}

	// This follows the revocation, because a tenant that has moved may still have keys here.
	return action.DatabaseError("revoke key", c.Store.CheckNotMovedIfReadable(ctx, c.Pool, tenant))
}

func changeKey(
	ctx context.Context, c *action.Client, change store.KeyChange, op notifyqtype.Operation, check error,
) (key notifyqtype.TenantKey, secret string, err error) {
	secret = apikey.NewSecret()

	if err := apikey.CheckName(change.Key.Name); err != nil {
		check = action.Invalid("Name", err.Error())
	}

	change.Key.Hash = apikey.Hash(secret)
	change.By = op
	key, err = action.Perform(ctx, c, action.OwnTx, action.Action[notifyqtype.TenantKey]{
		Name:          change.Action + " key",
		Op:            op,
		Owner:         change.Key.Tenant,
		ValidationErr: cmp.Or(c.CheckCanManage(change.Key.Tenant), check),
		Run: func(q store.Querier) (notifyqtype.TenantKey, error) {
			if change.Action != store.RevokeKey {
				if err := c.Store.CheckNotMovedIfReadable(ctx, q, change.Key.Tenant); err != nil {
					return notifyqtype.TenantKey{}, err
				}
			}

			changed, result, err := c.Store.ChangeTenantKey(ctx, q, change)
			if err != nil {
				return notifyqtype.TenantKey{}, err
			}

			switch result {
			case store.KeyTaken:
				return notifyqtype.TenantKey{}, notifyqtype.ErrKeyNameTaken
			case store.KeyMissing:
				return notifyqtype.TenantKey{}, notifyqtype.ErrNotFound
			case store.KeysPurged:
				return notifyqtype.TenantKey{}, notifyqtype.ErrTenantPurging
			case store.KeysFull:
				return notifyqtype.TenantKey{}, action.Invalid("Tenant", "must have fewer than 100 keys; revoke one first")
			}
			return changed, nil
		},
		OnCommit: func(k notifyqtype.TenantKey) {
			c.Log.Info("tenant.key_changed", "tenant", k.Tenant, "name", k.Name, "action", change.Action, "actor", op.Actor)
			if change.Action == store.CreateKey {
				c.Warn(ctx, "create key", c.WarningTarget(k.Tenant, ""))
			}
		},
	})
	if err != nil {
		return notifyqtype.TenantKey{}, "", err
	}

	return key, secret, nil
}

// List implements notifyq.TenantKeys.List.
func List(ctx context.Context, c *action.Client, tenant string) ([]notifyqtype.TenantKey, error) {
	if err := c.CheckCanManage(tenant); err != nil {
		return nil, err
	}

	keys, err := c.Store.TenantKeys(ctx, c.Pool, tenant)
	return action.NonNil(keys), action.DatabaseError("list keys", err)
}

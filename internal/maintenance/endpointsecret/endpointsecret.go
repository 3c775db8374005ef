// Package endpointsecret encrypts the signing secrets of tenants' webhook endpoints, and re-encrypts them after a key rotation.
package endpointsecret

import (
	"context"
	"time"

	"github.com/notifyq/notifyq/internal/base/keyring"
	"github.com/notifyq/notifyq/internal/maintenance"
	"github.com/notifyq/notifyq/internal/store"
)

const pageSize = 100 // endpoints per step of the re-encryption

// secretContext binds an encrypted secret to its row.
func secretContext(e *store.TenantEndpoint) string { return "webhook endpoint " + e.ID }

// Seal encrypts a signing secret for e.
func Seal(keys *keyring.Ring, e *store.TenantEndpoint, secret string) []byte {
	return keys.Seal([]byte(secret), secretContext(e))
}

// Open decrypts the secrets that are in use, newest first. It ignores an unreadable previous secret, so that
// rotation repairs an endpoint whose encryption key was lost.
func Open(keys *keyring.Ring, e *store.TenantEndpoint) ([]string, error) {
	current, _, err := keys.Open(e.Secret, secretContext(e))
	if err != nil {
		return nil, err
	}

	if e.PreviousUntil.After(e.ReadAt) {
		if previous, _, err := keys.Open(e.PreviousSecret, secretContext(e)); err == nil {
			return []string{string(current), string(previous)}, nil
		}
	}

	return []string{string(current)}, nil
}

// reencrypt encrypts the secrets in e with the newest key, and reports whether any of them changed.
func reencrypt(keys *keyring.Ring, e *store.TenantEndpoint) (changed bool) {
	for _, sealed := range []*[]byte{&e.Secret, &e.PreviousSecret} {
		if secret, stale, err := keys.Open(*sealed, secretContext(e)); err == nil && stale {
			*sealed = keys.Seal(secret, secretContext(e))
			changed = true
		}
	}
	return changed
}

// ReencryptTask scans all endpoints and logs each completed pass. It repeats, because other processes may still encrypt
// with an older key.
func ReencryptTask(db maintenance.Database, keys *keyring.Ring) maintenance.Task {
	var last store.TenantEndpoint
	var changed, unreadable int
	batch := func(ctx context.Context) error {
		page, err := db.Store.AllTenantEndpoints(ctx, db.Pool, last.Tenant, last.Name, pageSize)
		if err != nil {
			return err
		}

		for _, e := range page {
			if _, err := Open(keys, &e); err != nil {
				unreadable++
			} else if reencrypt(keys, &e) {
				if err := reencryptStored(ctx, db, keys, e.Tenant, e.ID); err != nil {
					return err
				}
				changed++
			}
			last = e
		}

		if len(page) < pageSize {
			db.Logger.Info("webhook.secrets_reencrypted", "endpoints", changed, "unreadable", unreadable)
			last = store.TenantEndpoint{}
			changed = 0
			unreadable = 0
		}
		return nil
	}

	return maintenance.Task{
		Name:  "re-encryption",
		Every: 5 * time.Minute,
		Step: func(ctx context.Context) time.Duration {
			switch err := db.Call(ctx, batch); {
			case err != nil && ctx.Err() == nil:
				db.Logger.Warn("webhook.reencrypt_failed", "error", store.Describe(err))
				return 10 * time.Second
			case last.ID != "":
				return 0
			}
			return maintenance.Idle
		},
	}
}

// reencryptStored locks the row and reads it again, so that it cannot undo a concurrent rotation.
func reencryptStored(ctx context.Context, db maintenance.Database, keys *keyring.Ring, tenant, id string) error {
	return store.InTx(ctx, db.Pool, func(q store.Querier) error {
		e, err := db.Store.TenantEndpoint(ctx, q, tenant, id, true)
		if e == nil || !reencrypt(keys, e) {
			return err
		}
		return db.Store.SaveTenantEndpoint(ctx, q, e)
	})
}

// RetryTask makes the deliveries that wait for a key due once, at startup, because this worker may have that key. After an
// error, they are retried when their backoff ends.
func RetryTask(db maintenance.Database) maintenance.Task {
	done := false
	return maintenance.Task{
		Name:  "unreadable secrets",
		Every: time.Hour,
		Step: func(ctx context.Context) time.Duration {
			if !done {
				done = db.Call(ctx, func(ctx context.Context) error {
					return store.InTx(ctx, db.Pool, func(q store.Querier) error { return db.Store.RetryUnreadable(ctx, q, "") })
				}) == nil
			}
			return maintenance.Idle
		},
	}
}

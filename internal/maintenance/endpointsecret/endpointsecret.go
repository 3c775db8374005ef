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

	if !e.PreviousUntil.After(e.ReadAt) {
		return []string{string(current)}, nil
	}

	previous, _, err := keys.Open(e.PreviousSecret, secretContext(e))
	if err != nil {
		return []string{string(current)}, nil
	}
	return []string{string(current), string(previous)}, nil
}

// reencrypt encrypts the secrets in e with the newest key, and reports whether any of them changed.
func reencrypt(keys *keyring.Ring, e *store.TenantEndpoint) bool {
	currentChanged := reseal(keys, &e.Secret, secretContext(e))
	previousChanged := reseal(keys, &e.PreviousSecret, secretContext(e))
	return currentChanged || previousChanged
}

// reseal replaces a secret that an older key has encrypted, and reports whether it did. It leaves an unreadable one alone.
func reseal(keys *keyring.Ring, sealed *[]byte, boundTo string) bool {
	secret, stale, err := keys.Open(*sealed, boundTo)
	if err != nil {
		return false
	}

	if stale {
		*sealed = keys.Seal(secret, boundTo)
	}
	return stale
}

// ReencryptTask scans all endpoints and logs each completed pass. It repeats, because other processes may still encrypt
// with an older key.
func ReencryptTask(db maintenance.Database, keys *keyring.Ring) maintenance.Task {
	r := &reencryption{db: db, keys: keys}
	return maintenance.Task{Name: "re-encryption", Every: 5 * time.Minute, Step: r.step}
}

// reencryption is the state of ReencryptTask.
type reencryption struct {
	db   maintenance.Database
	keys *keyring.Ring

	// The progress of the current pass.
	last       store.TenantEndpoint
	changed    int
	unreadable int
}

func (r *reencryption) step(ctx context.Context) time.Duration {
	const retryAfter = 10 * time.Second

	if err := r.db.Call(ctx, r.nextPage); err != nil && ctx.Err() == nil {
		r.db.Logger.Warn("webhook.reencrypt_failed", "error", store.Describe(err))
		return retryAfter
	}

	if r.last.ID != "" { // the pass has more pages
		return 0
	}
	return maintenance.Idle
}

func (r *reencryption) nextPage(ctx context.Context) error {
	page, err := r.db.Store.AllTenantEndpoints(ctx, r.db.Pool, r.last.Tenant, r.last.Name, pageSize)
	if err != nil {
		return err
	}

	for _, e := range page {
		if _, err := Open(r.keys, &e); err != nil {
			r.unreadable++
		} else if reencrypt(r.keys, &e) {
			if err := reencryptStored(ctx, r.db, r.keys, e.Tenant, e.ID); err != nil {
				return err
			}
			r.changed++
		}
		r.last = e
	}

	if len(page) < pageSize {
		r.db.Logger.Info("webhook.secrets_reencrypted", "endpoints", r.changed, "unreadable", r.unreadable)
		r.last = store.TenantEndpoint{}
		r.changed = 0
		r.unreadable = 0
	}
	return nil
}

// reencryptStored locks the row and reads it again, so that it cannot undo a concurrent rotation.
func reencryptStored(ctx context.Context, db maintenance.Database, keys *keyring.Ring, tenant, id string) error {
	return store.InTx(ctx, db.Pool, func(q store.Querier) error {
		e, err := db.Store.TenantEndpoint(ctx, q, tenant, id, true)
		if err != nil {
			return err
		}
		if e == nil || !reencrypt(keys, e) {
			return nil
		}

		return db.Store.SaveTenantEndpoint(ctx, q, e)
	})
}

// RetryTask makes the deliveries that wait for a key due once, at startup, because this worker may have that key. After an
// error, they are retried when their backoff ends.
func RetryTask(db maintenance.Database) maintenance.Task {
	retry := func(ctx context.Context) error {
		return store.InTx(ctx, db.Pool, func(q store.Querier) error {
			return db.Store.RetryUnreadable(ctx, q, "")
		})
	}

	done := false
	step := func(ctx context.Context) time.Duration {
		if !done {
			err := db.Call(ctx, retry)
			done = err == nil
		}
		return maintenance.Idle
	}

	return maintenance.Task{Name: "unreadable secrets", Every: time.Hour, Step: step}
}

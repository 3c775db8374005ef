package endpointsecret

import (
	"context"
	"time"

	"github.com/notifyq/notifyq/internal/base/keyring"
	"github.com/notifyq/notifyq/internal/maintenance"
	"github.com/notifyq/notifyq/internal/store"
)

const pageSize = 100 // endpoints per step of the re-encryption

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
		}

		if reencrypt(r.keys, &e) {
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

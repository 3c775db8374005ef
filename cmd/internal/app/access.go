package app

import (
	"context"
	"errors"
	"fmt"
	"log/slog"
	"sync/atomic"
	"time"

	"github.com/jackc/pgx/v5/pgxpool"

	"github.com/notifyq/notifyq/internal/base/timing"
	"github.com/notifyq/notifyq/internal/server/auth"
	"github.com/notifyq/notifyq/internal/store"
)

// newKeyRing returns a cache of the primary database's API keys. It logs read failures once per outage.
func newKeyRing(pool *pgxpool.Pool, schema string, log *slog.Logger) *auth.Ring {
	table := store.NewAPIKeys(schema)
	var failing, hadKeys, emptied atomic.Bool
	return auth.NewRing(func(ctx context.Context) (auth.Known, error) {
		began := time.Now()
		keys, ever, err := table.Valid(ctx, pool)
		if err != nil {
			if !failing.Swap(true) {
				log.WarnContext(ctx, "keys.unreadable", "error", store.Describe(err))
			}
			return auth.Known{}, err
		}

		failing.Store(false)

		// Revoked keys stay in the table, so only a manual DELETE empties it. That must not open an API on loopback.
		if ever {
			hadKeys.Store(true)
			emptied.Store(false)
		} else if hadKeys.Load() && !emptied.Swap(true) {
			log.ErrorContext(ctx, "keys.deleted")
		}

		known := auth.Known{Ever: hadKeys.Load()}
		for _, k := range keys {
			known.Keys = append(known.Keys, auth.Stored(k.Name, k.Tenant, k.Scopes, k.Hash, began.Add(k.Left)))
		}
		return known, nil
	})
}

// awaitKeys reads the keys until one exists, so that an API without any request also learns that it must require one.
func (n *Node) awaitKeys(ctx context.Context) {
	s := n.cfg.Settings
	alwaysRequired := len(s.APIKeys) > 0 || auth.RequireKeys(s.Host, nil) != nil
	if !n.cfg.API || alwaysRequired {
		return
	}

	n.health.AwaitReady(ctx)
	for ctx.Err() == nil {
		if _, err := n.keys.Find(ctx, ""); errors.Is(err, auth.ErrUnknownKey) {
			return
		}
		timing.Sleep(ctx, store.ProcessInterval)
	}
}

// consoleSessions returns the console's session store, or nil if the console is disabled.
func (n *Node) consoleSessions() *store.ConsoleSessions {
	if !n.cfg.Settings.Console {
		return nil
	}
	return store.NewConsoleSessions(n.pool, n.cfg.Settings.DatabaseSchema)
}

// requireKeys fails if the API is reachable from other machines and no key exists. If the database is unavailable, the
// process starts but rejects all callers until it can read the keys.
func (n *Node) requireKeys(ctx context.Context) error {
	refused := auth.RequireKeys(n.cfg.Settings.Host, n.cfg.Settings.APIKeys)
	if !n.cfg.API || refused == nil {
		return nil
	}

	if _, err := n.keys.Find(ctx, ""); !errors.Is(err, auth.ErrNoKeys) {
		return nil
	}

	return fmt.Errorf("%w or a key has been created with notifyq-api keys create", refused)
}

package app

import (
	"cmp"
	"context"
	"errors"
	"log/slog"
	"sync/atomic"
	"time"

	"github.com/jackc/pgx/v5/pgxpool"

	"github.com/notifyq/notifyq/console"
	"github.com/notifyq/notifyq/internal/base/timing"
	"github.com/notifyq/notifyq/internal/server/auth"
	"github.com/notifyq/notifyq/internal/server/portallink"
	"github.com/notifyq/notifyq/internal/server/standalone"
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

		// Revoked keys stay in the table, so only a manual DELETE empties it. That must not open an API with API_KEYS=none.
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

var errNoKey = errors.New("API_KEYS: is required, because no key is stored; set it, or run notifyq-api keys create; " +
	"to admit every caller on loopback, including the visitors of a proxy, set API_KEYS=none")

// requireKeys fails if no key exists, unless the settings allow that. If the stored keys cannot be read, the process starts,
// and awaitKeys repeats the check.
func (n *Node) requireKeys(ctx context.Context) error {
	s := n.cfg.Settings
	if !n.cfg.API || s.Keyless || len(s.APIKeys) > 0 {
		return nil
	}

	if _, err := n.keys.Find(ctx, ""); errors.Is(err, auth.ErrNoKeys) {
		return errNoKey
	}
	return nil
}

// awaitKeys reads the stored keys until one exists, so that a keyless API learns of it even without requests. Any other API
// fails if there is none, because it would look ready and refuse every caller.
func (n *Node) awaitKeys(ctx context.Context) error {
	s := n.cfg.Settings
	if !n.cfg.API || len(s.APIKeys) > 0 {
		return nil
	}

	n.health.AwaitReady(ctx)
	for ctx.Err() == nil {
		_, err := n.keys.Find(ctx, "")
		if errors.Is(err, auth.ErrUnknownKey) {
			return nil
		}
		if errors.Is(err, auth.ErrNoKeys) && !s.Keyless {
			return errNoKey
		}

		timing.Sleep(ctx, store.ProcessInterval)
	}
	return nil
}

// consoleSessions returns the console's session store, or nil if the console is disabled.
func (n *Node) consoleSessions() *store.ConsoleSessions {
	if !n.cfg.Settings.Console {
		return nil
	}
	return store.NewConsoleSessions(n.pool, n.cfg.Settings.DatabaseSchema)
}

// portalConfig returns nil if the portal is off.
func (n *Node) portalConfig() *portallink.Config {
	s := n.cfg.Settings
	if !s.HasPortal {
		return nil
	}

	return &portallink.Config{
		URL:  s.PublicURL + standalone.PortalPath,
		Used: store.NewConsoleSessions(n.pool, s.DatabaseSchema),
		Portal: console.PortalOptions{
			Name:    cmp.Or(s.SenderNames[""], "Your application"), // only -dev can have none
			URL:     s.Portal.URL,
			LogoURL: s.Portal.LogoURL,
			Color:   s.Portal.Color,
			Logger:  n.log,
		},
	}
}

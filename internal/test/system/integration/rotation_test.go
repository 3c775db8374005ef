package integration

import (
	"context"
	"fmt"
	"sync/atomic"
	"testing"
	"time"

	"github.com/google/uuid"
	"github.com/jackc/pgx/v5"
	"github.com/jackc/pgx/v5/pgxpool"
	"github.com/stretchr/testify/require"

	"github.com/notifyq/notifyq"
	"github.com/notifyq/notifyq/internal/postgres/dbpool"
	"github.com/notifyq/notifyq/internal/store"
	"github.com/notifyq/notifyq/internal/test/dbtest"
	"github.com/notifyq/notifyq/migrate"
)

// vault issues database users, and hands the current one to a pool's BeforeConnect hook.
type vault struct {
	b       *bundle
	current atomic.Pointer[string]
	calls   atomic.Int64 // of the hook
	logins  atomic.Int64
}

func (v *vault) issue(name string) (user string) {
	user = name + "_" + v.b.Schema
	grants, err := migrate.Grants(v.b.Schema, user)
	require.NoError(v.b.t, err)

	v.b.exec("create role " + user + " login password 'secret'; " + grants)
	v.b.t.Cleanup(func() {
		// The test may have dropped it.
		_, _ = v.b.Pool.Exec(context.Background(), "drop owned by "+user+"; drop role "+user)
	})

	v.current.Store(&user)
	return user
}

func (v *vault) configure(cfg *pgxpool.Config) {
	cfg.BeforeConnect = func(_ context.Context, conn *pgx.ConnConfig) error {
		v.calls.Add(1)
		conn.User = *v.current.Load()
		conn.Password = "secret"
		return nil
	}
	cfg.AfterConnect = func(context.Context, *pgx.Conn) error {
		v.logins.Add(1)
		return nil
	}
}

func TestSystemWorkerAndRelayFollowANewDatabaseUser(t *testing.T) {
	t.Parallel()
	for name, c := range map[string]struct{ revoke, next string }{
		"dropped":       {"drop owned by %[1]s; drop role %[1]s", "bob"},
		"only revoked":  {"drop owned by %s", "bob"},
		"created again": {"drop owned by %[1]s; drop role %[1]s", "ann"},
	} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			b := newBundle(t)
			v := &vault{b: b}
			ann := v.issue("ann")
			oldRole := one[int64](b, `select $1::text::regrole::oid::bigint`, ann)

			pool := b.newPool(v.configure)
			_, err := pool.Exec(t.Context(), "select")
			require.NoError(t, err)

			courier, results := held()
			worker, err := notifyq.NewWorker(pool, dbtest.WithMargins(b.config(courier)))
			require.NoError(t, err)
			relay, err := notifyq.NewRelay(pool, dbtest.WithMargins(b.relayConfig(acknowledging())))
			require.NoError(t, err)
			b.startRun(worker.Run)
			b.startRun(relay.Run)

			running := b.schedule()
			courier.next(t)
			listening := func() bool { return worker.Stats().Listening && relay.Stats().Listening }
			const oldListeners = `pg_stat_activity where usesysid::bigint = $1 and query ~ '^(listen |-- ping)'`
			require.Eventually(t, func() bool { return b.count(oldListeners, oldRole) >= 2 && listening() }, patience, 100*time.Millisecond)

			b.exec(fmt.Sprintf(c.revoke, ann))
			v.issue(c.next)

			later := b.schedule()
			respondAll(t, results, 2, nil)
			b.awaitCount(notifyq.StatusSent, 2)
			b.awaitPublished(b.publish(1)...)
			requireOnce(t, courier, []uuid.UUID{running, later})

			require.Eventually(t, func() bool {
				return b.count(oldListeners, oldRole) == 0 && listening()
			}, patience, 100*time.Millisecond, "the listeners are replaced")

			require.NoError(t, pool.Ping(t.Context()))
			require.EqualValues(t, 1, pool.Stat().NewConnsCount(), "the application's own connection stays open")
		})
	}
}

func TestSystemMissingGrantReplacesNoConnection(t *testing.T) {
	t.Parallel()
	for name, users := range map[string][]string{"one user": {"ann"}, "a user for each connection": {"ann", "bob", "eve"}} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			b := newBundle(t)
			v := &vault{b: b}
			var issued []string
			for _, user := range users {
				issued = append(issued, v.issue(user))
			}

			inTurn := func(cfg *pgxpool.Config) {
				hook := cfg.BeforeConnect
				cfg.BeforeConnect = func(ctx context.Context, conn *pgx.ConnConfig) error {
					v.current.Store(&issued[int(v.calls.Load())%len(issued)])
					return hook(ctx, conn)
				}
			}
			own, err := dbpool.OwnPool(t.Context(), b.newPool(v.configure, inTurn), 1)
			require.NoError(t, err)
			defer own.Close()

			for range 10 {
				require.NoError(t, own.Ping(t.Context()))
			}
			require.EqualValues(t, 1, v.calls.Load(), "nothing is checked without a denial")

			began := time.Now()
			for range 100 {
				_, err := own.Exec(t.Context(), `select from pg_authid`)
				require.Equal(t, "42501", store.Code(err))
			}
			require.EqualValues(t, 1, v.logins.Load())
			require.LessOrEqual(t, v.calls.Load(), 3+int64(time.Since(began).Seconds()))
		})
	}
}

func TestSystemPoolFollowsAHookThatReplacesTheConfiguration(t *testing.T) {
	t.Parallel()
	b := newBundle(t)
	v := &vault{b: b}
	ann := v.issue("ann")

	replace := func(cfg *pgxpool.Config) {
		hook := cfg.BeforeConnect
		parsed := cfg.ConnConfig.Copy()
		cfg.BeforeConnect = func(ctx context.Context, conn *pgx.ConnConfig) error {
			*conn = *parsed
			return hook(ctx, conn)
		}
	}
	own, err := dbpool.OwnPool(t.Context(), b.newPool(v.configure, replace), 1)
	require.NoError(t, err)
	defer own.Close()
	require.NoError(t, own.Ping(t.Context()))

	v.issue("bob")
	b.exec("drop owned by " + ann + "; drop role " + ann)

	require.Eventually(t, func() bool {
		_, err := own.Exec(t.Context(), "select from "+b.Schema+".notifications")
		return err == nil
	}, patience, 100*time.Millisecond)
}

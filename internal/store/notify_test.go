package store

import (
	"context"
	"fmt"
	"testing"
	"time"

	"github.com/jackc/pgx/v5"
	"github.com/jackc/pgx/v5/pgxpool"
	"github.com/stretchr/testify/require"

	"github.com/notifyq/notifyq/internal/test/dbtest"
)

// Every outcome announces an event and every notification wakes a process, so processes without a relay must not listen.
func TestOnlyEventListenersAreNotifiedOfEvents(t *testing.T) {
	t.Parallel()
	db := dbtest.New(t)
	s := newStore(db.Schema, Guards{})
	for _, events := range []bool{false, true} {
		conn, err := pgx.Connect(t.Context(), db.URL)
		require.NoError(t, err)
		defer conn.Close(context.Background())
		require.NoError(t, s.Listen(t.Context(), conn, events))
		require.NoError(t, s.Notify(t.Context(), db.Pool, KindEvents))
		require.NoError(t, s.Notify(t.Context(), db.Pool, KindJobs))
		var heard []string
		for len(heard) == 0 || heard[len(heard)-1] != KindJobs {
			ctx, cancel := context.WithTimeout(t.Context(), 20*time.Second)
			n, err := conn.WaitForNotification(ctx)
			cancel()
			require.NoError(t, err)
			if kind, ours := s.NotifiedKind(n.Payload); ours {
				heard = append(heard, kind)
			}
		}
		if events {
			require.Equal(t, []string{KindEvents, KindJobs}, heard)
		} else {
			require.Equal(t, []string{KindJobs}, heard)
		}
	}
}

func TestNotifySkipsClosedConnections(t *testing.T) {
	t.Parallel()
	db := dbtest.New(t)
	s := newStore(db.Schema, Guards{})
	ctx, cancel := context.WithTimeout(t.Context(), 2*time.Minute)
	defer cancel()

	listener, err := pgx.Connect(ctx, db.URL)
	require.NoError(t, err)
	defer listener.Close(context.Background())
	require.NoError(t, s.Listen(ctx, listener, false))

	for name, disconnect := range map[string]func(*pgx.Conn) error{
		"terminated backend": func(conn *pgx.Conn) error {
			_, err := listener.Exec(ctx, `select pg_terminate_backend($1, 60000)`, conn.PgConn().PID())
			return err
		},
		"closed socket": func(conn *pgx.Conn) error { return conn.PgConn().Conn().Close() },
	} {
		for _, hooked := range []bool{false, true} {
			cfg := db.Pool.Config()
			if hooked {
				cfg.PrepareConn = func(ctx context.Context, conn *pgx.Conn) (bool, error) {
					err := conn.Ping(ctx)
					return err == nil, err
				}
			}

			kind := fmt.Sprintf("%s, hooked %t", name, hooked)
			require.NoError(t, s.Notify(ctx, disconnectedPool(t, cfg, disconnect), kind), kind)

			for heard := ""; heard != kind; {
				n, err := listener.WaitForNotification(ctx)
				require.NoError(t, err, kind)
				heard, _ = s.NotifiedKind(n.Payload)
			}
		}
	}
}

// disconnectedPool returns a pool that has not noticed the end of its three connections.
func disconnectedPool(t *testing.T, cfg *pgxpool.Config, disconnect func(*pgx.Conn) error) *pgxpool.Pool {
	t.Helper()
	cfg.MaxConns = 3
	cfg.ShouldPing = func(context.Context, pgxpool.ShouldPingParams) bool { return false } // as within a second of their last use
	pool, err := pgxpool.NewWithConfig(t.Context(), cfg)
	require.NoError(t, err)
	t.Cleanup(pool.Close)

	for range cfg.MaxConns {
		conn, err := pool.Acquire(t.Context())
		require.NoError(t, err)
		defer conn.Release()
		require.NoError(t, disconnect(conn.Conn()))
	}
	return pool
}

// A pooler without a server may accept each login, and then close the connection.
func TestNotifyDoesNotKeepReconnecting(t *testing.T) {
	t.Parallel()
	db := dbtest.New(t)
	cfg := db.Pool.Config()
	cfg.AfterConnect = func(_ context.Context, conn *pgx.Conn) error { return conn.PgConn().Conn().Close() }
	cfg.ShouldPing = func(context.Context, pgxpool.ShouldPingParams) bool { return false }
	pool, err := pgxpool.NewWithConfig(t.Context(), cfg)
	require.NoError(t, err)
	defer pool.Close()

	require.Error(t, newStore(db.Schema, Guards{}).Notify(t.Context(), pool, KindJobs))
	require.EqualValues(t, 1, pool.Stat().NewConnsCount())
}

package dbpool

import (
	"context"
	"errors"
	"sync/atomic"
	"testing"

	"github.com/jackc/pgx/v5"
	"github.com/jackc/pgx/v5/pgxpool"
	"github.com/stretchr/testify/require"

	"github.com/notifyq/notifyq/internal/test/dbtest"
)

func TestMain(m *testing.M) { dbtest.Main(m) }

// While commits hang, calls time out and close their connections. The server still accepts new ones, so the listener
// must keep its own. Releasing it would stop notifications for half a minute.
func TestListenerKeepsItsConnectionWhileOthersAreAvailable(t *testing.T) {
	t.Parallel()
	cfg := dbtest.New(t).Pool.Config()
	var full atomic.Bool
	cfg.MinConns, cfg.MinIdleConns = 0, 0
	cfg.BeforeConnect = func(context.Context, *pgx.ConnConfig) error {
		if full.Load() {
			return errors.New("too many clients")
		}
		return nil
	}
	pool, err := pgxpool.NewWithConfig(t.Context(), cfg)
	require.NoError(t, err)
	t.Cleanup(pool.Close)
	needed := starvationCheck(pool)
	for range 3 {
		conn, err := pool.Acquire(t.Context())
		require.NoError(t, err)
		require.NoError(t, conn.Hijack().Close(t.Context()))
		require.False(t, needed())
	}
	full.Store(true)
	_, err = pool.Acquire(t.Context())
	require.Error(t, err)
	require.True(t, needed())
	require.False(t, needed(), "no connection attempt since the previous call")
}

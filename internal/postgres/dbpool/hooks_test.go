package dbpool

import (
	"context"
	"errors"
	"log/slog"
	"testing"
	"testing/synctest"
	"time"

	"github.com/jackc/pgx/v5"
	"github.com/jackc/pgx/v5/pgxpool"
	"github.com/stretchr/testify/require"

	"github.com/notifyq/notifyq/internal/store"
)

func TestBackgroundWorkResumesAfterARefusalButNotAfterAPanic(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		cfg, err := pgxpool.ParseConfig("postgres://test@127.0.0.1/none?sslmode=disable")
		require.NoError(t, err)
		errNoTenant := errors.New("no tenant")
		cfg.BeforeConnect = func(context.Context, *pgx.ConnConfig) error { return errNoTenant }
		cfg.PrepareConn = func(context.Context, *pgx.Conn) (bool, error) { return true, nil }
		pool, err := pgxpool.NewWithConfig(t.Context(), cfg)
		require.NoError(t, err)
		defer pool.Close()
		b, succeed := NewBackground(pool, slog.New(slog.DiscardHandler)), func() error { return nil }

		require.Error(t, b.Do("test", func() error { return context.DeadlineExceeded }))
		require.NoError(t, b.Do("test", succeed), "other errors suspend nothing")

		require.ErrorIs(t, b.Do("test", func() error { return store.Read(t.Context(), pool, nil) }), errNoTenant)
		time.Sleep(refusalPause - time.Second)
		require.ErrorIs(t, b.Do("test", succeed), errNoTenant)
		time.Sleep(time.Second)
		require.NoError(t, b.Do("test", succeed))

		require.EqualError(t, b.Do("test", func() error { panic("canary") }), "panic in test (string)")
		time.Sleep(24 * time.Hour)
		require.Error(t, b.Do("test", succeed))
	})
}

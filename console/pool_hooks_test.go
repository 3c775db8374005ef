package console_test

import (
	"context"
	"log/slog"
	"net/http"
	"net/http/httptest"
	"testing"

	"github.com/jackc/pgx/v5"
	"github.com/jackc/pgx/v5/pgxpool"
	"github.com/stretchr/testify/require"

	"github.com/notifyq/notifyq"
	"github.com/notifyq/notifyq/console"
	"github.com/notifyq/notifyq/internal/test/dbtest"
	"github.com/notifyq/notifyq/internal/test/level"
)

func TestRequestsShareNoDataIfThePoolHasAnAcquireHook(t *testing.T) {
	level.Slow(t)
	t.Parallel()
	db := dbtest.New(t)
	type tenantKey struct{}
	cfg := db.Pool.Config()
	cfg.PrepareConn = func(ctx context.Context, conn *pgx.Conn) (bool, error) {
		role := "none"
		if ctx.Value(tenantKey{}) == "other" {
			role = "pg_read_all_data"
		}
		_, err := conn.Exec(ctx, `select set_config('role', $1, false)`, role)
		return true, err
	}
	pool, err := pgxpool.NewWithConfig(t.Context(), cfg)
	require.NoError(t, err)
	defer pool.Close()
	silent := slog.New(slog.DiscardHandler)
	client, err := notifyq.NewClient(pool, dbtest.WithMargins(notifyq.ClientConfig{Schema: db.Schema, Logger: silent}))
	require.NoError(t, err)
	require.NoError(t, client.PauseChannel(t.Context(), "canary", notifyq.Operation{Actor: "ann"}))
	_, err = db.Pool.Exec(t.Context(), `do $$ declare name text; begin
		for name in select format('%I.%I', schemaname, tablename) from pg_tables where schemaname = '`+db.Schema+`' loop
			execute format('alter table %s enable row level security; create policy hide on %1$s using (false)', name);
		end loop; end $$`)
	require.NoError(t, err)

	handler := console.Handler(client, console.Options{Viewer: operator, Logger: silent})
	home := func(tenant string) string {
		w := httptest.NewRecorder()
		handler.ServeHTTP(w, httptest.NewRequestWithContext(context.WithValue(t.Context(), tenantKey{}, tenant), http.MethodGet, "/", nil))
		require.Equal(t, http.StatusOK, w.Code)
		return w.Body.String()
	}
	require.Contains(t, home("acme"), "canary")
	require.NotContains(t, home("other"), "canary")
}

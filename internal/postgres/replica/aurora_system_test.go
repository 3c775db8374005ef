package replica

import (
	"context"
	"fmt"
	"log/slog"
	"sync/atomic"
	"testing"
	"time"

	"github.com/jackc/pgx/v5"
	"github.com/jackc/pgx/v5/pgxpool"
	"github.com/stretchr/testify/require"

	"github.com/notifyq/notifyq/internal/test/dbtest"
	"github.com/notifyq/notifyq/internal/test/level"
)

// failures counts failed statements.
type failures struct{ atomic.Int64 }

func (*failures) TraceQueryStart(ctx context.Context, _ *pgx.Conn, _ pgx.TraceQueryStartData) context.Context {
	return ctx
}

func (f *failures) TraceQueryEnd(_ context.Context, _ *pgx.Conn, end pgx.TraceQueryEndData) {
	if end.Err != nil {
		f.Add(1)
	}
}

// Amazon Aurora rejects the functions that report WAL progress.
func TestSystemStandbyWithoutWALFunctionsServesReads(t *testing.T) {
	level.Slow(t)
	t.Parallel()
	server := dbtest.NewServer(t)
	replica := server.Standby(t)
	var failed failures
	open := func(url string) *pgxpool.Pool {
		cfg, err := pgxpool.ParseConfig(url)
		require.NoError(t, err)
		cfg.ConnConfig.Tracer = &failed
		pool, err := pgxpool.NewWithConfig(t.Context(), cfg)
		require.NoError(t, err)
		t.Cleanup(pool.Close)
		return pool
	}
	primary, standby := open(server.URL()), open(replica.URL())

	for _, f := range []struct{ name, result, code string }{ // each in addition to the earlier ones
		{"pg_last_xact_replay_timestamp", "timestamptz", "0A000"},
		{"pg_last_wal_replay_lsn", "pg_lsn", "0A000"},
		{"pg_current_wal_lsn", "pg_lsn", "55000"},
	} {
		_, err := primary.Exec(t.Context(), fmt.Sprintf(`
			alter function pg_catalog.%[1]s() rename to original_%[1]s;
			create function pg_catalog.%[1]s() returns %[2]s language plpgsql as $$ begin raise sqlstate '%[3]s'; end $$`,
			f.name, f.result, f.code))
		require.NoError(t, err)
		for replayed := false; !replayed; time.Sleep(time.Millisecond) { // CatchUp needs these functions
			require.NoError(t, standby.QueryRow(t.Context(), `select exists (select from pg_proc where proname = $1)`, "original_"+f.name).Scan(&replayed))
		}
		r := New(primary, standby, slog.New(slog.DiscardHandler), dbtest.Margins().Timeout)
		require.NoError(t, r.comparePositions(t.Context()), f.name)
		require.Positive(t, failed.Swap(0))
		require.NoError(t, r.comparePositions(t.Context()))
		require.Zero(t, failed.Load(), "a rejected statement is not repeated")

		r.runCheck(t.Context(), make(chan struct{}))
		require.NoError(t, r.Do(t.Context(), time.Minute, func(ctx context.Context, s Server) (bool, error) {
			require.True(t, s.Standby)
			require.Zero(t, s.AsOf, "the age is unknown")
			return true, s.Pool.Ping(ctx)
		}))
	}
}

package migrate_test

import (
	"context"
	"log/slog"
	"os"
	"strconv"
	"testing"
	"time"

	"github.com/jackc/pgx/v5/pgxpool"
	"github.com/stretchr/testify/require"

	"github.com/notifyq/notifyq/internal/store/schema"
	"github.com/notifyq/notifyq/internal/test/dbtest"
	"github.com/notifyq/notifyq/internal/test/level"
	"github.com/notifyq/notifyq/migrate"
)

// Set NOTIFYQ_MIGRATE_ROWS=10000000 and use -v to measure how long the migration blocks writers.
func TestSystemLargeOutboxIsMigratedDuringWrites(t *testing.T) {
	level.Slow(t)
	t.Parallel()
	rows := 20_000
	if given := os.Getenv("NOTIFYQ_MIGRATE_ROWS"); given != "" {
		var err error
		rows, err = strconv.Atoi(given)
		require.NoError(t, err)
	}
	server := dbtest.NewServer(t, "fsync", "on", "full_page_writes", "on", "max_wal_size", "8GB")
	pool := open(t, server.URL())
	exec(t, pool, "%s", upTo(t, lastInOneTransaction))
	exec(t, pool, `
		insert into notifyq.outbox_events (id, created_at, next_attempt_at, job_id, status, redrive_count, attempt_count,
		                                   published_at, parked_at, parked_reason, endpoint)
		select lpad(to_hex(i), 32, '0')::uuid, now(), now(), lpad(to_hex(i), 32, '0')::uuid, 2, 0, 1,
		       case when i %% 100 > 0 then now() end, case when i %% 100 = 0 then now() end,
		       case when i %% 100 = 0 then 'disabled' end, case when i %% 100 = 0 then 'receiver-' || i %% 7 end
		  from generate_series(1, %d) i`, rows)
	exec(t, pool, "vacuum analyze notifyq.outbox_events")
	exec(t, pool, "checkpoint") // keeps the setup's writes out of the migration's time
	table := func() int {
		return count(t, pool, "select pg_relation_filenode('notifyq.outbox_events')::bigint")
	}
	before := table()

	ctx, stop := context.WithCancel(t.Context())
	write := watch(ctx, pool, `insert into notifyq.outbox_events (id, topic, key, body) values (gen_random_uuid(), 't', 'k', 'b')`)
	list := watch(ctx, pool, `select from notifyq.outbox_events where parked_at is not null and endpoint = 'receiver-1' order by id limit 100`)
	log := slog.New(slog.NewTextHandler(t.Output(), nil))
	started := time.Now()
	_, err := migrate.QuickUp(t.Context(), pool, migrate.Options{Logger: log})
	took := time.Since(started)
	stop()
	writes, lists := <-write, <-list
	require.NoError(t, err)
	require.NoError(t, writes.err)
	require.NoError(t, lists.err)
	require.Equal(t, schema.Version, count(t, pool, "select version from notifyq.schema_version"))
	require.Equal(t, before, table(), "the table is written anew")
	t.Logf("%d events: migrated in %v; the slowest of %d writes took %v, %v after the start, that of %d lists %v",
		rows, took, writes.n, writes.slowest, writes.began.Sub(started), lists.n, lists.slowest)
}

// watched summarizes repeated runs of one statement.
type watched struct {
	n       int
	slowest time.Duration
	began   time.Time // the slowest
	err     error
}

func watch(ctx context.Context, pool *pgxpool.Pool, sql string) <-chan watched {
	done := make(chan watched, 1)
	go func() {
		var w watched
		for ctx.Err() == nil && w.err == nil {
			started := time.Now()
			_, w.err = pool.Exec(context.WithoutCancel(ctx), sql)
			if took := time.Since(started); took > w.slowest {
				w.slowest, w.began = took, started
			}
			w.n++
		}
		done <- w
	}()
	return done
}

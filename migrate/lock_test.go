package migrate_test

import (
	"context"
	"testing"
	"testing/synctest"
	"time"

	"github.com/jackc/pgx/v5"
	"github.com/jackc/pgx/v5/pgxpool"
	"github.com/stretchr/testify/require"

	"github.com/notifyq/notifyq/internal/store/schema"
	"github.com/notifyq/notifyq/internal/test/dbtest"
	"github.com/notifyq/notifyq/internal/test/level"
	"github.com/notifyq/notifyq/migrate"
)

// ternLock is the advisory lock key that tern always uses.
const ternLock = 9628173550095224

const waiting = "waiting for another migration"

// The server releases the lock of a migrator that was killed or lost its connection.
func TestDeadHolderFreesTheLock(t *testing.T) {
	level.Slow(t)
	t.Parallel()
	pool := open(t, dbtest.NewDatabase(t))
	holder := hold(t, pool, migrate.LockKey(schema.Default))
	log := &logged{}
	wait := background(t, pool, migrate.Options{Logger: log.logger()})
	waitUntil(t, "Up waits", func() bool { return log.count(waiting) > 0 })
	terminate(t, pool, holder)
	require.NoError(t, wait())
	require.NoError(t, migrate.Validate(t.Context(), pool, migrate.Options{}))
}

func TestWaitForPausedLockHolderTimesOut(t *testing.T) {
	level.Slow(t)
	t.Parallel()
	pool := open(t, dbtest.NewDatabase(t))
	hold(t, pool, migrate.LockKey(schema.Default))
	log := &logged{}
	// The fake clock stops during queries, so a slow first attempt cannot use up the timeout.
	synctest.Test(t, func(t *testing.T) {
		err := upError(t, pool, migrate.Options{LockTimeout: 300 * time.Millisecond, Logger: log.logger()})
		require.ErrorIs(t, err, migrate.ErrLocked)
		require.ErrorContains(t, err, "backend")
	})
	require.Equal(t, 1, log.count(waiting))
	require.Zero(t, count(t, pool, "select count(*) from pg_namespace where nspname = 'notifyq'"))

	// Another schema's migration has a lock of its own.
	_, err := migrate.QuickUp(t.Context(), pool, migrate.Options{Schema: "another"})
	require.NoError(t, err)
}

// The host calls Up inside its own migration, on another connection: tern alone would block forever.
func TestUpDoesNotBlockForeverWhenHostHoldsTernLock(t *testing.T) {
	level.Slow(t)
	t.Parallel()
	pool := open(t, dbtest.NewDatabase(t))
	holder := hold(t, pool, ternLock)
	err := upError(t, pool, migrate.Options{LockTimeout: 300 * time.Millisecond})
	require.ErrorIs(t, err, migrate.ErrLocked)
	require.ErrorContains(t, err, "tern")
	require.Zero(t, count(t, pool, "select count(*) from pg_namespace where nspname = 'notifyq'"))

	log := &logged{}
	wait := background(t, pool, migrate.Options{Logger: log.logger()})
	waitUntil(t, "Up waits", func() bool { return log.count(waiting) > 0 })
	terminate(t, pool, holder)
	require.NoError(t, wait())

	hold(t, pool, ternLock)
	_, err = migrate.QuickUp(t.Context(), pool, migrate.Options{LockTimeout: time.Millisecond})
	require.NoError(t, err, "where nothing is to do no lock is needed")
}

// The server rolls back the partial migration, and the next Up reruns it.
func TestSystemMigratorKilledInsideAMigrationLeavesNothingBroken(t *testing.T) {
	level.Slow(t)
	t.Parallel()
	pool := open(t, dbtest.NewDatabase(t))
	const gate = 4711
	holder := hold(t, pool, gate)
	exec(t, pool, `
		create function public.gate() returns event_trigger language plpgsql as $$
		begin
			if exists (select from pg_event_trigger_ddl_commands() c where c.object_identity like '%%.outbox_events') then
				perform pg_advisory_xact_lock(%d);
			end if;
		end $$;
		create event trigger gate on ddl_command_end execute function public.gate()`, gate)
	const stuck = `select count(*) from pg_stat_activity
	                where datname = current_database() and wait_event_type = 'Lock' and wait_event = 'advisory'`

	wait := background(t, pool, migrate.Options{})
	waitUntil(t, "Up is inside a migration", func() bool { return count(t, pool, stuck) == 1 })
	exec(t, pool, `select pg_terminate_backend(pid) from pg_stat_activity
	                where datname = current_database() and wait_event_type = 'Lock' and wait_event = 'advisory'`)
	require.Error(t, wait())

	err := upError(t, pool, migrate.Options{LockTimeout: 200 * time.Millisecond})
	require.ErrorIs(t, err, migrate.ErrLocked, "no lock is waited for longer than LockTimeout")

	ctx, cancel := context.WithCancel(t.Context())
	cancelled := make(chan error, 1)
	go func() {
		_, err := migrate.QuickUp(ctx, pool, migrate.Options{})
		cancelled <- err
	}()
	waitUntil(t, "Up is inside a migration", func() bool { return count(t, pool, stuck) == 1 })
	cancel()
	require.ErrorIs(t, <-cancelled, context.Canceled)

	state, err := migrate.Status(t.Context(), pool, migrate.Options{})
	require.NoError(t, err)
	require.Zero(t, state.Current)
	terminate(t, pool, holder)
	result, err := migrate.QuickUp(t.Context(), pool, migrate.Options{})
	require.NoError(t, err)
	require.Equal(t, migrate.Result{From: 0, To: schema.Version}, result)
}

// session opens a dedicated connection.
func session(t *testing.T, pool *pgxpool.Pool) *pgx.Conn {
	t.Helper()
	conn, err := pgx.ConnectConfig(t.Context(), pool.Config().ConnConfig)
	require.NoError(t, err)
	t.Cleanup(func() { _ = conn.Close(context.Background()) })
	return conn
}

// hold takes an advisory lock in a new session and returns its backend PID.
func hold(t *testing.T, pool *pgxpool.Pool, key int64) (backend uint32) {
	t.Helper()
	conn := session(t, pool)
	_, err := conn.Exec(t.Context(), "select pg_advisory_lock($1)", key)
	require.NoError(t, err)
	return conn.PgConn().PID()
}

func terminate(t *testing.T, pool *pgxpool.Pool, backend uint32) {
	t.Helper()
	exec(t, pool, "select pg_terminate_backend(%d)", backend)
}

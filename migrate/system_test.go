package migrate_test

import (
	"context"
	"os"
	"slices"
	"strconv"
	"strings"
	"sync/atomic"
	"testing"
	"time"

	"github.com/jackc/pgx/v5"
	"github.com/jackc/pgx/v5/pgconn"
	"github.com/jackc/pgx/v5/pgxpool"
	"github.com/stretchr/testify/require"

	"github.com/notifyq/notifyq/internal/store/schema"
	"github.com/notifyq/notifyq/internal/test/dbtest"
	"github.com/notifyq/notifyq/internal/test/level"
	"github.com/notifyq/notifyq/migrate"
)

// Only the release check starts from every version. Other runs start from the released ones and the preceding one.
func TestSystemUpgradeFromEveryVersion(t *testing.T) {
	level.Slow(t)
	t.Parallel()
	releases, err := os.ReadFile("../testdata/released/releases")
	require.NoError(t, err)
	fields := strings.Fields(string(releases)) // only a release's schema version is a plain number
	require.Contains(t, fields, "45")
	for version := range schema.Version {
		if name := strconv.Itoa(version); level.Release() || version == schema.Version-1 || slices.Contains(fields, name) {
			t.Run(name, func(t *testing.T) { checkUpgrade(t, version) })
		}
	}
}

// On Citus, a migration runs the same statements from every version except 0.
func TestSystemUpgradeOnCitus(t *testing.T) {
	level.Slow(t)
	t.Parallel()
	checkCitusUpgrades(t, 1, 11, lastWithPlainChecks) // later starting points would have been created as if without Citus
}

func TestSystemUpgradeScriptInOneTransaction(t *testing.T) {
	level.Slow(t)
	t.Parallel()
	checkUpgradeScript(t, 11, false)
}

func TestSystemUpRestoresALostVersionOfAnOlderSchema(t *testing.T) {
	level.Slow(t)
	t.Parallel()
	checkLostVersion(t, lastInOneTransaction, "delete from notifyq.schema_version")
	checkLostVersion(t, 11, "update notifyq.schema_version set version = 0") // as an earlier release's failed attempt leaves it
}

func TestSystemHostileRoleSettingsHaveNoEffect(t *testing.T) {
	level.Slow(t)
	t.Parallel()
	settings := []string{
		"search_path = 'other', 'public'", "search_path = ''", "statement_timeout = 1", "lock_timeout = 1",
		"idle_in_transaction_session_timeout = 1", "idle_session_timeout = 1", "default_transaction_isolation = 'serializable'",
		"check_function_bodies = off",
	}

	// PostgreSQL 19 refuses this setting.
	if count(t, dbtest.New(t).Pool, `select current_setting('server_version_num')::int / 10000`) < 19 {
		settings = append(settings, "standard_conforming_strings = off")
	}

	for _, set := range settings {
		t.Run(set, func(t *testing.T) {
			t.Parallel()
			checkRoleSetting(t, set)
		})
	}
}

func TestSystemConcurrentMigrators(t *testing.T) {
	level.Slow(t)
	t.Parallel()
	checkConcurrentMigrators(t, level.Size(2, 5))
}

// Every DDL command fails the first time that it runs, and Up is repeated until it succeeds. A command is identified by
// its query and its position in the transaction. Older migrations are frozen, so only a release repeats them.
func TestSystemUpResumesAfterFailureInAnyCommand(t *testing.T) {
	level.Slow(t)
	t.Parallel()
	pool := atVersion(t, level.Size(lastWithPlainChecks, lastInOneTransaction))
	exec(t, pool, `
		create table public.failed (command text primary key);
		create function public.fail() returns event_trigger language plpgsql as $$
		declare
			tally text := set_config('test.commands', concat(current_setting('test.commands', true), '+'), true);
			id text := md5(current_query()) || length(tally);
		begin
			if not exists (select from public.failed where command = id) then
				raise exception 'injected failure' using detail = id;
			end if;
		end $$;
		create event trigger fail on ddl_command_end execute function public.fail()`)
	for {
		_, err := migrate.QuickUp(t.Context(), pool, migrate.Options{})
		if err == nil {
			break
		}
		require.ErrorContains(t, err, "injected failure")
		var injected *pgconn.PgError
		require.ErrorAs(t, err, &injected)
		exec(t, pool, "insert into public.failed values ('%s')", injected.Detail)
	}
	failures := count(t, pool, "select count(*) from public.failed")
	t.Logf("%d commands failed once", failures)
	require.Greater(t, failures, level.Size(20, 100))
	require.Equal(t, newDefinitions(t), text(t, pool, definitions))
}

// A killed or cancelled build leaves an invalid index.
func TestSystemIndexWhoseBuildFailedIsBuiltAgain(t *testing.T) {
	level.Slow(t)
	t.Parallel()
	pool := atVersion(t, lastInOneTransaction)
	exec(t, pool, "create table public.other ()")
	reader := session(t, pool) // an index build waits for all older snapshots
	tx, err := reader.BeginTx(t.Context(), pgx.TxOptions{IsoLevel: pgx.RepeatableRead})
	require.NoError(t, err)
	_, err = tx.Exec(t.Context(), "select from public.other")
	require.NoError(t, err)
	const unfinished = "select count(*) from pg_index i where i.indrelid = 'notifyq.outbox_events'::regclass and not i.indisvalid"
	const builder = `from pg_stat_activity where datname = current_database() and query ~ 'create index concurrently' and wait_event_type = 'Lock'`

	var logins atomic.Int32
	cfg := pool.Config()
	cfg.BeforeConnect = func(context.Context, *pgx.ConnConfig) error {
		logins.Add(1)
		return nil
	}
	hooked, err := pgxpool.NewWithConfig(t.Context(), cfg)
	require.NoError(t, err)
	defer hooked.Close()

	log := &logged{}
	wait := background(t, hooked, migrate.Options{Logger: log.logger()})
	waitUntil(t, "the build waits", func() bool { return count(t, pool, "select count(*) "+builder) == 1 })
	waitUntil(t, "the build is logged", func() bool { return log.count("an index is being built") > 0 })
	require.Greater(t, logins.Load(), int32(1), "the connection that reads the progress asks for a fresh password")
	exec(t, pool, "select pg_terminate_backend(pid) %s", builder)
	require.Error(t, wait())
	require.Equal(t, 1, count(t, pool, unfinished))

	ctx, cancel := context.WithCancel(t.Context())
	cancelled := make(chan error, 1)
	go func() {
		_, err := migrate.QuickUp(ctx, pool, migrate.Options{})
		cancelled <- err
	}()
	waitUntil(t, "the build waits", func() bool { return count(t, pool, "select count(*) "+builder) == 1 })
	cancel()
	require.ErrorIs(t, <-cancelled, context.Canceled)

	require.ErrorIs(t, upError(t, pool, migrate.Options{LockTimeout: 100 * time.Millisecond}), migrate.ErrLocked)
	require.NoError(t, tx.Rollback(t.Context()))
	_, err = migrate.QuickUp(t.Context(), pool, migrate.Options{})
	require.NoError(t, err)
	require.Zero(t, count(t, pool, unfinished))
	require.Equal(t, newDefinitions(t), text(t, pool, definitions))
}

// A statement waiting for a lock holds a snapshot, which would block the lock holder's CREATE INDEX CONCURRENTLY.
func TestSystemHolderCanBuildAnIndexConcurrentlyWhileOthersWait(t *testing.T) {
	level.Slow(t)
	t.Parallel()
	pool := open(t, dbtest.NewDatabase(t))
	exec(t, pool, "create table public.host as select generate_series(1, 1000) as n")
	conn := session(t, pool)
	_, err := conn.Exec(t.Context(), "select pg_advisory_lock($1)", ternLock)
	require.NoError(t, err)
	var waits []func() error
	log := &logged{}
	for range 4 {
		waits = append(waits, background(t, pool, migrate.Options{Logger: log.logger()}))
	}
	waitUntil(t, "all wait", func() bool { return log.count(waiting) >= 4 })
	_, err = conn.Exec(t.Context(), "create index concurrently on public.host (n)")
	require.NoError(t, err)
	require.NoError(t, conn.Close(t.Context()))
	for _, wait := range waits {
		require.NoError(t, wait())
	}
}

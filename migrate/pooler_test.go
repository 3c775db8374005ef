package migrate_test

import (
	"context"
	"fmt"
	"log/slog"
	"net/url"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"github.com/jackc/pgx/v5"
	"github.com/jackc/pgx/v5/pgconn"
	"github.com/jackc/pgx/v5/pgproto3"
	"github.com/jackc/pgx/v5/pgxpool"
	"github.com/stretchr/testify/require"

	"github.com/notifyq/notifyq/internal/store/schema"
	"github.com/notifyq/notifyq/internal/test/dbtest"
	"github.com/notifyq/notifyq/internal/test/level"
	"github.com/notifyq/notifyq/migrate"
)

const (
	sessionMode = "pool_mode = session"
	noReset     = "server_reset_query ="
	roundRobin  = "server_round_robin = 1"
	ignoring    = "ignore_startup_parameters = statement_timeout, lock_timeout, idle_session_timeout, search_path, " +
		"idle_in_transaction_session_timeout, default_transaction_isolation, client_min_messages, role, options"
)

var (
	dropping  = dbtest.Gateway{Login: dbtest.DropParameters}
	installed = migrate.Result{From: 0, To: schema.Version}
	unchanged = migrate.Result{From: schema.Version, To: schema.Version}
)

// refusing returns a Login hook that refuses all settings.
func refusing(code string) func(map[string]string) *pgproto3.ErrorResponse {
	return func(params map[string]string) *pgproto3.ErrorResponse {
		for name := range params {
			if name != "user" && name != "database" {
				return dbtest.Fatal(code, "no support for "+name)
			}
		}
		return nil
	}
}

// pinning mocks RDS Proxy, which moves a connection between transactions until it changes a session's setting.
func pinning() func(sql string) bool {
	pinned := false
	return func(sql string) bool {
		moves := !pinned && strings.HasPrefix(sql, "begin")
		pinned = pinned || strings.Contains(sql, "set statement_timeout")
		return moves
	}
}

// hostileDefaultsSQL also records the settings of each command that defines an object or writes the version.
const hostileDefaultsSQL = `
	create table public.seen (settings text);
	grant all on public.seen to public;
	create function public.note() returns void language sql begin atomic
		insert into public.seen select concat_ws(' ', current_user, current_setting('search_path'), current_setting('statement_timeout'),
			current_setting('idle_in_transaction_session_timeout'), current_setting('idle_session_timeout'),
			coalesce(current_setting('transaction_timeout', true), '0'), current_setting('transaction_isolation'),
			current_setting('client_encoding'), current_setting('lock_timeout') in ('1500ms', '1min'));
	end;
	create function public.on_ddl() returns event_trigger language plpgsql as 'begin perform public.note(); end';
	create function public.on_update() returns trigger language plpgsql as 'begin perform public.note(); return new; end';

	create schema notifyq authorization %[2]s;
	create table notifyq.schema_version (version int4 not null primary key);
	insert into notifyq.schema_version values (0);
	alter table notifyq.schema_version owner to %[2]s;
	create trigger note before update on notifyq.schema_version for each row execute function public.on_update();
	create event trigger note on ddl_command_end execute function public.on_ddl();

	alter database %[1]s set search_path = public;
	alter database %[1]s set statement_timeout = '30s';
	alter database %[1]s set lock_timeout = '30s';
	alter database %[1]s set idle_in_transaction_session_timeout = '30s';
	alter database %[1]s set idle_session_timeout = '2min';
	alter database %[1]s set default_transaction_isolation = serializable;
	alter database %[1]s set client_encoding = LATIN1;
	do $$ begin
		if current_setting('transaction_timeout', true) is not null then
			alter database %[1]s set transaction_timeout = '30s';
		end if;
	end $$`

func TestSystemUpMigratesThroughAProxyWithItsOwnSettingsAndRole(t *testing.T) {
	level.Slow(t)
	t.Parallel()
	for name, c := range map[string]struct {
		gateway dbtest.Gateway
		params  string
	}{
		"ignores parameters": {dropping, "role=%s"},
		"refuses with 08P01": {dbtest.Gateway{Login: refusing("08P01")}, "options=--role%%3D%s"},
		"refuses with 0A000, and pins": {
			dbtest.Gateway{Login: refusing("0A000"), Mover: pinning},
			"statement_timeout=5&options=-c%%20role%%3D%s%%20-csearch_path%%3Dpublic",
		},
	} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			admin, role, _ := withRole(t)
			exec(t, admin, hostileDefaultsSQL, admin.Config().ConnConfig.Database, role)
			pool := open(t, c.gateway.Start(t, urlOf(admin))+"&"+fmt.Sprintf(c.params, role))

			requireUp(t, pool, migrate.Options{}, installed)
			require.Equal(t, role+" pg_catalog 0 0 0 0 read committed UTF8 t",
				text(t, admin, "select string_agg(distinct settings, ', ') from public.seen"))
			require.Equal(t, role,
				text(t, admin, "select string_agg(distinct relowner::regrole::text, ', ') from pg_class where relnamespace = 'notifyq'::regnamespace"))

			exec(t, admin, "truncate public.seen")
			requireUp(t, pool, migrate.Options{GrantTo: "pg_monitor"}, unchanged)
			require.Equal(t, role+" pg_catalog 0 0 0 0 read committed UTF8 t",
				text(t, admin, "select string_agg(distinct settings, ', ') from public.seen"))
			exec(t, admin, "drop event trigger note")
		})
	}
}

func TestRoleIsTakenFromTheConnectionString(t *testing.T) {
	level.Slow(t)
	t.Parallel()
	address := dropping.Start(t, dbtest.NewDatabase(t))
	options := func(text string) string { return "options=" + strings.ReplaceAll(url.QueryEscape(text), "+", "%20") }
	for params, want := range map[string]string{
		"role=pg_monitor": "role pg_monitor lacks",
		"ROLE=pg_monitor": "role pg_monitor lacks",
		options(`-c work_mem=5MB -crole=pg_monitor`):                     "role pg_monitor lacks",
		options(`-c role=nobody`) + "&role=pg_monitor":                   "role pg_monitor lacks",
		options(`-c role=pg_monitor -c application_name=a\ -crole=none`): "role pg_monitor lacks",
		options(`--role=no\ such\\röle`):                                 `role "no such\röle" does not exist`,
	} {
		require.ErrorContains(t, upError(t, open(t, address+"&"+params), migrate.Options{}), want, params)
	}
}

func TestSystemIndexBuildBehindAProxyIsLoggedAndTimesOut(t *testing.T) {
	level.Slow(t)
	t.Parallel()
	admin := atVersion(t, lastInOneTransaction)
	_, err := session(t, admin).Exec(t.Context(), "begin isolation level repeatable read; select 1") // a build waits for older snapshots
	require.NoError(t, err)
	pool := open(t, dropping.Start(t, urlOf(admin)))

	ctx, cancel := context.WithCancel(t.Context())
	defer cancel()
	_, err = migrate.QuickUp(ctx, pool, migrate.Options{Logger: onMessage("an index is being built", cancel)})
	require.ErrorIs(t, err, context.Canceled)

	exec(t, admin, "select pg_terminate_backend(pid, 30000) from (%s) l", advisoryLocksSQL)
	err = upError(t, pool, migrate.Options{LockTimeout: 200 * time.Millisecond})
	require.ErrorIs(t, err, migrate.ErrLocked)
	require.ErrorContains(t, err, "55P03")
}

func TestSystemPgBouncerInSessionModeMigratesAndKeepsNothing(t *testing.T) {
	level.Slow(t)
	t.Parallel()
	for name, c := range map[string]struct {
		backends int
		setting  string
	}{
		"default":     {2, ""},
		"round robin": {2, roundRobin + "\n" + ignoring},
		"one backend": {1, ""},
	} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			admin, role, _ := withRole(t)
			exec(t, admin, "create schema notifyq authorization %s", role)
			pooler := dbtest.NewPooler(t, urlOf(admin), c.backends, sessionMode, noReset, c.setting)
			before := backendStates(t, pooler, c.backends)

			requireUp(t, open(t, pooler+"&role="+role), migrate.Options{}, installed)
			require.Equal(t, before, backendStates(t, pooler, c.backends))
		})
	}
}

func TestFailureInSessionModeKeepsNothing(t *testing.T) {
	level.Slow(t)
	t.Parallel()
	admin := open(t, dbtest.NewDatabase(t))
	pooler := dbtest.NewPooler(t, urlOf(admin), 2, sessionMode, noReset)
	pool := open(t, pooler)
	before := backendStates(t, pooler, 2)

	holder := hold(t, admin, ternLock) // Up takes the schema's lock first
	require.ErrorIs(t, upError(t, pool, migrate.Options{LockTimeout: time.Millisecond}), migrate.ErrLocked)
	require.Equal(t, before, backendStates(t, pooler, 2))

	cancelAt := func(message string) {
		ctx, cancel := context.WithCancel(t.Context())
		defer cancel()

		_, err := migrate.QuickUp(ctx, pool, migrate.Options{Logger: onMessage(message, cancel)})
		require.ErrorIs(t, err, context.Canceled)
		require.Equal(t, before, backendStates(t, pooler, 2), message)
	}
	cancelAt(waiting)
	terminate(t, admin, holder)
	cancelAt("migration starts")
	cancelAt("migration step starts")
}

func TestTransactionPoolerRefusesPendingMigrations(t *testing.T) {
	level.Slow(t)
	t.Parallel()
	for name, c := range map[string]struct {
		backends int
		setting  string
		busy     bool
	}{
		"idle":                 {3, "", false},
		"one backend":          {1, "", false},
		"ignoring parameters":  {3, ignoring, false},
		"round robin of two":   {2, roundRobin, false},
		"round robin of three": {3, roundRobin, false},
		"busy":                 {3, "", true},
		"busy round robin":     {3, roundRobin, true},
	} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			admin := open(t, dbtest.NewDatabase(t))
			pooler := dbtest.NewPooler(t, urlOf(admin), c.backends, c.setting)
			before := backendStates(t, pooler, c.backends)
			if c.busy {
				keepBusy(t, pooler, c.backends+1)
			}

			for range 5 {
				err := upError(t, open(t, pooler+"&role="+admin.Config().ConnConfig.User), migrate.Options{})
				require.ErrorIs(t, err, migrate.ErrPooled)
				require.ErrorContains(t, err, "DirectURL")
			}
			require.Equal(t, before, backendStates(t, pooler, c.backends))
			requireNoSchema(t, admin)
		})
	}
}

func TestPoolerThatCannotServeUpIsRefused(t *testing.T) {
	level.Slow(t)
	t.Parallel()
	db := dbtest.New(t)
	opts := migrate.Options{Schema: db.Schema}
	for _, address := range []string{
		dbtest.NewPooler(t, db.URL, 2, "pool_mode = statement"),
		dbtest.NewPooler(t, db.URL, 2) + "&work_mem=5MB",
	} {
		require.ErrorIs(t, upError(t, open(t, address), opts), migrate.ErrPooled)
		requireUp(t, open(t, address), migrate.Options{Schema: db.Schema, DirectURL: db.URL + "\n"}, unchanged)
	}
}

func TestProxyThatAllowsOneConnectionIsRefused(t *testing.T) {
	level.Slow(t)
	t.Parallel()
	admin := open(t, dbtest.NewDatabase(t))
	var logins atomic.Int32
	gateway := dbtest.Gateway{Login: func(map[string]string) *pgproto3.ErrorResponse {
		if logins.Add(1) > 1 {
			return dbtest.Fatal("XX000", "the pool is full")
		}
		return nil
	}}

	err := upError(t, open(t, gateway.Start(t, urlOf(admin))), migrate.Options{})
	require.ErrorIs(t, err, migrate.ErrPooled)
	require.ErrorAs(t, err, new(*pgconn.ConnectError), "a caller can tell that a retry may help")
	requireNoSchema(t, admin)
}

func TestSystemDirectConnectionNeedsNoSecondOne(t *testing.T) {
	level.Slow(t)
	t.Parallel()
	admin, role, pool := withRole(t)
	exec(t, admin, "create schema notifyq authorization %[1]s; alter role %[1]s connection limit 1", role)
	requireUp(t, pool, migrate.Options{}, installed)
}

func TestSystemExhaustedPoolerDoesNotHangUp(t *testing.T) {
	level.Slow(t)
	t.Parallel()
	admin := open(t, dbtest.NewDatabase(t))
	pool := open(t, dbtest.NewPooler(t, urlOf(admin), 1))
	_, err := session(t, pool).Begin(t.Context())
	require.NoError(t, err)

	require.ErrorIs(t, background(t, pool, migrate.Options{})(), context.DeadlineExceeded)
	requireNoSchema(t, admin)
}

// This pooler breaks the probe's assumptions: it leaves each client on its backend until the migrations have begun.
func TestUpStopsWhenItsBackendChangesAfterTheProbe(t *testing.T) {
	level.Slow(t)
	t.Parallel()
	admin := open(t, dbtest.NewDatabase(t))
	gateway := dbtest.Gateway{Mover: func() func(string) bool {
		migrated := false
		return func(sql string) bool {
			migrated = migrated || strings.Contains(sql, "set version = $1")
			return migrated && strings.HasPrefix(sql, "begin")
		}
	}}

	require.ErrorIs(t, upError(t, open(t, gateway.Start(t, urlOf(admin))), migrate.Options{}), migrate.ErrPooled)
	require.Equal(t, 1, count(t, admin, "select version from notifyq.schema_version"))
}

func TestUpToDateSchemaPassesThroughATransactionPooler(t *testing.T) {
	t.Parallel()
	admin, role, app := withRole(t)
	exec(t, admin, "%s", mustSQL(t))
	pooler := dbtest.NewPooler(t, urlOf(admin), 2, roundRobin)
	pool := open(t, pooler)
	before := backendStates(t, pooler, 2)

	requireUp(t, pool, migrate.Options{}, unchanged)
	require.ErrorIs(t, upError(t, open(t, pooler+"&role="+role), migrate.Options{}), migrate.ErrSchema, "the role applies")
	require.ErrorIs(t, upError(t, pool, migrate.Options{GrantTo: "nobody"}), migrate.ErrSchema)

	// After a restore of a schema-only dump without privileges, several processes start at once.
	exec(t, admin, "delete from notifyq.schema_version; grant execute on all functions in schema notifyq to public")
	log := &logged{}
	var waits []func() error
	for range 6 {
		waits = append(waits, background(t, pool, migrate.Options{GrantTo: role, Logger: log.logger()}))
	}
	for _, wait := range waits {
		require.NoError(t, wait())
	}
	require.Equal(t, 1, log.count("schema version restored"))
	require.Equal(t, 1, log.count("privileged functions revoked from PUBLIC"))
	require.Equal(t, 6, log.count("grants made"))
	require.NoError(t, migrate.Validate(t.Context(), app, migrate.Options{}))

	exec(t, admin, "update notifyq.schema_version set version = 9999")
	requireUp(t, pool, migrate.Options{GrantTo: role}, migrate.Result{From: 9999, To: 9999})
	require.NoError(t, migrate.Validate(t.Context(), pool, migrate.Options{}))
	state, err := migrate.Status(t.Context(), pool, migrate.Options{})
	require.NoError(t, err)
	require.Equal(t, 9999, state.Current)

	exec(t, admin, "update notifyq.schema_version set version = %d", schema.Version-1)
	require.ErrorIs(t, upError(t, pool, migrate.Options{GrantTo: role}), migrate.ErrPooled)
	require.Equal(t, before, backendStates(t, pooler, 2))
}

// A migration of any release holds the schema's lock for its session.
func TestGrantsWaitForAMigrationWithoutOccupyingThePooler(t *testing.T) {
	level.Slow(t)
	t.Parallel()
	admin, role, app := withRole(t)
	exec(t, admin, "%s", mustSQL(t))
	pooler := dbtest.NewPooler(t, urlOf(admin), 1)
	pool := open(t, pooler)
	before := backendStates(t, pooler, 1)
	holder := hold(t, admin, migrate.LockKey(schema.Default))

	err := upError(t, pool, migrate.Options{GrantTo: role, LockTimeout: 50 * time.Millisecond})
	require.ErrorIs(t, err, migrate.ErrLocked)
	require.ErrorContains(t, err, fmt.Sprintf("backend %d held", holder))

	log := &logged{}
	wait := background(t, pool, migrate.Options{GrantTo: role, Logger: log.logger()})
	waitUntil(t, "Up waits", func() bool { return log.count(waiting) > 0 })
	require.Equal(t, before, backendStates(t, pooler, 1))
	require.ErrorIs(t, migrate.Validate(t.Context(), app, migrate.Options{}), migrate.ErrSchema)

	terminate(t, admin, holder)
	require.NoError(t, wait())
	require.NoError(t, migrate.Validate(t.Context(), app, migrate.Options{}))
	require.Equal(t, before, backendStates(t, pooler, 1))
}

// A service with short-lived passwords sets them in BeforeConnect.
func TestUpAsksForAFreshPassword(t *testing.T) {
	level.Slow(t)
	t.Parallel()
	cfg, err := pgxpool.ParseConfig(dbtest.NewDatabase(t))
	require.NoError(t, err)
	password := cfg.ConnConfig.Password
	cfg.ConnConfig.Password = "stale"
	cfg.BeforeConnect = func(_ context.Context, c *pgx.ConnConfig) error {
		c.Password = password
		return nil
	}
	pool, err := pgxpool.NewWithConfig(t.Context(), cfg)
	require.NoError(t, err)
	t.Cleanup(pool.Close)
	_, err = migrate.QuickUp(t.Context(), pool, migrate.Options{})
	require.NoError(t, err)
}

func urlOf(pool *pgxpool.Pool) string { return pool.Config().ConnString() }

func requireUp(t *testing.T, pool *pgxpool.Pool, opts migrate.Options, want migrate.Result) {
	t.Helper()
	result, err := migrate.QuickUp(t.Context(), pool, opts)
	require.NoError(t, err)
	require.Equal(t, want, result)
}

func requireNoSchema(t *testing.T, pool *pgxpool.Pool) {
	t.Helper()
	require.Zero(t, count(t, pool, "select count(*) from pg_namespace where nspname = 'notifyq'"))
}

const advisoryLocksSQL = `select l.pid from pg_locks l join pg_database d on d.oid = l.database
	where l.locktype = 'advisory' and d.datname = current_database()`

// backendStates describes what each of a pooler's n backends passes on to its next client. It also makes the pooler open them all.
func backendStates(t *testing.T, pooler string, n int) (states []string) {
	t.Helper()
	const sql = `
		select concat_ws(' ', current_user,
			(select string_agg(name || '=' || setting, ' ' order by name) from pg_settings where setting <> reset_val),
			(select count(*) from pg_prepared_statements),
			(select count(*) from pg_locks where locktype = 'advisory' and pid = pg_backend_pid()))`

	for range n {
		conn, err := pgx.Connect(t.Context(), pooler+"&default_query_exec_mode=exec")
		require.NoError(t, err)
		defer func() { _ = conn.Close(t.Context()) }()

		tx, err := conn.Begin(t.Context())
		require.NoError(t, err)
		defer func() { _ = tx.Rollback(t.Context()) }() // otherwise the pooler would close the backend

		var state string
		require.NoError(t, tx.QueryRow(t.Context(), sql).Scan(&state))
		states = append(states, state)
	}
	return states
}

// keepBusy runs short statements on n connections until the test ends.
func keepBusy(t *testing.T, pooler string, n int) {
	t.Helper()
	var clients sync.WaitGroup
	for range n {
		conn := session(t, open(t, pooler))
		clients.Go(func() {
			for t.Context().Err() == nil {
				_, _ = conn.Exec(t.Context(), "select pg_sleep(random() / 200)")
			}
		})
	}
	t.Cleanup(clients.Wait)
}

// onMessage returns a logger that calls do for each entry with the message.
func onMessage(message string, do func()) *slog.Logger {
	return slog.New(&trigger{message: message, do: do})
}

type trigger struct {
	logged
	message string
	do      func()
}

func (h *trigger) Handle(_ context.Context, r slog.Record) error {
	if r.Message == h.message {
		h.do()
	}
	return nil
}

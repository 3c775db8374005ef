package migrate_test

import (
	"fmt"
	osexec "os/exec"
	"strings"
	"testing"

	"github.com/jackc/pgx/v5"
	"github.com/jackc/pgx/v5/pgxpool"
	"github.com/stretchr/testify/require"

	"github.com/notifyq/notifyq/internal/store/schema"
	"github.com/notifyq/notifyq/internal/test/level"
	"github.com/notifyq/notifyq/migrate"
)

const stepEnd = "-- +goose StatementEnd"

// requireRefusal checks that Up and the scripts list exactly the given objects, and change nothing.
func requireRefusal(t *testing.T, pool *pgxpool.Pool, from int, objects string) {
	t.Helper()
	before := fingerprint(t, pool)
	want := "needs: " + objects + ";"

	err := upError(t, pool, migrate.Options{})
	require.ErrorIs(t, err, migrate.ErrSchema)
	require.ErrorContains(t, err, want)
	require.ErrorContains(t, err, "separate schema")

	_, err = pool.Exec(t.Context(), upgradeSQL(t, from, false))
	require.ErrorContains(t, err, want)

	if from > 0 {
		firstStep, _, _ := strings.Cut(upgradeSQL(t, from, true), stepEnd)
		_, err = pool.Exec(t.Context(), firstStep)
		require.ErrorContains(t, err, want)
	}

	require.Equal(t, before, fingerprint(t, pool))
}

func TestInstallationRefusesTheApplicationsNames(t *testing.T) {
	t.Parallel()
	pool := atVersion(t, 0)
	const tern = "create table @schema_version (version int4 not null primary key);"

	for _, test := range []struct{ create, want string }{
		{"create table @workers (id serial primary key)", "table @workers"},
		{"create table @users (id int); create table @claim_marks ()", "table @claim_marks, table @users"},
		{"create view @groups as select 1; create sequence @holds", "view @groups, sequence @holds"},
		{"create type @contents as enum (); create domain @users as int", "type @contents, type @users"},
		{"create table @t (id int constraint users_id unique)", "index @users_id"},
		{"create function @wake() returns int return 1", "function @wake()"},
		{"create procedure @enqueue(int) begin atomic end", "function @enqueue(integer)"},
		{"create function @wake(int default 0) returns int return 1", "function @wake(integer)"},
		{"create function @publish(text, text) returns int return 1", "function @publish(text,text)"},
		{"create function @publish(text, int default 0) returns int return 1", "function @publish(text,integer)"},
		{"create function @publish(variadic text[]) returns int return 1", "function @publish(text[])"},
		{"create function @replace_group(text, text, variadic uuid[]) returns int return 1", "function @replace_group(text,text,uuid[])"},
		{tern + "insert into @schema_version values (3); create table @users ()", "table @schema_version, table @users"},
		{tern, "table @schema_version"},
		{"create table @schema_version (installed_rank int primary key, version varchar(50))", "table @schema_version"},
		{"create type @schema_version as enum ()", "type @schema_version"},
	} {
		t.Run(test.want, func(t *testing.T) {
			exec(t, pool, "drop schema if exists notifyq cascade; create schema notifyq; %s", qualify(test.create))
			requireRefusal(t, pool, 0, qualify(test.want))
		})
	}
}

func qualify(sql string) string { return strings.ReplaceAll(sql, "@", "notifyq.") }

// Each object resembles the one that an interrupted upgrade from that release would leave.
func TestSystemUpgradeRefusesTheApplicationsNames(t *testing.T) {
	level.Slow(t)
	t.Parallel()
	pool := atVersion(t, 0)
	applied := ""

	for _, test := range []struct {
		from       int
		object     string
		definition string
	}{
		{1, "function @wake()", "returns void begin atomic end"},
		{1, "table @workers", "(id uuid primary key, name text)"},
		{11, "table @worker_options", "(name text primary key)"},
		{29, "table @finished_jobs", "(job_id bigint, finished_at timestamptz)"},
		{45, "index @users_id", "on users (name)"},
		{54, "type @notice_locks", "as enum ()"},
		{58, "index @outbox_events_pending", "on notification_queue (next_attempt_at)"},
		{58, "function @publish(text)", "returns int return 1"},
	} {
		script := upTo(t, test.from)
		object := qualify(test.object)
		unqualified := strings.Replace(test.object, "@", "", 1)
		exec(t, pool, "%s set local search_path = notifyq; create %s %s", strings.TrimPrefix(script, applied), unqualified, test.definition)
		applied = script

		requireRefusal(t, pool, test.from, object)
		exec(t, pool, "drop %s", object)
	}

	exec(t, pool, "delete from notifyq.schema_version; create table notifyq.outbox_signals ()")
	requireRefusal(t, pool, 58, "table notifyq.outbox_signals")
	require.Zero(t, count(t, pool, "select count(*) from notifyq.schema_version"), "a refusal restores no version")
}

// The catalog shows which names the migrations use, so this fails if a new migration has a statement that names.go cannot parse.
func TestSystemEveryNameOfTheMigrationsIsChecked(t *testing.T) {
	level.Slow(t)
	t.Parallel()
	pool := atVersion(t, 0)
	const record = `
		insert into public.names
		select format('table notifyq.%s', relname) from pg_class
		 where relnamespace = 'notifyq'::regnamespace and relname !~ '_(pkey|id_seq)$'
		union select format('table notifyq.%s', typname) from pg_type where typnamespace = 'notifyq'::regnamespace and typname !~ '^_'
		union select format('function %s', oid::regprocedure) from pg_proc where pronamespace = 'notifyq'::regnamespace;`
	const setVersion = `update "notifyq".schema_version`
	exec(t, pool, "create table public.names (name text); %s", strings.ReplaceAll(mustSQL(t), setVersion, record+setVersion))

	rows, _ := pool.Query(t.Context(), "select distinct name from public.names")
	names, err := pgx.CollectRows(rows, pgx.RowTo[string])
	require.NoError(t, err)
	require.Contains(t, names, "table notifyq.outbox_events_due", "a name that is dropped later")

	exec(t, pool, "drop schema notifyq cascade; create schema notifyq")
	for _, name := range names {
		if strings.HasPrefix(name, "function") {
			exec(t, pool, "create %s returns int return 1", name)
		} else {
			exec(t, pool, "create %s ()", name)
		}
	}

	var refusal *schema.Error
	require.ErrorAs(t, upError(t, pool, migrate.Options{}), &refusal)
	require.ElementsMatch(t, names, strings.Split(refusal.Object, ", "))
}

// An online script leaves the version unchanged until its end, so its checks meet the objects of many pending migrations.
func TestSystemOnlineScriptAcceptsItsOwnObjectsAfterEveryStep(t *testing.T) {
	level.Slow(t)
	t.Parallel()
	pool := atVersion(t, 1)
	steps := strings.Split(upgradeSQL(t, 1, true), stepEnd)
	checks, _, _ := strings.Cut(steps[0], "end $$;")
	_, checks, _ = strings.Cut(checks, "do $$")
	exec(t, pool, "create procedure public.checks() language plpgsql as $$ %s end $$", checks) // plans them only once

	for _, step := range steps[1 : len(steps)-3] {
		exec(t, pool, "%s", step)
		if strings.Contains(step, "\ncreate ") {
			exec(t, pool, "call public.checks()")
		}
	}
}

func TestInstallationResumesBesideHarmlessNames(t *testing.T) {
	level.Slow(t)
	t.Parallel()
	pool := atVersion(t, 0)
	exec(t, pool, `
		create table public.schema_version (version int4 not null primary key);
		insert into public.schema_version values (0);
		create table public.users (id serial primary key);
		alter table public.users rename to schedule;
		create function public.workers() returns int return 1;
		create domain public.users_id as int`)

	opts := migrate.Options{Schema: "public"}
	_, err := migrate.QuickUp(t.Context(), pool, opts)
	require.NoError(t, err)
	require.NoError(t, migrate.Validate(t.Context(), pool, opts))
}

func TestSystemInstallationThatSharesNamesStillUpgrades(t *testing.T) {
	level.Slow(t)
	t.Parallel()
	pool := atVersion(t, 1)
	exec(t, pool, "create table notifyq.workers (id serial primary key); create function notifyq.wake(int) returns int return 1")
	exec(t, pool, "%s", strings.TrimPrefix(upTo(t, 58), upTo(t, 1)))
	exec(t, pool, "begin; %s rollback", upgradeSQL(t, 58, false))

	result, err := migrate.QuickUp(t.Context(), pool, migrate.Options{})
	require.NoError(t, err)
	require.Equal(t, migrate.Result{From: 58, To: schema.Version}, result)

	for _, lose := range []string{"delete from", "drop table"} {
		exec(t, pool, "%s notifyq.schema_version", lose)
		result, err = migrate.QuickUp(t.Context(), pool, migrate.Options{})
		require.NoError(t, err)
		require.Equal(t, schema.Version, result.From)
	}
}

func TestSystemPsqlChangesNothingAfterARefusal(t *testing.T) {
	level.Slow(t)
	t.Parallel()
	if _, err := osexec.LookPath("psql"); err != nil {
		t.Skip(err)
	}

	for _, opts := range []migrate.UpgradeOptions{{}, {From: 1}, {From: 1, Online: true}} {
		t.Run(fmt.Sprint(opts), func(t *testing.T) {
			admin, role, pool := withRole(t)
			exec(t, admin, "create schema notifyq authorization %s", role)
			if opts.From > 0 {
				exec(t, pool, "%s", upTo(t, opts.From))
			}
			exec(t, pool, "create table notifyq.workers (id int)")
			before := fingerprint(t, pool)
			script := upgradeSQL(t, opts.From, opts.Online)

			for _, flag := range []string{"-vON_ERROR_STOP=1", "-vON_ERROR_STOP=0", "-1", "-cset role " + role} {
				psql := osexec.CommandContext(t.Context(), "psql", "-qX", flag, "-f-", admin.Config().ConnString())
				psql.Stdin = strings.NewReader(script)
				output, err := psql.CombinedOutput()

				require.Contains(t, string(output), "needs: table notifyq.workers;", flag)
				require.Equal(t, before, fingerprint(t, pool), flag)
				if strings.Contains(flag, "ON_ERROR_STOP") {
					require.Error(t, err, flag)
				}
			}
		})
	}
}

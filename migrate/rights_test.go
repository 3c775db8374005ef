package migrate_test

import (
	"context"
	"fmt"
	"net/url"
	"strings"
	"testing"

	"github.com/jackc/pgx/v5"
	"github.com/jackc/pgx/v5/pgxpool"
	"github.com/stretchr/testify/require"

	"github.com/notifyq/notifyq/internal/store/schema"
	"github.com/notifyq/notifyq/internal/test/dbtest"
	"github.com/notifyq/notifyq/internal/test/level"
	"github.com/notifyq/notifyq/migrate"
)

const rolePassword = "hunter2-canary"

func TestRoleWithoutCreateLeavesNoPartialSchema(t *testing.T) {
	level.Slow(t)
	t.Parallel()
	admin, role, pool := withRole(t)
	err := upError(t, pool, migrate.Options{})
	require.ErrorIs(t, err, migrate.ErrSchema)
	require.ErrorContains(t, err, "role "+role+" lacks the CREATE privilege on database")
	require.ErrorContains(t, migrate.Validate(t.Context(), pool, migrate.Options{}), "schema notifyq does not exist")
	require.Zero(t, count(t, admin, "select count(*) from pg_namespace where nspname = 'notifyq'"))

	exec(t, admin, "create schema notifyq; grant usage on schema notifyq to %s", role)
	err = upError(t, pool, migrate.Options{})
	require.ErrorIs(t, err, migrate.ErrSchema)
	require.ErrorContains(t, err, "role "+role+" lacks the CREATE privilege on schema notifyq")
	require.Zero(t, count(t, admin, "select count(*) from pg_class where relnamespace = 'notifyq'::regnamespace"))
}

// An administrator made the schema; the role may create in it, and nowhere else.
func TestRoleMigratesInASchemaMadeForIt(t *testing.T) {
	level.Slow(t)
	t.Parallel()
	admin, role, pool := withRole(t)
	exec(t, admin, "create schema notifyq authorization %s", role)
	_, err := migrate.QuickUp(t.Context(), pool, migrate.Options{})
	require.NoError(t, err)
	require.NoError(t, migrate.Validate(t.Context(), pool, migrate.Options{}))
}

func TestRoleWithGrantsWorksAndCreatesNothing(t *testing.T) {
	t.Parallel()
	admin, role, pool := withRole(t)
	_, err := migrate.QuickUp(t.Context(), admin, migrate.Options{})
	require.NoError(t, err)
	// The test must not depend on PUBLIC's default privileges.
	exec(t, admin, "revoke execute on all functions in schema notifyq from public")
	grants, err := migrate.Grants("", role)
	require.NoError(t, err)
	for range 2 {
		exec(t, admin, "%s", grants)
	}
	before := fingerprint(t, admin)
	require.NoError(t, migrate.Validate(t.Context(), pool, migrate.Options{}))
	result, err := migrate.QuickUp(t.Context(), pool, migrate.Options{})
	require.NoError(t, err)
	require.Equal(t, migrate.Result{From: schema.Version, To: schema.Version}, result)
	require.Equal(t, before, fingerprint(t, admin))

	// An identity column needs no privilege on its sequence.
	exec(t, pool, "insert into notifyq.operations (what, actor, reason) values ('erase', 'test', 'test')")
	for _, forbidden := range []string{
		"update notifyq.schema_version set version = 0", "drop table notifyq.operations",
		"truncate notifyq.operations", "create table notifyq.mine ()", "update notifyq.operations set actor = 'nobody'",
		"delete from notifyq.operations", "delete from notifyq.channel_states", "delete from notifyq.webhook_endpoints",
	} {
		_, err := pool.Exec(t.Context(), forbidden)
		require.ErrorContains(t, err, "42501", forbidden)
	}
}

// Runs concurrently, as in a rollout, and again on an up-to-date schema, where only the grants may be missing.
func TestUpGrants(t *testing.T) {
	level.Slow(t)
	t.Parallel()
	admin, role, pool := withRole(t)
	_, err := migrate.QuickUp(t.Context(), admin, migrate.Options{})
	require.NoError(t, err)
	require.ErrorContains(t, migrate.Validate(t.Context(), pool, migrate.Options{}), "; run the grants")
	var waits []func() error
	for range 4 {
		waits = append(waits, background(t, admin, migrate.Options{GrantTo: role}))
	}
	for _, wait := range waits {
		require.NoError(t, wait())
	}
	require.NoError(t, migrate.Validate(t.Context(), pool, migrate.Options{}))

	var logs logged
	_, err = migrate.QuickUp(t.Context(), pool, migrate.Options{GrantTo: role, Logger: logs.logger()})
	require.NoError(t, err, "it has all that it needs")
	require.Positive(t, logs.count("PostgreSQL warns"), "and can't give it")
}

func TestUpMigratesNothingForARoleThatDoesNotExist(t *testing.T) {
	level.Slow(t)
	t.Parallel()
	pool := open(t, dbtest.NewDatabase(t))
	err := upError(t, pool, migrate.Options{GrantTo: "nobody"})
	require.ErrorIs(t, err, migrate.ErrSchema)
	require.ErrorContains(t, err, "role nobody does not exist")
	require.Zero(t, count(t, pool, "select count(*) from pg_namespace where nspname = 'notifyq'"))
}

func TestMissingPrivilegeErrorNamesTable(t *testing.T) {
	level.Slow(t)
	t.Parallel()
	admin, role, pool := withRole(t)
	_, err := migrate.QuickUp(t.Context(), admin, migrate.Options{})
	require.NoError(t, err)
	require.ErrorContains(t, migrate.Validate(t.Context(), pool, migrate.Options{}),
		"role "+role+" lacks the USAGE privilege on schema notifyq")
	grants, err := migrate.Grants("", role)
	require.NoError(t, err)
	for revoked, want := range map[string]string{
		"usage on schema notifyq":                   "USAGE privilege on schema notifyq",
		"select on notifyq.schema_version":          "SELECT privilege on notifyq.schema_version",
		"select on notifyq.notification_jobs":       "SELECT privilege on notifyq.notification_jobs",
		"select on notifyq.notification_queue":      "SELECT privilege on notifyq.notification_queue",
		"insert on notifyq.notification_attempts":   "INSERT privilege on notifyq.notification_attempts",
		"update on notifyq.outbox_events":           "UPDATE privilege on notifyq.outbox_events",
		"delete on notifyq.rate_limit_reservations": "DELETE privilege on notifyq.rate_limit_reservations",
		"execute on function notifyq.event_id":      "EXECUTE privilege on notifyq.event_id",
		"insert on notifyq.operations":              "INSERT privilege on notifyq.operations",
	} {
		exec(t, admin, "%s", grants)
		exec(t, admin, "revoke execute on all functions in schema notifyq from public; revoke %s from %s", revoked, role)
		err := migrate.Validate(t.Context(), pool, migrate.Options{})
		require.ErrorIs(t, err, migrate.ErrSchema, revoked)
		require.ErrorContains(t, err, "role "+role+" lacks the ", revoked)
		require.ErrorContains(t, err, want, revoked)
	}
}

func TestValidateReportsWhatIsMissing(t *testing.T) {
	level.Slow(t)
	t.Parallel()
	pool := open(t, dbtest.NewDatabase(t))
	validate := func() error { return migrate.Validate(t.Context(), pool, migrate.Options{}) }
	require.ErrorContains(t, validate(), "schema notifyq does not exist; run the migrations")
	exec(t, pool, "create schema notifyq")
	require.ErrorContains(t, validate(), "table notifyq.schema_version does not exist; run the migrations")
	_, err := migrate.QuickUp(t.Context(), pool, migrate.Options{})
	require.NoError(t, err)
	require.NoError(t, validate())
	exec(t, pool, "update notifyq.schema_version set version = version - 1")
	require.ErrorContains(t, validate(), fmt.Sprintf("has version %d, but at least %d is required", schema.Version-1, schema.Version))
	exec(t, pool, "delete from notifyq.schema_version")
	require.ErrorContains(t, validate(), "has no version")
	exec(t, pool, "insert into notifyq.schema_version values (%d); drop table notifyq.webhook_endpoints", schema.Version)
	require.ErrorContains(t, validate(), "notifyq.webhook_endpoints does not exist")
}

// Old redrives are not pruned, but everything else works.
func TestValidateAcceptsRoleWithoutDeleteOnRedrives(t *testing.T) {
	level.Slow(t)
	t.Parallel()
	admin, role, pool := withRole(t)
	_, err := migrate.QuickUp(t.Context(), admin, migrate.Options{GrantTo: role})
	require.NoError(t, err)
	exec(t, admin, "revoke delete on notifyq.redrives from %s", role)
	require.NoError(t, migrate.Validate(t.Context(), pool, migrate.Options{}))
}

// Validate queries through the caller's pool, which may be behind PgBouncer and in any of pgx's modes.
func TestValidateWorksInEveryQueryMode(t *testing.T) {
	level.Slow(t)
	t.Parallel()
	db := dbtest.New(t)
	for _, mode := range []pgx.QueryExecMode{
		pgx.QueryExecModeCacheStatement, pgx.QueryExecModeCacheDescribe, pgx.QueryExecModeDescribeExec,
		pgx.QueryExecModeExec, pgx.QueryExecModeSimpleProtocol,
	} {
		cfg := db.Pool.Config()
		cfg.ConnConfig.DefaultQueryExecMode = mode
		pool, err := pgxpool.NewWithConfig(t.Context(), cfg)
		require.NoError(t, err)
		t.Cleanup(pool.Close)
		opts := migrate.Options{Schema: db.Schema}
		require.NoError(t, migrate.Validate(t.Context(), pool, opts), mode)
		_, err = migrate.Status(t.Context(), pool, opts)
		require.NoError(t, err, mode)
		_, err = migrate.QuickUp(t.Context(), pool, opts)
		require.NoError(t, err, mode)
	}
}

// A system test tries more settings.
func TestHostileRoleSettingsHaveNoEffect(t *testing.T) {
	level.Slow(t)
	t.Parallel()
	checkRoleSetting(t, "search_path = 'other', 'pg_catalog'")
}

// checkRoleSetting checks that a role's default has no effect, and that another schema with the same object names is not
// modified.
func checkRoleSetting(t *testing.T, set string) {
	admin, role, pool := withRole(t)
	exec(t, admin, `
		create schema other;
		create table other.schema_version (version int4 primary key);
		insert into other.schema_version values (1);
		create table other.notifications (id int);
		create function other.current_setting(text) returns text language sql return 'decoy';
		grant all on schema other to %[1]s; grant all on all tables in schema other to %[1]s;
		create schema notifyq authorization %[1]s;
		alter role %[1]s set %[2]s`, role, set)
	const decoys = `select count(*) from pg_class where relnamespace = 'other'::regnamespace and relkind = 'r'`
	before := count(t, admin, decoys)
	result, err := migrate.QuickUp(t.Context(), pool, migrate.Options{})
	require.NoError(t, err)
	require.Equal(t, migrate.Result{From: 0, To: schema.Version}, result)
	require.Equal(t, before, count(t, admin, decoys))
	if strings.HasPrefix(set, "search_path") { // the other settings are the caller's responsibility
		admin = pool
	}
	require.NoError(t, migrate.Validate(t.Context(), admin, migrate.Options{}))
}

func TestErrorsContainNoPassword(t *testing.T) {
	level.Slow(t)
	t.Parallel()
	_, _, pool := withRole(t)
	noServer := "postgres://app:" + rolePassword + "@127.0.0.1:1/db"
	broken := "postgres://app:" + rolePassword + "@[::1:5432/%zz?sslmode=maybe"
	for _, err := range []error{
		upError(t, pool, migrate.Options{}),
		upError(t, pool, migrate.Options{DirectURL: noServer}),
		upError(t, pool, migrate.Options{DirectURL: broken}),
	} {
		require.NotContains(t, err.Error(), rolePassword)
	}
}

// withRole creates an empty database and a role that may only connect to it.
func withRole(t *testing.T) (admin *pgxpool.Pool, role string, pool *pgxpool.Pool) {
	t.Helper()
	address := dbtest.NewDatabase(t)
	admin = open(t, address)
	u, err := url.Parse(address)
	require.NoError(t, err)
	role = strings.TrimPrefix(u.Path, "/") + "_role"
	exec(t, admin, "create role %s login password '%s'", role, rolePassword)
	t.Cleanup(func() {
		_, err := admin.Exec(context.Background(), fmt.Sprintf("drop owned by %s cascade; drop role %[1]s", role))
		require.NoError(t, err)
	})
	u.User = url.UserPassword(role, rolePassword)
	return admin, role, open(t, u.String())
}

func TestSQLEndsWithTheGrantsAsComments(t *testing.T) {
	level.Slow(t)
	t.Parallel()
	sql, err := migrate.SQL("other")
	require.NoError(t, err)
	grants, err := migrate.Grants("other", "notifyq_app")
	require.NoError(t, err)
	var printed strings.Builder
	for line := range strings.Lines(sql) {
		if strings.HasPrefix(line, "-- grant ") || strings.HasPrefix(line, "-- revoke ") {
			printed.WriteString(strings.TrimPrefix(line, "-- "))
		}
	}
	require.Equal(t, grants, printed.String())
}

// Some operators hide the statistics views. Up reads them only for a log message.
func TestStepIsRetriedWithoutAccessToTheStatisticsViews(t *testing.T) {
	level.Slow(t)
	t.Parallel()
	admin, role, pool := withRole(t)
	exec(t, admin, "create schema notifyq authorization %s; revoke select on pg_stat_activity from public", role)
	exec(t, admin, "grant create on database %s to %s", admin.Config().ConnConfig.Database, role)
	exec(t, pool, "%s", upTo(t, 3))

	reader := session(t, admin)
	_, err := reader.Exec(t.Context(), "begin; select from notifyq.notifications, notifyq.notification_queue, notifyq.outbox_events")
	require.NoError(t, err)

	finishReader := func() { _, _ = reader.Exec(t.Context(), "rollback") }
	_, err = migrate.QuickUp(t.Context(), pool, migrate.Options{Logger: onMessage("waiting for a lock on a table", finishReader)})
	require.NoError(t, err)
}

func TestUpWaitsForAnotherMigrationWithoutAccessToTheLocksView(t *testing.T) {
	level.Slow(t)
	t.Parallel()
	admin, role, pool := withRole(t)
	exec(t, admin, "create schema notifyq authorization %s; revoke select on pg_locks from public", role)

	other := session(t, admin)
	_, err := other.Exec(t.Context(), fmt.Sprintf("begin; select pg_advisory_xact_lock(%d)", migrate.LockKey(schema.Default)))
	require.NoError(t, err)

	finishOther := func() { _, _ = other.Exec(t.Context(), "rollback") }
	_, err = migrate.QuickUp(t.Context(), pool, migrate.Options{Logger: onMessage(waiting, finishOther)})
	require.NoError(t, err)
}

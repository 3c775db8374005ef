// Tests of what individual released migrations do. Those files never change.

package migrate_test

import (
	"context"
	"fmt"
	"os"
	"strings"
	"testing"
	"time"

	"github.com/jackc/pgx/v5/pgxpool"
	tern "github.com/jackc/tern/v2/migrate"
	"github.com/stretchr/testify/require"

	"github.com/notifyq/notifyq/internal/store/schema"
	"github.com/notifyq/notifyq/internal/test/dbtest"
	"github.com/notifyq/notifyq/internal/test/level"
	"github.com/notifyq/notifyq/migrate"
)

// beforeVacuumSettings is the schema version before 011_vacuum.sql.
const beforeVacuumSettings = 10

// After a collation change, index lookups could miss a receiver, which was then inserted again.
func TestSystemDuplicateReceiversAreMerged(t *testing.T) {
	level.Slow(t)
	t.Parallel()
	pool := atVersion(t, lastInOneTransaction)
	exec(t, pool, `
		insert into notifyq.webhook_endpoints (name, target, met_at) values ('a', 'x', now() - interval '1 day'), ('a', 'y', now()), ('b', 'x', now());
		update pg_index set indisready = false where indexrelid = 'notifyq.webhook_endpoints_pkey'::regclass`)
	exec(t, pool, "insert into notifyq.webhook_endpoints (name, target, enabled_at) values ('a', 'x', now())")
	exec(t, pool, "update pg_index set indisready = true where indexrelid = 'notifyq.webhook_endpoints_pkey'::regclass")
	require.Equal(t, 4, count(t, pool, "select count(*) from notifyq.webhook_endpoints"))
	_, err := migrate.QuickUp(t.Context(), pool, migrate.Options{})
	require.NoError(t, err)
	require.Equal(t, "a x true, a y false, b x false", text(t, pool, `select string_agg(concat_ws(' ', name, target,
		case when enabled_at is null then 'false' else 'true' end), ', ' order by name, target) from notifyq.webhook_endpoints`))
}

func TestSystemCustomVacuumSettingsArePreserved(t *testing.T) {
	level.Slow(t)
	t.Parallel()
	const options = `select array_to_string(array_remove(reloptions, 'autovacuum_enabled=off'), ' ') from pg_class where oid = 'notifyq.notifications'::regclass`
	db := dbtest.New(t)
	require.Equal(t, "autovacuum_vacuum_cost_limit=2000", text(t, db.Pool, strings.Replace(options, "notifyq", db.Schema, 1)))
	pool := atVersion(t, beforeVacuumSettings)
	exec(t, pool, "alter table notifyq.notifications set (autovacuum_vacuum_cost_delay = 7)")
	_, err := migrate.QuickUp(t.Context(), pool, migrate.Options{})
	require.NoError(t, err)
	require.Equal(t, "autovacuum_vacuum_cost_delay=7", text(t, pool, options))

	pool = atVersion(t, beforeVacuumSettings)
	exec(t, pool, "do $$ begin execute format('alter database %%I set vacuum_cost_limit = 5000', current_database()); end $$")
	pool.Reset()
	_, err = migrate.QuickUp(t.Context(), pool, migrate.Options{})
	require.NoError(t, err)
	require.Zero(t, count(t, pool, "select count(*) from pg_class where oid = 'notifyq.notifications'::regclass and reloptions is not null"))
}

// A manual VACUUM holds the same lock and may take hours on a large table.
func TestSystemVacuumSettingsDoNotWaitForAVacuum(t *testing.T) {
	level.Slow(t)
	t.Parallel()
	pool := atVersion(t, beforeVacuumSettings)
	tx, err := pool.Begin(t.Context())
	require.NoError(t, err)
	defer func() { _ = tx.Rollback(context.WithoutCancel(t.Context())) }()
	_, err = tx.Exec(t.Context(), "lock table notifyq.notifications in share update exclusive mode")
	require.NoError(t, err)
	_, err = migrate.QuickUp(t.Context(), pool, migrate.Options{LockTimeout: time.Second})
	require.ErrorIs(t, err, migrate.ErrLocked)
	require.ErrorContains(t, err, "015_contents.sql", "adding a column is the first step that needs the lock")
	const limited = "select count(*) from pg_class where oid = 'notifyq.%s'::regclass and 'autovacuum_vacuum_cost_limit=2000' = any(reloptions)"
	require.Zero(t, count(t, pool, fmt.Sprintf(limited, "notifications")))
	require.Equal(t, 1, count(t, pool, fmt.Sprintf(limited, "notification_outcomes")))
}

func TestSystemErrorNamesViewThatBlocksMigration(t *testing.T) {
	level.Slow(t)
	t.Parallel()
	pool := atVersion(t, lastInOneTransaction)
	exec(t, pool, "create view public.receivers as select name from notifyq.webhook_endpoints")
	require.ErrorContains(t, upError(t, pool, migrate.Options{}), "view public.receivers depends on column")
	exec(t, pool, "drop view public.receivers")
	_, err := migrate.QuickUp(t.Context(), pool, migrate.Options{})
	require.NoError(t, err)
}

func TestSystemUpgradeTruncatesBloatedClaimMarks(t *testing.T) {
	level.Slow(t)
	t.Parallel()
	pool := atVersion(t, lastInOneTransaction)
	exec(t, pool, `
		insert into notifyq.claim_marks (channel, priority, marked_at, next_attempt_at, id)
		select 'EMAIL', 1, now(), now(), gen_random_uuid() from generate_series(1, 200000)`) // above the 10 MB threshold
	_, err := migrate.QuickUp(t.Context(), pool, migrate.Options{})
	require.NoError(t, err)
	require.Zero(t, count(t, pool, "select count(*) from notifyq.claim_marks"))
}

func TestSystemUpgradeLetsOnlyAuditLogWritersErase(t *testing.T) {
	level.Slow(t)
	t.Parallel()
	for privilege, want := range map[string]string{"insert": "true", "select": "false"} {
		admin, role, _ := withRole(t)
		_, err := admin.Exec(t.Context(), upTo(t, 11)+"; grant "+privilege+" on notifyq.operations to "+role)
		require.NoError(t, err)
		_, err = migrate.QuickUp(t.Context(), admin, migrate.Options{})
		require.NoError(t, err)
		require.Equal(t, want, text(t, admin, "select has_function_privilege('"+role+"', 'notifyq.record_erasure'::regproc, 'execute')::text"))
	}
}

// lastWithDown is the last migration that has a down section. Only tests run those.
const lastWithDown = 87

// migrateDown runs the down sections of a schema at lastWithDown.
func migrateDown(t *testing.T, pool *pgxpool.Pool, version int32) {
	t.Helper()
	m, err := tern.NewMigrator(t.Context(), session(t, pool), "notifyq.schema_version")
	require.NoError(t, err)

	m.Data["Schema"] = "notifyq"
	require.NoError(t, m.LoadMigrations(os.DirFS("sql")))
	require.NoError(t, m.MigrateTo(t.Context(), version))
}

func TestSystemDownRemovesEverythingAndUpRecreatesIt(t *testing.T) {
	level.Slow(t)
	t.Parallel()
	pool := atVersion(t, lastWithDown)
	migrateDown(t, pool, 0)

	const left = `
		select (select count(*) from pg_class c where c.relnamespace = n.oid and c.relname !~ '^schema_version')
		     + (select count(*) from pg_proc p where p.pronamespace = n.oid)
		     + (select count(*) from pg_type y where y.typnamespace = n.oid and y.typname !~ '^_?schema_version')
		  from pg_namespace n where n.nspname = 'notifyq'`
	require.Zero(t, count(t, pool, left))

	result, err := migrate.QuickUp(t.Context(), pool, migrate.Options{})
	require.NoError(t, err)
	require.Equal(t, migrate.Result{From: 0, To: schema.Version}, result)
	require.NoError(t, migrate.Validate(t.Context(), pool, migrate.Options{}))
}

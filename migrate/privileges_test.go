package migrate_test

import (
	"log/slog"
	"regexp"
	"strings"
	"testing"

	"github.com/stretchr/testify/require"

	"github.com/notifyq/notifyq/internal/test/level"
	"github.com/notifyq/notifyq/migrate"
)

const userTablesSQL = `select count(*) from pg_class c where c.relnamespace = 'notifyq'::regnamespace and c.relkind = 'r'
	and c.relname like 'user%' and has_table_privilege($1, c.oid, 'select, insert, update, delete')`

func TestSystemUpgradeGivesUsersOnlyToRolesThatNeedThem(t *testing.T) {
	level.Slow(t)
	t.Parallel()
	admin, role, _ := withRole(t)
	exec(t, admin, "%s", upTo(t, 44))
	for grants, tables := range map[string]int{
		"grant select on notifyq.suppressions to %[1]s":                                                           0,
		"grant all on notifyq.suppressions to %[1]s; grant select on notifyq.notifications to %[1]s":              0,
		"grant select on all tables in schema notifyq to %[1]s":                                                   6,
		"grant insert, update, delete on all tables in schema notifyq to %[1]s":                                   6,
		"grant select on notifyq.suppressions to %[1]s; alter default privileges grant select on tables to %[1]s": 6,
	} {
		tx, err := admin.Begin(t.Context())
		require.NoError(t, err)
		_, err = tx.Exec(t.Context(), strings.ReplaceAll(grants, "%[1]s", role)+";"+upgradeSQL(t, 44, false))
		var got int
		if err == nil {
			err = tx.QueryRow(t.Context(), userTablesSQL, role).Scan(&got)
		}
		require.NoError(t, tx.Rollback(t.Context()))
		require.NoError(t, err)
		require.Equal(t, tables, got, grants)
	}

	var log strings.Builder
	up := func() {
		log.Reset()
		_, err := migrate.QuickUp(t.Context(), admin, migrate.Options{Logger: slog.New(slog.NewTextHandler(&log, &slog.HandlerOptions{Level: slog.LevelWarn}))})
		require.NoError(t, err)
	}
	exec(t, admin, "grant select on notifyq.suppressions to %s", role)
	up()
	require.Zero(t, count(t, admin, userTablesSQL, role))
	require.Empty(t, log.String())

	exec(t, admin, "grant select on notifyq.users, notifyq.user_contacts to %s", role) // by 0.4.0, or on purpose
	up()
	require.Equal(t, 2, count(t, admin, userTablesSQL, role))
	require.Contains(t, log.String(), "role="+role)
	exec(t, admin, "%s", regexp.MustCompile(`revoke [^"]+`).FindString(log.String()))
	require.Zero(t, count(t, admin, userTablesSQL, role))
}

func TestPublicLosesPrivilegedFunctionsAfterARestoreWithoutPrivileges(t *testing.T) {
	level.Slow(t)
	t.Parallel()
	admin, role, pool := withRole(t)
	exec(t, admin, "%s", mustSQL(t))
	const restore = "grant execute on all functions in schema notifyq to public"
	privileged := func(role string) string {
		return text(t, admin, `select coalesce(string_agg(p.proname, ' ' order by p.proname), '') from pg_proc p
			where p.pronamespace = 'notifyq'::regnamespace and p.prosecdef and has_function_privilege('`+role+`', p.oid, 'execute')`)
	}

	exec(t, admin, restore+"; grant insert on notifyq.operations to %s", role)
	for _, wait := range []func() error{background(t, admin, migrate.Options{}), background(t, admin, migrate.Options{})} {
		require.NoError(t, wait())
	}
	require.Empty(t, privileged("public"))
	require.Equal(t, "record_erasure", privileged(role), "a role with handwritten grants can still erase")

	grants, err := migrate.Grants("", role)
	require.NoError(t, err)
	exec(t, admin, restore+"; %s", grants)
	require.Empty(t, privileged("public"))

	exec(t, admin, restore)
	var log logged
	_, err = migrate.QuickUp(t.Context(), pool, migrate.Options{Logger: log.logger()})
	require.NoError(t, err, "the service still starts")
	require.Equal(t, 1, log.count("every role may execute privileged functions"))
	_, err = migrate.QuickUp(t.Context(), admin, migrate.Options{GrantTo: role})
	require.NoError(t, err)
	require.Empty(t, privileged("public"))
}

func TestUpgradeGivesMeasureJSONOnlyToItsCallers(t *testing.T) {
	level.Slow(t)
	t.Parallel()
	admin, role, pool := withRole(t)
	exec(t, admin, "%s", upTo(t, 71))
	exec(t, admin, `revoke execute on all functions in schema notifyq from public;
		grant usage on schema notifyq to %[1]s;
		grant execute on all functions in schema notifyq to %[1]s;
		grant select, insert on all tables in schema notifyq to %[1]s;
		insert into notifyq.user_categories values ('c', '{}')`, role)

	exec(t, admin, "%s", upgradeSQL(t, 71, false))

	require.Equal(t, 1, count(t, pool, `select count(*)
		  from notifyq.schedule_json('{"idempotencyKey":"k","recipient":"ann@example.com","channel":"EMAIL","payload":{}}') j,
		       notifyq.notify_json('{"idempotencyKey":"k","category":"c","to":null}') n
		 where j.error is null and n.error is null`))
	require.Zero(t, count(t, admin, "select has_function_privilege('public', 'notifyq.measure_json'::regproc, 'execute')::integer"))
}

func TestUpgradeLetsASenderOfWebhooksPassJSON(t *testing.T) {
	level.Slow(t)
	t.Parallel()
	admin, role, pool := withRole(t)
	exec(t, admin, "%s", upTo(t, 71))
	exec(t, admin, `revoke execute on all functions in schema notifyq from public;
		grant usage on schema notifyq to %[1]s;
		grant execute on function notifyq.send_webhook, notifyq.try_send_webhook to %[1]s;
		grant select on notifyq.tenant_endpoints, notifyq.tenant_limits, notifyq.tenant_purges to %[1]s`, role)

	exec(t, admin, "%s", upgradeSQL(t, 71, false))

	require.Zero(t, count(t, pool, `select notifyq.send_webhook('acme', 'a', '{}'::json) + notifyq.send_webhook('acme', 'a', '{}'::jsonb)`))
	require.Zero(t, count(t, pool, `select notifyq.send_webhook('acme', 'a', '{}'::jsonb, null, '{crm}')`))
	require.Zero(t, count(t, admin, `select has_function_privilege('public', 'notifyq.send_webhook(text, text, text, uuid, text[])', 'execute')::integer`))
}

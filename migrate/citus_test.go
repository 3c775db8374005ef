package migrate_test

import (
	"regexp"
	"testing"

	"github.com/stretchr/testify/require"

	"github.com/notifyq/notifyq/internal/store/schema"
	"github.com/notifyq/notifyq/internal/test/dbtest"
	"github.com/notifyq/notifyq/internal/test/level"
	"github.com/notifyq/notifyq/migrate"
)

func TestSystemSchemaIsTheSameOnCitus(t *testing.T) {
	level.Slow(t)
	t.Parallel()
	checkCitusUpgrades(t, 0)
}

// checkPattern matches the check constraints that differ on Citus, as lines of definitions.
var checkPattern = regexp.MustCompile(`(?m)^notifyq\.(notifications|notification_queue|outbox_events) \w+ CHECK .*(\n(CASE|END| ).*)*\n`)

func checkCitusUpgrades(t *testing.T, versions ...int) {
	want := checkPattern.ReplaceAllString(newDefinitions(t), "")
	wantChecks := checkPattern.FindAllString(text(t, atVersion(t, lastWithPlainChecks), definitions), -1)
	require.Len(t, wantChecks, 18)

	for _, version := range versions {
		pool := atVersion(t, version)
		exec(t, pool, `do $$ begin if current_setting('citus.version', true) is null then
			execute format('alter database %%I set citus.version = ''none, but a test''''s''', current_database()); end if; end $$`)
		result, err := migrate.QuickUp(t.Context(), pool, migrate.Options{})
		require.NoError(t, err)
		require.Equal(t, migrate.Result{From: version, To: schema.Version}, result)
		got := text(t, pool, definitions)
		require.Equal(t, want, checkPattern.ReplaceAllString(got, ""), "from version %d", version)
		require.Equal(t, wantChecks, checkPattern.FindAllString(got, -1), "from version %d", version)
		require.Zero(t, count(t, pool, "select count(*) from notifyq.check_invariants()"))
		exec(t, pool, "insert into notifyq.notification_attempts values (gen_random_uuid(), 0, 1, now(), now(), 'timeout', null, 'w')")
		require.Equal(t, 1, count(t, pool, "select count(*) from notifyq.check_invariants()"))
	}
}

// Citus rejects combined statements. Prepare checks for them, since it accepts only a single statement.
func TestCitusGetsEachStatementAlone(t *testing.T) {
	level.Slow(t)
	t.Parallel()
	conn, err := open(t, dbtest.NewDatabase(t)).Acquire(t.Context())
	require.NoError(t, err)
	defer conn.Release()
	statements, err := migrate.CitusStatements(t.Context())
	require.NoError(t, err)
	require.Greater(t, len(statements), 50)
	for _, sql := range statements {
		_, err := conn.Conn().Prepare(t.Context(), "", sql)
		require.NoError(t, err, sql)
		require.NotRegexp(t, `(?s)^alter table .*(,\s+add constraint|add constraint .*,\s+(add|alter|drop) )`, sql)
		require.NotRegexp(t, `drop index [^;]+,`, sql)
	}
}

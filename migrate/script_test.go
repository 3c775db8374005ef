package migrate_test

import (
	"strings"
	"testing"

	"github.com/stretchr/testify/require"

	"github.com/notifyq/notifyq/internal/store/schema"
	"github.com/notifyq/notifyq/internal/test/level"
	"github.com/notifyq/notifyq/migrate"
)

func upgradeSQL(t *testing.T, from int, online bool) string {
	t.Helper()
	script, err := migrate.UpgradeSQL(migrate.UpgradeOptions{From: from, Online: online})
	require.NoError(t, err)
	return script
}

func TestSystemUpgradeScriptMatchesANewInstallation(t *testing.T) {
	level.Slow(t)
	t.Parallel()
	checkUpgradeScript(t, 1, true)
	for _, opts := range []migrate.UpgradeOptions{{From: -1}, {From: schema.Version + 1}, {Online: true}, {From: 1, Schema: "a'"}} {
		_, err := migrate.UpgradeSQL(opts)
		require.Error(t, err)
	}
}

func checkUpgradeScript(t *testing.T, from int, online bool) {
	pool := atVersion(t, from)
	_, err := pool.Exec(t.Context(), upgradeSQL(t, from+1, false))
	require.ErrorContains(t, err, "use migrate sql -from")
	exec(t, pool, "delete from notifyq.schema_version")
	_, err = pool.Exec(t.Context(), upgradeSQL(t, from+1, false))
	require.ErrorContains(t, err, "schema-only dump")

	steps := strings.Split(upgradeSQL(t, from, online), "-- +goose StatementEnd")
	for _, run := range [][]string{steps[:max(len(steps)-3, 0)], steps} { // the first is interrupted near its end
		for _, step := range run {
			exec(t, pool, "%s", step)
		}
	}
	require.Equal(t, newDefinitions(t), text(t, pool, definitions))
	require.NoError(t, migrate.Validate(t.Context(), pool, migrate.Options{}))
}

func TestUpRestoresALostVersion(t *testing.T) {
	level.Slow(t)
	t.Parallel()
	checkLostVersion(t, schema.Version, "delete from notifyq.schema_version")
	checkLostVersion(t, migrate.LastInferred, "delete from notifyq.schema_version")
	checkLostVersion(t, 78, "delete from notifyq.schema_version") // the next migration only drops constraints
	checkLostVersion(t, 61, "delete from notifyq.schema_version") // the next migration only replaces a function
}

func checkLostVersion(t *testing.T, version int, lose string) {
	pool := atVersion(t, version)
	exec(t, pool, "%s", lose)
	require.ErrorContains(t, migrate.Validate(t.Context(), pool, migrate.Options{}), "schema-only dump")
	result, err := migrate.QuickUp(t.Context(), pool, migrate.Options{})
	require.NoError(t, err)
	require.Equal(t, migrate.Result{From: version, To: schema.Version}, result)
	require.NoError(t, migrate.Validate(t.Context(), pool, migrate.Options{}))

	exec(t, pool, "%s; drop function notifyq.check_invariants", lose)
	require.ErrorContains(t, upError(t, pool, migrate.Options{}), "schema.rb")
}

func TestScriptInstallsInASchemaMadeForTheRole(t *testing.T) {
	level.Slow(t)
	t.Parallel()
	admin, role, pool := withRole(t)
	exec(t, admin, "create schema notifyq; grant usage, create on schema notifyq to %s", role)

	exec(t, pool, "%s", mustSQL(t))
	require.NoError(t, migrate.Validate(t.Context(), pool, migrate.Options{}))

	_, err := pool.Exec(t.Context(), mustSQL(t))
	require.ErrorContains(t, err, "already installed")
}

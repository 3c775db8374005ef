package migrate_test

import (
	"context"
	"crypto/rand"
	"fmt"
	"os"
	"strings"
	"testing"

	"github.com/jackc/pgx/v5/pgxpool"
	"github.com/stretchr/testify/require"

	"github.com/notifyq/notifyq/internal/store/schema"
	"github.com/notifyq/notifyq/internal/test/dbtest"
	"github.com/notifyq/notifyq/internal/test/level"
	"github.com/notifyq/notifyq/migrate"
)

// clusterSchema returns a pool on the coordinator, and a name that is both an unused schema name and a new role.
func clusterSchema(t *testing.T) (pool *pgxpool.Pool, name string) {
	t.Helper()
	dbtest.NeedCitus(t)
	pool, name = open(t, os.Getenv("NOTIFYQ_TEST_DATABASE_URL")), "t_"+strings.ToLower(rand.Text())
	exec(t, pool, "create role %s login", name)
	t.Cleanup(func() {
		for _, sql := range []string{"drop schema if exists %s cascade", "drop role %s"} {
			_, err := pool.Exec(context.WithoutCancel(t.Context()), fmt.Sprintf(sql, name))
			require.NoError(t, err)
		}
	})
	return pool, name
}

func withSetting(t *testing.T, pool *pgxpool.Pool, name, value string) *pgxpool.Pool {
	t.Helper()
	cfg := pool.Config()
	cfg.ConnConfig.RuntimeParams[name] = value
	pool, err := pgxpool.NewWithConfig(t.Context(), cfg)
	require.NoError(t, err)
	t.Cleanup(pool.Close)
	return pool
}

// requireDistributed checks that every table is on a node, and that the schema's role can use it there.
func requireDistributed(t *testing.T, pool *pgxpool.Pool, name string) {
	t.Helper()
	service := withSetting(t, pool, "role", name)
	_, err := schema.Check(t.Context(), service, name)
	require.NoError(t, err)
	for _, table := range schema.Tables() {
		require.Equal(t, 1, count(t, pool, "select count(*) from pg_dist_shard where logicalrelid = '"+name+"."+table+"'::regclass"), table)
		exec(t, service, "select from %s.%s", name, table)
	}
	require.Equal(t, 1, count(t, service, "select count(id) from "+name+".schedule('new', 'ann@example.com', 'EMAIL', '{}')"))
	require.Zero(t, count(t, pool, "select count(*) from "+name+".check_invariants()"))
}

func TestCitusClusterCreatesADistributedSchema(t *testing.T) {
	level.Slow(t)
	t.Parallel()
	pool, name := clusterSchema(t)
	_, err := migrate.QuickUp(t.Context(), withSetting(t, pool, "citus.enable_schema_based_sharding", "on"), migrate.Options{Schema: name, GrantTo: name})
	require.NoError(t, err)
	requireDistributed(t, pool, name)
}

func TestCitusClusterDistributesAMigratedSchema(t *testing.T) {
	level.Slow(t)
	t.Parallel()
	pool, name := clusterSchema(t)
	_, err := migrate.QuickUp(t.Context(), pool, migrate.Options{Schema: name, GrantTo: name})
	require.NoError(t, err)
	exec(t, pool, "select citus_schema_distribute('%s')", name)
	requireDistributed(t, pool, name)
}

func TestCitusClusterUpgradesADistributedSchema(t *testing.T) {
	level.Slow(t)
	t.Parallel()
	const released = 11
	pool, name := clusterSchema(t)
	require.NoError(t, migrate.UpToOnCitus(t.Context(), withSetting(t, pool, "citus.enable_schema_based_sharding", "on"), name, released))
	exec(t, pool, "grant usage on schema %[1]s to %[1]s", name)
	exec(t, pool, "grant select, insert, update, delete on all tables in schema %[1]s to %[1]s", name)
	exec(t, pool, "select %s.schedule('old', 'ann@example.com', 'EMAIL', '{}')", name)
	for range 2 { // an interrupted migration repeats its steps
		exec(t, pool, "update %s.schema_version set version = %d", name, released)
		result, err := migrate.QuickUp(t.Context(), pool, migrate.Options{Schema: name})
		require.NoError(t, err)
		require.Equal(t, migrate.Result{From: released, To: schema.Version}, result)
	}
	requireDistributed(t, pool, name)
	require.Equal(t, 2, count(t, pool, "select count(*) from "+name+".notification_jobs"))
}

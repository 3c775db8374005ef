package dbtest

import (
	"cmp"
	"context"
	"fmt"
	"net/url"
	"regexp"
	"slices"
	"strings"
	"testing"

	"github.com/jackc/pgx/v5/pgconn"
	"github.com/jackc/pgx/v5/pgxpool"

	"github.com/notifyq/notifyq/internal/store/schema"
	"github.com/notifyq/notifyq/migrate"
)

// OnCitus reports whether the shared server is a Citus coordinator, in which case New returns distributed schemas.
func OnCitus(t testing.TB) bool {
	t.Helper()
	return shared.start(t).root.citus
}

// NeedCitus skips the test unless the shared server is a Citus coordinator.
func NeedCitus(t testing.TB) {
	t.Helper()
	if !OnCitus(t) {
		t.Skip("NOTIFYQ_TEST_DATABASE_URL is not a Citus coordinator")
	}
}

// ExcludeOnCitus makes New skip the named tests on Citus. They are listed by reason. Call it before Main.
func ExcludeOnCitus(tests map[string][]string) { shared.excluded = tests }

func skipIfExcluded(t testing.TB) {
	t.Helper()
	name, _, _ := strings.Cut(t.Name(), "/")
	for reason, names := range shared.excluded {
		if slices.Contains(names, name) && OnCitus(t) {
			t.Skip("on Citus, " + reason)
		}
	}
}

// node is a direct connection to the Citus node that stores a schema.
type node struct {
	pool   *pgxpool.Pool
	shards map[string]string // by qualified table name
}

func (db *DB) connectToNode(t testing.TB) *node {
	t.Helper()
	const sql = `
		select json_object_agg(logicalrelid, shard_name(logicalrelid, shardid)) from pg_dist_shard where starts_with(logicalrelid::text, $1)`
	n := &node{}
	if err := db.admin.QueryRow(t.Context(), sql, db.Schema+".").Scan(&n.shards); err != nil {
		t.Fatalf("dbtest: list the shards: %v", err)
	}

	u, err := url.Parse(db.URL)
	if err != nil {
		t.Fatal("dbtest: the server's URL must be in the form postgres://…")
	}

	u.Host = db.Node(t)
	n.pool, err = connect(t.Context(), u.String(), func(cfg *pgxpool.Config) {
		cfg.ConnConfig.RuntimeParams["citus.enable_manual_changes_to_shards"] = "on"
	})
	if err != nil {
		t.Fatalf("dbtest: %v", err)
	}

	t.Cleanup(func() { (&DB{Pool: n.pool}).closePool(t, cleanupTimeout) })
	return n
}

// Storage returns a pool on the server that stores the tables, where triggers run and statements wait for row locks. It
// differs from Pool only on Citus.
func (db *DB) Storage() *pgxpool.Pool {
	if db.node == nil {
		return db.Pool
	}
	return db.node.pool
}

var (
	modification  = regexp.MustCompile(`^\s*(with|insert|update|delete)\s`)
	qualifiedName = regexp.MustCompile(`\w+\.\w+`)
)

// Fixture runs a statement that sets up a test. On Citus it writes to the shards directly, so that fixtures are not
// limited to the SQL that Citus supports.
func (db *DB) Fixture(ctx context.Context, sql string, args ...any) (pgconn.CommandTag, error) {
	if db.node == nil || !modification.MatchString(sql) {
		return db.Pool.Exec(ctx, sql, args...)
	}
	sql = qualifiedName.ReplaceAllStringFunc(sql, func(name string) string { return cmp.Or(db.node.shards[name], name) })
	return db.node.pool.Exec(ctx, sql, args...)
}

// Reconnect replaces the sessions on the coordinator, which keep their connections to a node that has restarted.
func (db *DB) Reconnect() {
	db.Pool.Reset()
	db.admin.Reset()
}

// Node returns the host and port of the Citus node that stores the schema.
func (db *DB) Node(t testing.TB) (address string) {
	t.Helper()
	const sql = `
		select p.nodename || ':' || p.nodeport
		  from pg_dist_shard s join pg_dist_shard_placement p using (shardid) where s.logicalrelid = $1::text::regclass`

	if err := db.admin.QueryRow(t.Context(), sql, db.Schema+".notifications").Scan(&address); err != nil {
		t.Fatalf("dbtest: find the schema's node: %v", err)
	}
	return address
}

func hasCitus(admin *pgxpool.Pool) (citus bool, err error) {
	ctx, cancel := context.WithTimeout(context.Background(), startTimeout)
	defer cancel()
	err = admin.QueryRow(ctx, `select exists (select from pg_extension where extname = 'citus')`).Scan(&citus)
	return citus, err
}

// createDistributed is create for Citus, which cannot run the migration script.
func (p *schemaPool) createDistributed(ctx context.Context) (s pooledSchema, err error) {
	s = pooledSchema{name: uniqueName("t"), seeded: []string{schema.VersionTable}}
	if _, err := p.admin.Exec(ctx, "create schema "+s.name); err != nil {
		return s, err
	}

	const distribute = `select oid from pg_namespace, citus_schema_distribute($1::text::regnamespace) where nspname = $1`
	if err := p.admin.QueryRow(ctx, distribute, s.name).Scan(&s.oid); err != nil {
		return s, err
	}

	_, err = migrate.Up(ctx, p.admin, migrate.Options{Schema: s.name, LockTimeout: startTimeout}) // migrations run one at a time
	return s, err
}

// emptySQL is resetSQL for Citus. It keeps the schema's name, because DDL runs on every node and is slow.
func emptySQL(name string) string {
	var sql strings.Builder
	for _, table := range schema.Tables() {
		fmt.Fprintf(&sql, "delete from %s.%s;", name, table)
	}
	return sql.String()
}

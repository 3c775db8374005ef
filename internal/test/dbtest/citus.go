package dbtest

import (
	"context"
	"fmt"
	"strings"
	"testing"

	"github.com/jackc/pgx/v5/pgxpool"

	"github.com/notifyq/notifyq/internal/store/schema"
	"github.com/notifyq/notifyq/migrate"
)

// OnCitus reports whether the shared server is a Citus coordinator, in which case New returns distributed schemas.
func OnCitus(t testing.TB) bool {
	t.Helper()
	shared.start(t)
	return shared.schemas.citus
}

// NeedCitus skips the test unless the shared server is a Citus coordinator.
func NeedCitus(t testing.TB) {
	t.Helper()
	if !OnCitus(t) {
		t.Skip("NOTIFYQ_TEST_DATABASE_URL is not a Citus coordinator")
	}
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
	_, err = migrate.Up(ctx, p.admin, migrate.Options{Schema: s.name})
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

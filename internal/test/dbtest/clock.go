package dbtest

import (
	"fmt"
	"testing"
	"time"

	"github.com/jackc/pgx/v5/pgxpool"
)

// NewAhead is like New, but the database's clock is ahead of this process's, or behind it if ahead is
// negative. For code that uses Pool or a copy of its configuration, this is equivalent to a skewed process
// clock, since the database is its only reference.
func NewAhead(t testing.TB, ahead time.Duration) *DB {
	t.Helper()
	if OnCitus(t) {
		t.Skip("on Citus, the test cannot replace the clock of the nodes")
	}

	db := New(t)

	// These functions shadow PostgreSQL's through search_path.
	var sql string
	for _, name := range []string{"now", "statement_timestamp", "clock_timestamp"} {
		sql += fmt.Sprintf(`create function %s.%s() returns timestamptz language sql stable as
			$$select pg_catalog.%[2]s() + %[3]d * interval '1 microsecond'$$;`, db.Schema, name, ahead.Microseconds())
	}

	// pg_get_expr locks its table. In a condition, it could run on other tests' tables before the schema is compared.
	sql += fmt.Sprintf(`do $$
		declare c record;
		begin
			for c in select d.adrelid::regclass as relation, a.attname, pg_get_expr(d.adbin, d.adrelid) as value
			           from pg_attrdef d join pg_attribute a on a.attrelid = d.adrelid and a.attnum = d.adnum
			           join pg_class r on r.oid = d.adrelid
			          where r.relnamespace = '%[1]s'::regnamespace
			loop
				continue when c.value <> 'statement_timestamp()';
				execute format('alter table %%s alter %%I set default %[1]s.statement_timestamp()', c.relation, c.attname);
			end loop;
		end $$`, db.Schema)

	if _, err := db.admin.Exec(t.Context(), sql); err != nil {
		t.Fatalf("dbtest: set the clock: %v", err)
	}

	cfg := db.Pool.Config()
	cfg.ConnConfig.RuntimeParams["search_path"] = db.Schema + ", pg_catalog"
	db.Pool.Close()
	var err error
	db.Pool, err = pgxpool.NewWithConfig(t.Context(), cfg)
	if err != nil {
		t.Fatalf("dbtest: %v", err)
	}
	return db
}

package dbtest

import (
	"context"
	"errors"
	"fmt"
	"strings"
	"sync"

	"github.com/jackc/pgx/v5"
	"github.com/jackc/pgx/v5/pgxpool"

	"github.com/notifyq/notifyq/migrate"
)

// schemaPool reuses migrated schemas, because creating and dropping one takes 0.2 s of CPU time, as much as most tests.
// A schema that a test altered or analyzed is discarded. Any other is emptied and renamed, so that no late statement,
// advisory lock or notification of one test can reach the next. Everything is read from the catalog: a new migration
// needs no change here.
type schemaPool struct {
	admin      *pgxpool.Pool
	citus      bool
	disposable bool // the database can be dropped

	mu      sync.Mutex
	idle    []pooledSchema
	spoiled bool // the database has a discarded schema, and must be dropped
}

type pooledSchema struct {
	name        string
	oid         uint32
	seeded      []string // tables that the migrations fill; they are compared instead of emptied
	fingerprint string   // taken once, when the schema is new
	nextXID     uint32   // the lowest transaction ID that the current test can have
}

// ownedSQL lists the objects in schema $1. Unlike pg_class, pg_depend has an index for that.
const ownedSQL = `array(select objid from pg_depend where refclassid = 'pg_namespace'::regclass and refobjid = $1)`

// pg_relation_size locks its table, so OFFSET 0 keeps it away from other tests' tables.
const filledSQL = `from (select oid, relname from pg_class where oid = any(` + ownedSQL + `) and relkind = 'r' offset 0) c
	where pg_relation_size(oid) > 0`

// fingerprintSQL counts the schema's catalog rows, and those of them that were written since transaction $2. It adds the
// row estimates, which VACUUM and ANALYZE overwrite in place. A reset changes none of the three.
const fingerprintSQL = `
with o as materialized (select ` + ownedSQL + ` as owned),
     r as materialized (select owned, owned || array(select indexrelid from pg_index where indrelid = any(owned)) as ids from o)
select concat_ws(' ', count(*), count(*) filter (where age(version) <= age($2::xid)), sum(estimate)) from r, lateral (
	          select xmin, 0 from pg_namespace where oid = $1
	union all select xmin, 0 from pg_depend where refclassid = 'pg_namespace'::regclass and refobjid = $1
	union all select xmin, 0 from pg_depend where refclassid = 'pg_class'::regclass and refobjid = any(owned)
	union all select xmin, case relkind when 'r' then reltuples else 0 end from pg_class where oid = any(ids)
	union all select xmin, 0 from pg_attribute where attrelid = any(ids) and attnum > 0
	union all select xmin, 0 from pg_index where indrelid = any(owned)
	union all select xmin, 0 from pg_constraint where conrelid = any(owned)
	union all select xmin, 0 from pg_trigger where tgrelid = any(owned)
	union all select xmin, 0 from pg_sequence where seqrelid = any(owned)
	union all select xmin, 0 from pg_proc where oid = any(owned)
	union all select xmin, 0 from pg_statistic where starelid = any(ids)
	union all select xmin, 0 from pg_description where objoid = any(owned)
) catalog (version, estimate)`

// resetSQL returns the statements that empty schema $1, except for the tables $2, and rename it from $3 to $4.
// Function bodies contain the name as text. Updating the catalog is cheaper than replacing each function.
const resetSQL = `
select concat_ws(';',
	(select 'truncate ' || string_agg(oid::regclass::text, ',') || ' restart identity cascade' ` + filledSQL + ` and relname::text <> all($2)),
	format('alter schema %I rename to %I', $3::text, $4::text),
	format('update pg_proc set prosrc = replace(prosrc, %1$L, %2$L), proconfig = replace(proconfig::text, %1$L, %2$L)::text[]
	         where oid = any(%3$L) and strpos(concat(prosrc, proconfig), %1$L) > 0', $3, $4, ` + ownedSQL + `))`

// startUseSQL resets the statistics counters of schema $1, and returns pooledSchema.nextXID.
const startUseSQL = `
select pg_snapshot_xmax(pg_current_snapshot())::xid
  from (select count(pg_stat_reset_single_table_counters(id))
          from pg_index, unnest(array[indrelid, indexrelid]) id where indrelid = any(` + ownedSQL + `)) reset (counters)
 where counters >= 0`

// acquire returns an empty schema under a name that no test has used.
func (p *schemaPool) acquire(ctx context.Context) (s pooledSchema, err error) {
	s, reused := p.pop()
	if !reused {
		s, err = p.create(ctx)
	}
	if err == nil && !reused && !measuring() {
		err = DisableAutovacuum(ctx, p.admin, s.name)
	}
	if err == nil {
		err = p.admin.QueryRow(ctx, startUseSQL, s.oid).Scan(&s.nextXID)
	}
	if err == nil && !reused {
		s.fingerprint, err = p.fingerprint(ctx, s)
	}

	return s, err
}

func (p *schemaPool) pop() (s pooledSchema, ok bool) {
	p.mu.Lock()
	defer p.mu.Unlock()

	if len(p.idle) == 0 {
		return s, false
	}

	s = p.idle[0]
	p.idle = p.idle[1:]
	return s, true
}

func (p *schemaPool) create(ctx context.Context) (s pooledSchema, err error) {
	if p.citus {
		return p.createDistributed(ctx)
	}

	s.name, err = createSchema(ctx, p.admin)
	if err != nil {
		return s, err
	}

	if err := p.admin.QueryRow(ctx, `select oid from pg_namespace where nspname = $1`, s.name).Scan(&s.oid); err != nil {
		return s, err
	}

	err = p.admin.QueryRow(ctx, `select array_agg(relname::text) `+filledSQL, s.oid).Scan(&s.seeded)
	return s, err
}

// fingerprint changes with any DDL on the schema and with any write to its seeded tables.
func (p *schemaPool) fingerprint(ctx context.Context, s pooledSchema) (sum string, err error) {
	if err := p.admin.QueryRow(ctx, fingerprintSQL, s.oid, s.nextXID).Scan(&sum); err != nil {
		return "", err
	}

	for _, table := range s.seeded {
		var versions string
		sql := "select array(select xmin from " + pgx.Identifier{s.name, table}.Sanitize() + ")::text"
		if err := p.admin.QueryRow(ctx, sql, pgx.QueryExecModeExec).Scan(&versions); err != nil {
			return "", err
		}
		sum += versions
	}
	return sum, nil
}

// release keeps the schema for another test if it is unaltered, and discards it otherwise.
func (p *schemaPool) release(ctx context.Context, s pooledSchema) error {
	// notifyqtest.Advance creates this table, and alters nothing else.
	if _, err := p.admin.Exec(ctx, "drop table if exists "+s.name+".notifyqtest_advances"); err != nil {
		return p.discard(ctx, s)
	}

	if sum, err := p.fingerprint(ctx, s); err != nil || sum != s.fingerprint {
		return p.discard(ctx, s) // the fingerprint fails if the test dropped a seeded table
	}

	return p.reset(ctx, s)
}

// reset empties and renames the schema, and adds it to the idle ones.
func (p *schemaPool) reset(ctx context.Context, s pooledSchema) error {
	name := uniqueName("t")
	var reset string
	if p.citus {
		name, reset = s.name, emptySQL(s.name)
	} else if err := p.admin.QueryRow(ctx, resetSQL, s.oid, s.seeded, s.name, name).Scan(&reset); err != nil {
		return err
	}

	if _, err := p.admin.Exec(ctx, reset); err != nil {
		return p.discard(ctx, s) // TRUNCATE can deadlock with a statement that the test abandoned
	}

	s.name = name
	p.mu.Lock()
	defer p.mu.Unlock()

	p.idle = append(p.idle, s)
	return nil
}

// discard leaves the schema to DROP DATABASE if it can, because DROP SCHEMA takes 40 ms of CPU time.
func (p *schemaPool) discard(ctx context.Context, s pooledSchema) error {
	if !p.disposable {
		return p.drop(ctx, s)
	}

	p.mu.Lock()
	defer p.mu.Unlock()

	p.spoiled = true
	return nil
}

func (p *schemaPool) drop(ctx context.Context, s pooledSchema) error {
	_, err := p.admin.Exec(ctx, "drop schema "+s.name+" cascade")
	return err
}

// close drops the idle schemas, since the server may outlive the tests.
func (p *schemaPool) close(ctx context.Context) (err error) {
	for s, ok := p.pop(); ok; s, ok = p.pop() {
		err = errors.Join(err, p.drop(ctx, s))
	}
	return err
}

// placeholder is the schema name in migrationSQL.
const placeholder = "dbtest_schema"

// migrationSQL renders the migrations once, which takes 14 ms.
var migrationSQL = sync.OnceValues(func() (string, error) { return migrate.SQL(placeholder) })

// createSchema runs the same statements as migrate.Up, without the locks that would serialize parallel tests.
func createSchema(ctx context.Context, admin *pgxpool.Pool) (name string, err error) {
	name = uniqueName("t")
	sql, err := migrationSQL()
	if err != nil {
		return "", err
	}

	if _, err := admin.Exec(ctx, strings.ReplaceAll(sql, placeholder, name)); err != nil {
		return "", fmt.Errorf("create schema %s: %w", name, err)
	}
	return name, nil
}

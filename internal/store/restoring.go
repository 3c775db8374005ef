package store

// This file finds out whether a dump is being restored. A restore creates a table's keys after it has loaded the table.

import (
	"context"
	"slices"

	"github.com/jackc/pgx/v5"
	"github.com/jackc/pgx/v5/pgxpool"

	"github.com/notifyq/notifyq/internal/store/schema"
)

// RestoreError means that a dump is being restored, or that its restore has failed.
type RestoreError struct {
	Table string
}

func (e *RestoreError) Error() string {
	return "a restore of the database is incomplete: the table " + e.Table + " has no key yet"
}

var tablesWithoutKeySQL = register(`
select coalesce(pg_catalog.to_regclass('@notifications')::oid::bigint, 0),
       array(select c.relname::text from pg_catalog.pg_class c
              where c.relname = any($2::text[]::name[]) and c.relnamespace = pg_catalog.to_regnamespace($1::text)::oid
                and not exists (select from pg_catalog.pg_index i where i.indrelid = c.oid and i.indisunique and i.indisvalid))`)

// checkRestored returns the OID of notifications, or a *RestoreError. The keys of a database that workers have used are its owner's
// concern.
func (s *Store) checkRestored(ctx context.Context, q Querier) (tableOID int64, err error) {
	var withoutKey []string
	err = q.QueryRow(ctx, s.sql(tablesWithoutKeySQL), schema.Quote(s.schema), schema.Tables()).Scan(&tableOID, &withoutKey)
	if err != nil {
		return 0, err
	}
	if len(withoutKey) == 0 {
		return tableOID, nil
	}

	// Until its marks are loaded, a dump with the same OIDs looks like the original.
	if !slices.Contains(withoutKey, schema.MarksTable) {
		origin, err := s.readLiveOrigin(ctx, q)
		if err != nil {
			return 0, err
		}
		if origin.Recorded {
			return tableOID, nil
		}
	}
	return 0, &RestoreError{Table: slices.Min(withoutKey)}
}

// CheckRestored returns a *RestoreError while a restore is incomplete.
func (s *Store) CheckRestored(ctx context.Context, pool *pgxpool.Pool) error {
	return onConn(ctx, pool, func(conn *pgx.Conn) error {
		_, err := s.checkRestored(ctx, conn)
		return err
	})
}

// Only a COPY's own role sees its table, but every role sees its locks.
var isLoadingSQL = register(`
select exists (
    select from pg_catalog.pg_stat_progress_copy p
      join pg_catalog.pg_locks l on l.pid = p.pid and l.mode = 'RowExclusiveLock'
     where p.datname = pg_catalog.current_database()
       and (select c.relnamespace from pg_catalog.pg_class c where c.oid = l.relation) = pg_catalog.to_regnamespace($1::text)::oid)`)

// originWhileLoading also reports whether a COPY is loading one of the tables. A parallel restore of only the data has all keys
// from the start, and loads the origin last.
func (s *Store) originWhileLoading(ctx context.Context, pool *pgxpool.Pool) (origin Origin, isLoading bool, err error) {
	err = workerRead(ctx, pool, func(b *pgx.Batch) {
		b.Queue(s.sql(isLoadingSQL), schema.Quote(s.schema)).QueryRow(scanInto(&isLoading))
		s.queueOrigin(b, &origin)
	})
	return origin, isLoading, err
}

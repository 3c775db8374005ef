package store

// This file keeps workers and relays from writing while a dump is being restored. Half of the rows would look like damage, and
// a new row could keep the restore from creating a key.
//
// A restore creates a table's keys after it has loaded the table. Each connection checks the keys once, and remembers the OID of
// notifications. If that table is replaced, its transactions become read-only, and it checks again.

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

// restoreWatch is the state of a connection from a pool with WatchRestores. Its methods accept nil.
type restoreWatch struct {
	store     *Store
	isChecked bool
	tableOID  int64
}

const restoreWatchKey = "notifyq: restore"

// WatchRestores makes this package's calls on a pool fail while a restore is incomplete.
func (s *Store) WatchRestores(cfg *pgxpool.Config) {
	afterConnect := cfg.AfterConnect
	cfg.AfterConnect = func(ctx context.Context, conn *pgx.Conn) error {
		conn.PgConn().CustomData()[restoreWatchKey] = &restoreWatch{store: s}
		if afterConnect == nil {
			return nil
		}
		return afterConnect(ctx, conn)
	}
}

func restoreWatchOf(conn *pgx.Conn) *restoreWatch {
	watch, _ := conn.PgConn().CustomData()[restoreWatchKey].(*restoreWatch)
	return watch
}

// run calls do unless a restore is incomplete.
func (w *restoreWatch) run(ctx context.Context, conn *pgx.Conn, do func(conn *pgx.Conn) error) error {
	if w == nil {
		return do(conn)
	}

	if !w.isChecked {
		oid, err := w.store.checkRestored(ctx, conn)
		if err != nil {
			return &unsentError{err}
		}

		w.tableOID = oid
	}

	err := do(conn)
	w.isChecked = !IsReadOnly(err)
	return err
}

var guardTableSQL = register(`
select set_config('transaction_read_only', 'on', true) where pg_catalog.to_regclass('@notifications')::oid::bigint is distinct from $1::bigint`)

// queueGuard must precede a transaction's first write.
func (w *restoreWatch) queueGuard(b *pgx.Batch) {
	if w != nil {
		b.Queue(w.store.sql(guardTableSQL), w.tableOID)
	}
}

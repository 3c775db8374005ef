package store

// This file keeps workers and relays from writing while a dump is being restored. Half of the rows would look like damage, and
// a new row could keep the restore from creating a key.
//
// Each connection checks for a restore once, and remembers the OID of notifications. If that table is replaced, its transactions
// become read-only, and it checks again.

import (
	"context"

	"github.com/jackc/pgx/v5"
	"github.com/jackc/pgx/v5/pgxpool"
)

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

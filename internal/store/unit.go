package store

import (
	"context"
	"time"

	"github.com/jackc/pgx/v5"
	"github.com/jackc/pgx/v5/pgconn"
	"github.com/jackc/pgx/v5/pgxpool"
)

// A Unit is a unit of work: a transaction of our own, or a savepoint in a caller's. Its plans and formats are pinned once for
// all of its statements. The statements that begin it, and those given to Defer, share the round trip of the next query.
type Unit struct {
	pgx.Tx // nil; lets a Unit be passed to the client's Tx methods, which use only Querier and Conn

	// OldSnapshot means that the isolation level is above READ COMMITTED. It is set by the first query.
	OldSnapshot bool

	q       Querier
	send    func(context.Context, *pgx.Batch) pgx.BatchResults // nil if q cannot pipeline
	pending []deferred
	open    bool // the transaction or savepoint exists
	// prepared has the statements that may share a batch with the savepoint. It is nil if there is no such restriction.
	prepared map[string]bool
}

type deferred struct {
	sql     string
	args    []any
	collect func(rows pgx.Rows) error
}

const (
	savepointSQL   = `savepoint notifyq_unit`
	undoUnitSQL    = `rollback to savepoint notifyq_unit`
	releaseUnitSQL = `release savepoint notifyq_unit`

	// One statement does all of this, because database/sql needs a round trip for each.
	beginUnitSQL = `
select current_setting('server_encoding'), current_setting('client_encoding'),
       current_setting('transaction_isolation') in ('repeatable read', 'serializable'),
       (select count(pg_advisory_xact_lock_shared(hashtextextended(name, 0))) from unnest($1::text[]) name), ` + keepAndPinSQL

	noTransactionCode = "25P01"
	endUnitTimeout    = 10 * time.Second
)

// Atomically runs do as a Unit. q is a caller's transaction, which stays usable after an error, or a pool, for a transaction
// like that of InTx. The named advisory locks are taken first, in order and in shared mode.
func Atomically(ctx context.Context, q Querier, sharedLocks []string, do func(u *Unit) error) error {
	u := &Unit{q: q}
	switch q := q.(type) {
	case *pgxpool.Pool:
		return onConn(ctx, q, func(conn *pgx.Conn) error { return u.inOwnTx(ctx, conn, sharedLocks, do) })
	case *sqlQuerier:
		defer func(was bool) { q.begun = was }(q.begun)
		q.begun = true // the savepoint and beginUnitSQL make its checks
	case pgx.Tx:
		if conn := q.Conn(); conn != nil {
			if err := checkEncoding(conn); err != nil {
				return err
			}
			if u.send, u.prepared = q.SendBatch, traitsOf(conn).prepared; traitsOf(conn).uncached {
				clear(u.prepared)
			}
		}
	}
	return u.inSavepoint(ctx, sharedLocks, do)
}

func (u *Unit) inOwnTx(ctx context.Context, conn *pgx.Conn, sharedLocks []string, do func(u *Unit) error) error {
	if err := checkEncoding(conn); err != nil {
		return err
	}
	u.q, u.send = conn, conn.SendBatch
	err := u.run(ctx, beginSQL, sharedLocks, do)
	if err == nil {
		u.Defer(`select `+committingSQL+`, `+durabilityWriteSQL, nil, nil)
		err = u.query(ctx, `commit`, nil, nil)
	}
	if err != nil {
		return rollBack(ctx, conn, err)
	}
	return committed(ctx, conn)
}

func (u *Unit) inSavepoint(ctx context.Context, sharedLocks []string, do func(u *Unit) error) error {
	// The caller may commit after ctx has ended or do has panicked, so the savepoint must be resolved regardless.
	defer u.undo(ctx)
	if err := u.run(ctx, savepointSQL, sharedLocks, do); Code(err) == noTransactionCode {
		return ErrNoTransaction
	} else if err != nil {
		return err
	}
	ctx, cancel := context.WithTimeout(context.WithoutCancel(ctx), endUnitTimeout)
	defer cancel()
	u.Defer(restorePinnedSQL, nil, nil)
	err := u.query(ctx, releaseUnitSQL, nil, nil)
	u.open = err != nil
	return err
}

// undo rolls back to the savepoint if it exists, which also restores the settings.
func (u *Unit) undo(ctx context.Context) {
	if !u.open {
		return
	}
	ctx, cancel := context.WithTimeout(context.WithoutCancel(ctx), endUnitTimeout)
	defer cancel()
	if _, err := u.q.Exec(ctx, undoUnitSQL); err == nil {
		_, _ = u.q.Exec(ctx, releaseUnitSQL)
	}
}

func (u *Unit) run(ctx context.Context, begin string, sharedLocks []string, do func(u *Unit) error) error {
	u.Defer(begin, nil, func(rows pgx.Rows) error {
		err := skipRows(rows)
		u.open = err == nil
		return err
	})
	u.Defer(beginUnitSQL, []any{sharedLocks}, func(rows pgx.Rows) error {
		var server, client string
		_, err := pgx.ForEachRow(rows, []any{&server, &client, &u.OldSnapshot, nil, nil}, func() error { return requireUTF8(server, client) })
		return err
	})
	if err := do(u); err != nil {
		return err
	}
	return u.Flush(ctx)
}

func skipRows(rows pgx.Rows) error {
	rows.Close()
	return rows.Err()
}

// Defer queues a statement. It runs before the next one, which also returns its error. collect may be nil.
func (u *Unit) Defer(sql string, args []any, collect func(rows pgx.Rows) error) {
	if collect == nil {
		collect = skipRows
	}
	u.pending = append(u.pending, deferred{sql, args, collect})
}

// Flush runs the deferred statements.
func (u *Unit) Flush(ctx context.Context) error {
	all := u.pending
	if u.pending = nil; u.open || u.prepared == nil {
		return u.execute(ctx, all)
	}
	// pgx prepares a batch's new statements before it runs the first. That can fail, as on a locked or missing table, so the
	// savepoint must already exist.
	early := 0
	for _, d := range all {
		if !u.prepared[d.sql] {
			early, u.prepared[d.sql] = 1, true
		}
	}
	if err := u.execute(ctx, all[:early]); err != nil {
		return err
	}
	return u.execute(ctx, all[early:])
}

func (u *Unit) execute(ctx context.Context, all []deferred) (err error) {
	if u.send == nil || len(all) == 0 {
		for i := 0; i < len(all) && err == nil; i++ {
			err = queryDirectly(ctx, u.q, all[i].sql, all[i].args, all[i].collect)
		}
		return err
	}
	b := &pgx.Batch{}
	for _, d := range all {
		b.Queue(d.sql, d.args...).Query(d.collect)
	}
	if err = u.send(ctx, b).Close(); err != nil {
		clear(u.prepared) // pgx drops a failed batch's statements from its cache
	}
	return err
}

func (u *Unit) query(ctx context.Context, sql string, args []any, collect func(rows pgx.Rows) error) error {
	u.Defer(sql, args, collect)
	return u.Flush(ctx)
}

// Conn returns nil, so that no statement overtakes the deferred ones.
func (*Unit) Conn() *pgx.Conn { return nil }

// Exec implements Querier.
func (u *Unit) Exec(ctx context.Context, sql string, args ...any) (tag pgconn.CommandTag, err error) {
	err = u.query(ctx, sql, args, func(rows pgx.Rows) error {
		rows.Close()
		tag = rows.CommandTag()
		return rows.Err()
	})
	return tag, err
}

// Query implements Querier.
func (u *Unit) Query(ctx context.Context, sql string, args ...any) (pgx.Rows, error) {
	if err := u.Flush(ctx); err != nil {
		return nil, err
	}
	return u.q.Query(ctx, sql, args...)
}

// QueryRow implements Querier.
func (u *Unit) QueryRow(ctx context.Context, sql string, args ...any) pgx.Row {
	if err := u.Flush(ctx); err != nil {
		return firstRow{err: err}
	}
	return u.q.QueryRow(ctx, sql, args...)
}

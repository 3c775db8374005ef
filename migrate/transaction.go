package migrate

import (
	"context"
	"fmt"
	"time"

	"github.com/jackc/pgx/v5"
)

// This file keeps a migration's settings and locks away from the other clients of a pooler.
//
// A transaction pooler passes a backend on when the server responds that it is outside a transaction. No probe can rule such a
// pooler out, because an address may lead to several. So the server never gives that response until Up has finished:
//
//	request 1   begin; override the settings
//	request 2   take the locks
//	request 3   run a step
//	request 4   hold the locks in the session; commit and chain; return the locks to the transaction; override the settings
//
// Between two requests, all settings and locks belong to the open transaction. If the process dies, a rollback removes them.
//
// CREATE INDEX CONCURRENTLY cannot run in a transaction, so it needs the settings and locks in the session. One request sets them,
// commits, builds the index, begins again and restores them. An error would skip the rest of that request. exit_on_error
// therefore makes the backend end itself, while it still serves only Up.

// backendWait limits the wait for a backend, which a pooler with an exhausted pool could withhold forever.
const backendWait = 15 * time.Second

const (
	beginSQL       = "begin isolation level read committed"
	backendSQL     = "select pg_catalog.pg_backend_pid()"
	exitOnErrorSQL = "select pg_catalog.set_config('exit_on_error', 'on', true)"

	// savepointSQL lets a step fail without releasing the locks. It also closes the previous statement's portal, whose snapshot
	// would stall the application's index builds while Up waits.
	savepointSQL = "savepoint step"
	undoStepSQL  = "rollback to savepoint step"
)

// begin opens the first transaction. It sends a batch, because some poolers refuse a query that mixes settings with other statements.
func (s *session) begin(ctx context.Context) error {
	ctx, cancel := context.WithTimeout(ctx, backendWait)
	defer cancel()

	// PgBouncer has one code for an outage and for a transaction in statement mode. The ping rules out the first.
	if err := s.conn.Ping(ctx); err != nil {
		return fmt.Errorf("wait for a backend: %w", err)
	}

	b := &pgx.Batch{}
	b.Queue(beginSQL)
	for _, query := range s.queueOverrides(b) {
		query.Query(s.original.scan)
	}
	b.Queue(backendSQL).QueryRow(func(row pgx.Row) error { return row.Scan(&s.backend) })

	err := s.conn.SendBatch(ctx, b).Close()
	if hasCode(err, codeProtocolViolation) {
		return fmt.Errorf("%w: %w", ErrPooled, err)
	}
	return err
}

// commitAndChain commits, and begins the next transaction. The session must hold the locks, and keeps them.
func (s *session) commitAndChain(ctx context.Context) error {
	b := &pgx.Batch{}
	b.Queue(exitOnErrorSQL)
	b.Queue(locksToSessionSQL, lockKeys(s.opts.Schema))
	return s.chain(ctx, b)
}

// execOutsideTransaction is like commitAndChain, but runs a statement between the two transactions.
func (s *session) execOutsideTransaction(ctx context.Context, sql string) error {
	settings := s.sessionSettings()

	b := &pgx.Batch{}
	b.Queue(exitOnErrorSQL)
	b.Queue(locksToSessionSQL, lockKeys(s.opts.Schema))
	settings.queueSet(b, sessionScope)
	b.Queue("commit")

	b.Queue(sql)

	b.Queue(beginSQL)
	s.original.queueRestore(b)
	return s.chain(ctx, b)
}

// chain completes and sends a request that has moved the locks to the session.
func (s *session) chain(ctx context.Context, b *pgx.Batch) error {
	b.Queue("commit and chain")
	b.Queue(locksToTransactionSQL, lockKeys(s.opts.Schema))
	s.queueOverrides(b)
	b.Queue(savepointSQL)

	if err := ctx.Err(); err != nil { // leaves the connection open for a rollback
		return err
	}

	err := s.conn.SendBatch(ctx, b).Close()
	if err != nil {
		// The session may still hold the locks. After a rollback, a pooler would pass them on.
		_ = s.conn.Close(ctx)
	}
	return err
}

// close ends the session, even if ctx is done. It ignores errors, because the result no longer depends on the connection.
func (s *session) close(ctx context.Context) {
	ctx, cancel := context.WithTimeout(context.WithoutCancel(ctx), 5*time.Second)
	defer cancel()

	// PgBouncer would close a backend that is in a transaction.
	if !s.conn.IsClosed() && s.conn.PgConn().TxStatus() != 'I' {
		_, _ = s.conn.Exec(ctx, "rollback")
	}
	_ = s.conn.Close(ctx)
}

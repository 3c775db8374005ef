package store

import (
	"cmp"
	"context"
	"errors"
	"sync/atomic"
	"time"

	"github.com/jackc/pgx/v5"
	"github.com/jackc/pgx/v5/pgconn"
	"github.com/jackc/pgx/v5/pgxpool"
)

// This file acquires, checks and releases pooled connections.

// A host can fail silently, which only a timeout detects.
const (
	// restedFor is the idle time after which a connection is pinged before use.
	restedFor = time.Second
	// pingTimeout is the ping timeout.
	pingTimeout = 3 * time.Second
)

// tended is the state of a pool configured by Tend.
type tended struct {
	most      int32 // pool size
	forgotten atomic.Int32
	closes    func(*pgx.Conn) // the pool's hook, or nil
}

// life is the per-connection state in a pool configured by Tend.
type life struct {
	of   *tended
	used time.Time
}

const lifeKey = "notifyq: life"

// Tend makes this package check the health of a pool's connections. pgx would hold an unresponsive connection's slot
// for another 15 s, and a worker's pool has only two or three. Tend also captures the server's warnings about commits.
func Tend(cfg *pgxpool.Config) {
	pool := &tended{most: cfg.MaxConns, closes: cfg.BeforeClose}
	connected, noted := cfg.AfterConnect, cfg.ConnConfig.OnNotice
	if cfg.ShouldPing == nil {
		cfg.ShouldPing = func(ctx context.Context, p pgxpool.ShouldPingParams) bool {
			return ctx.Value(checks{}) == nil && p.IdleDuration > restedFor // pgx's default, for direct users of the pool
		}
		cfg.PingTimeout = cmp.Or(cfg.PingTimeout, pingTimeout)
	}
	cfg.AfterConnect = func(ctx context.Context, conn *pgx.Conn) error {
		if connected != nil { // may be this same hook, if the configuration was copied
			if err := connected(ctx, conn); err != nil {
				return err
			}
		}
		conn.PgConn().CustomData()[lifeKey] = &life{of: pool, used: time.Now()}
		return nil
	}
	cfg.ConnConfig.OnNotice = func(conn *pgconn.PgConn, n *pgconn.Notice) {
		if n.Routine == "SyncRepWaitForLSN" {
			conn.CustomData()[unconfirmedKey] = true
		}
		if noted != nil {
			noted(conn, n)
		}
	}
}

// checks is a context key that marks callers that check the connection themselves.
type checks struct{}

func lifeOf(conn *pgx.Conn) *life {
	l, _ := conn.PgConn().CustomData()[lifeKey].(*life)
	return l
}

// onConn runs do on a pooled connection.
func onConn(ctx context.Context, pool *pgxpool.Pool, do func(conn *pgx.Conn) error) error {
	conn, err := acquire(ctx, pool)
	if err != nil {
		return &unsentError{err}
	}
	defer giveBack(ctx, conn)
	began := time.Now()
	delete(conn.Conn().PgConn().CustomData(), unconfirmedKey) // may be left over from another caller's commit
	err = do(conn.Conn())
	switch {
	case NewConnectionMayWrite(err):
		pool.Reset() // the other connections use the same server and would fail too
	case conn.Conn().IsClosed() && time.Since(began) > pingTimeout:
		forgetIdle(ctx, pool, began)
	}
	return err
}

// Ask runs the read-only function do on a pooled connection.
func Ask(ctx context.Context, pool *pgxpool.Pool, do func(conn *pgx.Conn) error) error {
	return onConn(ctx, pool, do)
}

// acquire returns a connection that has responded recently.
func acquire(ctx context.Context, pool *pgxpool.Pool) (*pgxpool.Conn, error) {
	for {
		conn, err := pool.Acquire(context.WithValue(ctx, checks{}, true))
		began := time.Now()
		if err != nil || isThere(ctx, conn.Conn()) {
			return conn, err
		}
		giveBack(ctx, conn)
		if time.Since(began) > restedFor { // a timeout, rather than a reset or a cancellation
			forgetIdle(ctx, pool, began.Add(-restedFor))
		}
	}
}

func isThere(ctx context.Context, conn *pgx.Conn) bool {
	l := lifeOf(conn)
	if l == nil || time.Since(l.used) < restedFor {
		return true
	}
	ctx, cancel := context.WithTimeout(ctx, pingTimeout)
	defer cancel()
	return conn.Ping(ctx) == nil
}

// forgetIdle discards connections that have been idle since the given time. One has timed out, and if the host is down,
// each of the others would cost another timeout.
func forgetIdle(ctx context.Context, pool *pgxpool.Pool, since time.Time) {
	for _, conn := range pool.AcquireAllIdle(ctx) {
		if l := lifeOf(conn.Conn()); l == nil || l.used.After(since) || !forget(ctx, conn) {
			conn.Release()
		}
	}
}

// giveBack releases a connection. A pool configured by Tend drops a broken one immediately.
func giveBack(ctx context.Context, conn *pgxpool.Conn) {
	l := lifeOf(conn.Conn())
	switch {
	case l == nil:
	case !conn.Conn().IsClosed():
		l.used = time.Now()
	case forget(ctx, conn):
		return
	}
	conn.Release()
}

// forget removes a connection from its pool, unless too many removed connections may still be active on the server.
// Without that limit, they would accumulate on a slow server.
func forget(ctx context.Context, conn *pgxpool.Conn) bool {
	pool := lifeOf(conn.Conn()).of
	if pool.forgotten.Add(1) > pool.most {
		pool.forgotten.Add(-1)
		return false
	}
	gone := conn.Hijack()
	if pool.closes != nil {
		pool.closes(gone)
	}
	go func() {
		defer pool.forgotten.Add(-1)
		ctx, cancel := context.WithTimeout(context.WithoutCancel(ctx), pingTimeout)
		defer cancel()
		_ = gone.Close(ctx)
		<-gone.PgConn().CleanupDone()
	}()
	return true
}

// leave rolls back a failed transaction, and closes the connection if a new one might succeed. It returns cause, with
// details added if the server is read-only.
func leave(ctx context.Context, conn *pgx.Conn, cause error) error {
	if conn.IsClosed() {
		return cause
	}
	ctx, cancel := context.WithTimeout(context.WithoutCancel(ctx), time.Second)
	defer cancel()
	if _, err := conn.Exec(ctx, `rollback`); err != nil {
		_ = conn.Close(ctx)
		return cause
	}
	switch Code(cause) {
	case readOnlyCode:
		return explainReadOnly(ctx, conn, cause)
	case featureCode: // a migration changed the result type, so prepare the statement again
		if conn.DeallocateAll(ctx) != nil {
			_ = conn.Close(ctx)
		}
	}
	return cause
}

// unconfirmedKey marks a connection whose commit stopped waiting for a synchronous standby.
const unconfirmedKey = "notifyq: unconfirmed"

var errUnconfirmed = errors.New("the commit was cancelled while it waited for a standby")

// committed checks that a successful commit was confirmed. PostgreSQL also reports success when the wait for a standby
// is cancelled, whether through ctx or by another session.
func committed(ctx context.Context, conn *pgx.Conn) error {
	data := conn.PgConn().CustomData()
	if data[unconfirmedKey] != nil {
		delete(data, unconfirmedKey)
		return errUnconfirmed
	}
	return ctx.Err()
}

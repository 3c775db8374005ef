package store

import (
	"cmp"
	"context"
	"errors"
	"strconv"
	"strings"
	"sync/atomic"
	"time"

	"github.com/google/uuid"
	"github.com/jackc/pgx/v5"
	"github.com/jackc/pgx/v5/pgconn"
	"github.com/jackc/pgx/v5/pgxpool"
)

// A host can fail silently, which only a timeout detects.
const (
	// pingAfterIdle is the idle time after which a connection is pinged before use.
	pingAfterIdle = time.Second
	// pingTimeout is how long a connection may take to answer a ping.
	pingTimeout = 3 * time.Second
)

// poolState is the state of a pool configured by MonitorPool.
type poolState struct {
	maxConns    int32
	discarded   atomic.Int32
	beforeClose func(*pgx.Conn) // the pool's hook, or nil
}

// connState is the per-connection state in a pool configured by MonitorPool.
type connState struct {
	pool   *poolState
	usedAt time.Time
}

const connStateKey = "notifyq: life"

// MonitorPool makes this package check the health of a pool's connections. pgx would hold an unresponsive connection's slot
// for another 15 s, and a worker's pool has only two or three. MonitorPool also captures the server's warnings about commits.
func MonitorPool(cfg *pgxpool.Config) {
	if cfg.ShouldPing == nil {
		// Direct users of the pool get pgx's default.
		cfg.ShouldPing = func(ctx context.Context, p pgxpool.ShouldPingParams) bool {
			return ctx.Value(checksOwnConn{}) == nil && p.IdleDuration > pingAfterIdle
		}
		cfg.PingTimeout = cmp.Or(cfg.PingTimeout, pingTimeout)
	}

	pool := &poolState{maxConns: cfg.MaxConns, beforeClose: cfg.BeforeClose}
	afterConnect := cfg.AfterConnect
	cfg.AfterConnect = func(ctx context.Context, conn *pgx.Conn) error {
		if afterConnect != nil { // may be this same hook, if the configuration was copied
			if err := afterConnect(ctx, conn); err != nil {
				return err
			}
		}

		conn.PgConn().CustomData()[connStateKey] = &connState{pool: pool, usedAt: time.Now()}
		return nil
	}

	watchCommitWarnings(cfg.ConnConfig)
	if beforeConnect := cfg.BeforeConnect; beforeConnect != nil {
		cfg.BeforeConnect = func(ctx context.Context, conn *pgx.ConnConfig) error {
			if err := beforeConnect(ctx, conn); err != nil {
				return err
			}

			watchCommitWarnings(conn) // the hook may replace the whole configuration
			return nil
		}
	}
}

func watchCommitWarnings(cfg *pgx.ConnConfig) {
	onNotice := cfg.OnNotice
	cfg.OnNotice = func(conn *pgconn.PgConn, n *pgconn.Notice) {
		if n.Routine == "SyncRepWaitForLSN" {
			conn.CustomData()[unconfirmedKey] = true
		}
		if onNotice != nil {
			onNotice(conn, n)
		}
	}
}

// checksOwnConn is a context key that marks callers that check the connection themselves.
type checksOwnConn struct{}

// connStateOf returns nil unless MonitorPool has configured the connection's pool.
func connStateOf(conn *pgx.Conn) *connState {
	state, _ := conn.PgConn().CustomData()[connStateKey].(*connState)
	return state
}

// onConn runs do on a pooled connection.
func onConn(ctx context.Context, pool *pgxpool.Pool, do func(conn *pgx.Conn) error) error {
	conn, err := acquire(ctx, pool)
	if err != nil {
		return &unsentError{err}
	}
	defer releaseConn(ctx, conn)

	began := time.Now()
	delete(conn.Conn().PgConn().CustomData(), unconfirmedKey) // may be left over from another caller's commit
	err = restoreWatchOf(conn.Conn()).run(ctx, conn.Conn(), do)
	switch {
	case NewConnectionMayWrite(err):
		pool.Reset() // the other connections use the same server and would fail too
	case conn.Conn().IsClosed() && time.Since(began) > pingTimeout:
		discardIdle(ctx, pool, began)
	}
	return err
}

// Read runs the read-only function do on a pooled connection.
func Read(ctx context.Context, pool *pgxpool.Pool, do func(conn *pgx.Conn) error) error {
	return onConn(ctx, pool, do)
}

// The statement matches no row, but takes the table locks of an insert.
var probeSQL = register(`
with queued as (update @notification_queue q set updated_at = q.updated_at where q.id = $1::uuid)
update @notifications n set erased_at = n.erased_at where n.id = $1::uuid`)

// Probe changes nothing, but waits for what storing a job waits for: a connection, the tables' locks and a durable commit.
func (s *Store) Probe(ctx context.Context, pool *pgxpool.Pool) error {
	return poolWrite(ctx, pool, func(b *pgx.Batch) {
		b.Queue(s.sql(probeSQL), pgUUID(uuid.Nil))
		b.Queue(writeWALSQL)
	})
}

// acquire returns a connection that has responded recently.
func acquire(ctx context.Context, pool *pgxpool.Pool) (*pgxpool.Conn, error) {
	for {
		conn, err := pool.Acquire(context.WithValue(ctx, checksOwnConn{}, true))
		if err != nil {
			return nil, err
		}

		began := time.Now()
		if isResponsive(ctx, conn.Conn()) {
			return conn, nil
		}

		releaseConn(ctx, conn)

		// A slow failure is a timeout, rather than a reset or a cancellation, so the host may be down.
		if time.Since(began) > pingAfterIdle {
			discardIdle(ctx, pool, began.Add(-pingAfterIdle))
		}
	}
}

func isResponsive(ctx context.Context, conn *pgx.Conn) bool {
	state := connStateOf(conn)
	if state == nil || time.Since(state.usedAt) < pingAfterIdle {
		return true
	}

	ctx, cancel := context.WithTimeout(ctx, pingTimeout)
	defer cancel()

	return conn.Ping(ctx) == nil
}

// discardIdle discards connections that have been idle since the given time. One has timed out, and if the host is down,
// each of the others would cost another timeout.
func discardIdle(ctx context.Context, pool *pgxpool.Pool, since time.Time) {
	for _, conn := range pool.AcquireAllIdle(ctx) {
		state := connStateOf(conn.Conn())
		idle := state != nil && !state.usedAt.After(since)
		if idle && discard(ctx, conn) {
			continue
		}
		conn.Release()
	}
}

// releaseConn releases a connection. A pool configured by MonitorPool drops a broken one immediately.
func releaseConn(ctx context.Context, conn *pgxpool.Conn) {
	state := connStateOf(conn.Conn())
	if state == nil {
		conn.Release()
		return
	}

	if conn.Conn().IsClosed() {
		if !discard(ctx, conn) {
			conn.Release()
		}
		return
	}

	state.usedAt = time.Now()
	conn.Release()
}

// discard removes a connection from its pool, unless too many removed connections may still be active on the server.
// Without that limit, they would accumulate on a slow server.
func discard(ctx context.Context, conn *pgxpool.Conn) bool {
	pool := connStateOf(conn.Conn()).pool
	if pool.discarded.Add(1) > pool.maxConns {
		pool.discarded.Add(-1)
		return false
	}

	hijacked := conn.Hijack()
	if pool.beforeClose != nil {
		pool.beforeClose(hijacked)
	}

	go func() {
		defer pool.discarded.Add(-1)

		ctx, cancel := context.WithTimeout(context.WithoutCancel(ctx), pingTimeout)
		defer cancel()

		_ = hijacked.Close(ctx)
		<-hijacked.PgConn().CleanupDone()
	}()
	return true
}

// rollBack rolls back a failed transaction, and closes the connection if a new one might succeed. It returns cause, with
// details added if the server is read-only.
func rollBack(ctx context.Context, conn *pgx.Conn, cause error) error {
	if conn.IsClosed() {
		return cause
	}

	ctx, cancel := context.WithTimeout(context.WithoutCancel(ctx), time.Second)
	defer cancel()

	if _, err := conn.Exec(ctx, rollbackSQL); err != nil {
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

// confirmCommit checks that a successful commit was confirmed. PostgreSQL also reports success when the wait for a standby
// is cancelled, whether through ctx or by another session.
func confirmCommit(ctx context.Context, conn *pgx.Conn) error {
	data := conn.PgConn().CustomData()
	if data[unconfirmedKey] != nil {
		delete(data, unconfirmedKey)
		return errUnconfirmed
	}
	return ctx.Err()
}

// connTraits caches properties of a connection, because reading its configuration makes a copy.
type connTraits struct {
	usesTextFormat bool // uses the text format
	since17        bool // PostgreSQL 17 or later
	firstUsedAt    time.Time

	// prepared has the statements that Units have prepared, and whether they are still valid. It is nil if the query mode
	// allows no named statements.
	prepared map[string]bool
}

const traitsKey = "notifyq: traits"

func traitsOf(conn *pgx.Conn) connTraits {
	data := conn.PgConn().CustomData()
	if traits, ok := data[traitsKey].(connTraits); ok {
		return traits
	}

	mode := conn.Config().DefaultQueryExecMode
	traits := connTraits{
		usesTextFormat: mode == pgx.QueryExecModeExec || mode == pgx.QueryExecModeSimpleProtocol,
		since17:        majorVersion(conn.PgConn().ParameterStatus("server_version")) >= 17,
		firstUsedAt:    time.Now(),
	}
	if mode == pgx.QueryExecModeCacheStatement {
		traits.prepared = map[string]bool{}
	}

	data[traitsKey] = traits
	return traits
}

// majorVersion is the first number of a version such as 17.2 (Debian 17.2-1) or 18beta1.
func majorVersion(version string) int {
	end := strings.IndexFunc(version, func(r rune) bool { return r < '0' || r > '9' })
	if end < 0 {
		end = len(version)
	}
	n, _ := strconv.Atoi(version[:end]) // 0 if the version has no number
	return n
}

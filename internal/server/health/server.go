package health

import (
	"context"
	"errors"
	"time"

	"github.com/jackc/pgx/v5"
	"github.com/jackc/pgx/v5/pgxpool"

	"github.com/notifyq/notifyq/internal/store"
	"github.com/notifyq/notifyq/internal/store/schema"
)

const (
	// unavailableAfter is the response time after which a server counts as unavailable. It matches the request timeout.
	unavailableAfter = 5 * time.Second
	// schemaTTL is how long a successful schema check is cached while the server responds. On a busy server, it
	// costs many times more than the other checks.
	schemaTTL = 30 * time.Second
)

// Database is implemented by Pool.
type Database interface {
	QueryRow(ctx context.Context, sql string, args ...any) pgx.Row
	// Reset closes all connections.
	Reset()
}

// Pool wraps a pgx pool so that a broken connection affects only the query that detects it.
type Pool struct{ *pgxpool.Pool }

// QueryRow defers the query until the row is scanned.
func (p Pool) QueryRow(ctx context.Context, sql string, args ...any) pgx.Row {
	return rowFunc(func(dest ...any) error {
		return store.Read(ctx, p.Pool, func(conn *pgx.Conn) error {
			return conn.QueryRow(ctx, sql, args...).Scan(dest...)
		})
	})
}

type rowFunc func(dest ...any) error

// Scan implements pgx.Row.
func (f rowFunc) Scan(dest ...any) error { return f(dest...) }

// Server holds the pools for one database server.
type Server struct {
	// Pool serves requests.
	Pool Database

	// Own is a dedicated pool for health checks, because requests can exhaust Pool. If it is nil, Pool is used.
	Own Database
}

// checkResult is the result of checking a server.
type checkResult struct {
	up        bool
	ready     bool
	reason    string // safe to expose: an error class, a SQLSTATE, or a server or schema problem
	schemaErr *schema.Error
}

// server checks one database server. It is not safe for concurrent use.
type server struct {
	Server
	schema    string
	isReplica bool // it needs no writes

	wasReadOnly      bool
	schemaValidUntil time.Time
}

// stateSQL starts every check, because standbys and read-only databases appear healthy until a write. The session's
// setting reflects a value set for the role, the database or the server.
const stateSQL = `select pg_catalog.pg_is_in_recovery(), pg_catalog.current_setting('default_transaction_read_only')::bool`

func (s *server) check() checkResult {
	db, standby, readOnly, err := s.queryState()
	if err != nil {
		s.schemaValidUntil = time.Time{}
		return checkResult{reason: store.Describe(err)}
	}

	if s.isReplica {
		return s.checkSchema(db)
	}

	switch {
	case standby:
		// Reconnect in case the URL now leads to a primary. An unready process gets no requests that would detect it.
		s.resetPools(s.Own, s.Pool)
		return checkResult{reason: "the server is a standby and cannot accept writes"}
	case readOnly:
		s.wasReadOnly = true
		s.resetPools(s.Own) // a role or database setting persists until the session ends
		return checkResult{reason: "the database is read-only: default_transaction_read_only is on"}
	case s.wasReadOnly:
		// The database is writable again, but the pool's sessions may still be read-only.
		s.wasReadOnly = false
		s.resetPools(s.Pool)
	}

	return s.checkSchema(db)
}

// queryState queries the dedicated connection, and retries once in case the server closed it while idle. It then tries the
// request pool, which may still work if the server is full or the dedicated connection's host is gone.
func (s *server) queryState() (db Database, standby, readOnly bool, err error) {
	query := func(db Database) error {
		ctx, cancel := context.WithTimeout(context.Background(), unavailableAfter)
		defer cancel()
		return db.QueryRow(ctx, stateSQL).Scan(&standby, &readOnly)
	}

	if s.Own == nil {
		err = query(s.Pool)
		return s.Pool, standby, readOnly, err
	}

	err = query(s.Own)
	if err != nil && !errors.Is(err, context.DeadlineExceeded) {
		err = query(s.Own)
	}

	if err != nil {
		if poolErr := query(s.Pool); poolErr != nil {
			return nil, false, false, err
		}
		return s.Pool, standby, readOnly, nil
	}

	return s.Own, standby, readOnly, nil
}

func (s *server) checkSchema(db Database) checkResult {
	if time.Now().Before(s.schemaValidUntil) {
		return checkResult{up: true, ready: true}
	}

	ctx, cancel := context.WithTimeout(context.Background(), unavailableAfter)
	defer cancel()

	_, err := schema.Check(ctx, db, s.schema)
	if schemaErr, ok := errors.AsType[*schema.Error](err); ok {
		redacted := *schemaErr
		redacted.Role = "in the database URL" // probes are unauthenticated
		return checkResult{up: true, reason: redacted.Error(), schemaErr: schemaErr}
	}
	if err != nil { // the server failed after the first query
		return checkResult{reason: store.Describe(err)}
	}

	s.schemaValidUntil = time.Now().Add(schemaTTL)
	return checkResult{up: true, ready: true}
}

func (s *server) resetPools(all ...Database) {
	for _, db := range all {
		if db != nil {
			db.Reset()
		}
	}
}

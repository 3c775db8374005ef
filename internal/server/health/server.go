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
	// awayAfter is how long a server may take to answer, as long as requests wait for it.
	awayAfter = 5 * time.Second
	// schemaKeptFor is how long a schema that fits is taken to go on fitting while the server answers: looking it over costs a busy
	// server many times what the rest does.
	schemaKeptFor = 30 * time.Second
)

// Database is a Pool.
type Database interface {
	QueryRow(ctx context.Context, sql string, args ...any) pgx.Row
	// Reset gives up all connections.
	Reset()
}

// Pool is one whose broken connections cost no more than the question that finds them.
type Pool struct{ *pgxpool.Pool }

// QueryRow asks when the row is scanned.
func (p Pool) QueryRow(ctx context.Context, sql string, args ...any) pgx.Row {
	return question(func(into ...any) error {
		return store.Ask(ctx, p.Pool, func(conn *pgx.Conn) error { return conn.QueryRow(ctx, sql, args...).Scan(into...) })
	})
}

type question func(into ...any) error

// Scan implements pgx.Row.
func (q question) Scan(into ...any) error { return q(into...) }

// Server is how a server is asked.
type Server struct {
	// Pool is what requests use.
	Pool Database
	// Own is a pool for health alone. The requests of a busy process can keep every connection of theirs. Nil: Pool is asked.
	Own Database
}

// found is what was found of a server.
type found struct {
	up     bool
	fit    bool
	reason string // nothing secret: class, SQLSTATE, or what is the matter with server or schema
	unfit  *schema.Error
}

// server asks one server, one question at a time.
type server struct {
	Server
	schema string
	reads  bool // it needs no writes

	guarded  bool
	fitUntil time.Time
}

// stateSQL is what every look begins with. Standbys and guarded databases answer all that others do, until something is to be
// written. The setting is the session's: it tells of a guard that was set for the role, the database or the server.
const stateSQL = `select pg_catalog.pg_is_in_recovery(), pg_catalog.current_setting('default_transaction_read_only')::bool`

func (s *server) ask() found {
	db, standby, guarded, err := s.state()
	switch {
	case err != nil:
		s.fitUntil = time.Time{}
		return found{reason: store.Describe(err)}
	case s.reads:
	case standby:
		// The URL may lead to a primary by now. While the process is unready nobody asks it for anything that would find out.
		s.giveUp(s.Own, s.Pool)
		return found{reason: "the server is a standby and cannot accept writes"}
	case guarded:
		s.guarded = true
		s.giveUp(s.Own) // a guard of the role or the database holds for a session until its end
		return found{reason: "the database is read-only: default_transaction_read_only is on"}
	case s.guarded:
		s.guarded = false
		s.giveUp(s.Pool)
	}
	return s.checkSchema(db)
}

// state is asked on the own connection, again if the server has ended that because it was idle, and then on the pool, which may have one
// where the server has none left for us, or where the host of ours has vanished.
func (s *server) state() (db Database, standby, guarded bool, err error) {
	ask := func(db Database) error {
		ctx, cancel := context.WithTimeout(context.Background(), awayAfter)
		defer cancel()
		return db.QueryRow(ctx, stateSQL).Scan(&standby, &guarded)
	}
	if s.Own == nil {
		err = ask(s.Pool)
		return s.Pool, standby, guarded, err
	}
	if err = ask(s.Own); err != nil && !errors.Is(err, context.DeadlineExceeded) {
		err = ask(s.Own)
	}
	if err != nil && ask(s.Pool) == nil {
		return s.Pool, standby, guarded, nil
	}
	return s.Own, standby, guarded, err
}

func (s *server) checkSchema(db Database) found {
	if time.Now().Before(s.fitUntil) {
		return found{up: true, fit: true}
	}
	ctx, cancel := context.WithTimeout(context.Background(), awayAfter)
	defer cancel()
	_, err := schema.Check(ctx, db, s.schema)
	var unfit *schema.Error
	switch {
	case err == nil:
		s.fitUntil = time.Now().Add(schemaKeptFor)
		return found{up: true, fit: true}
	case errors.As(err, &unfit):
		told := *unfit
		told.Role = "in the database URL" // probes are answered to everybody
		return found{up: true, reason: told.Error(), unfit: unfit}
	default: // it answered, and then no more
		return found{reason: store.Describe(err)}
	}
}

func (s *server) giveUp(all ...Database) {
	for _, db := range all {
		if db != nil {
			db.Reset()
		}
	}
}

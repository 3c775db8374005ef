package dbtest

import (
	"context"
	"errors"
	"sync"
	"testing"
	"time"

	"github.com/jackc/pgx/v5"
	"github.com/jackc/pgx/v5/pgconn"

	"github.com/notifyq/notifyq/internal/dev/devdb"
)

// awaitPause is the polling interval of await.
const awaitPause = 10 * time.Millisecond

// Server is a private server for a test that stops and restarts it. Committed data survives restarts.
type Server struct {
	server *devdb.Server

	primary *Server // of a standby
	name    string  // of a standby
}

// NewServer starts a server from installed or downloaded binaries, and skips the test if it cannot. pairs holds setting
// names and values.
func NewServer(t testing.TB, pairs ...string) *Server {
	t.Helper()
	cfg := devdb.Config{Fast: true, Dir: dataDir(), Settings: settings()}

	// An acknowledged commit must survive Crash.
	cfg.Settings["synchronous_commit"] = "on"
	for i := 0; i < len(pairs); i += 2 {
		cfg.Settings[pairs[i]] = pairs[i+1]
	}

	server, err := devdb.Start(t.Context(), cfg)
	if err != nil {
		t.Skipf("needs a server of its own: %v", err)
	}

	t.Cleanup(func() {
		if err := server.Stop(); err != nil {
			t.Errorf("stop the server: %v", err)
		}
	})
	return &Server{server: server}
}

// New creates a schema on this server. Its invariants are checked when the test ends, after starting the server if it is down.
func (s *Server) New(t testing.TB) *DB {
	t.Helper()
	admin, err := connect(t.Context(), s.URL())
	if err != nil {
		t.Fatalf("dbtest: %v", err)
	}

	t.Cleanup(admin.Close)
	if err := checkMajor(t.Context(), admin); err != nil {
		t.Fatalf("dbtest: %v", err)
	}

	schema, err := createSchema(t.Context(), admin)
	if err != nil {
		t.Fatalf("dbtest: %v", err)
	}

	db := newDB(t, s.URL(), schema, admin)
	t.Cleanup(func() {
		if err := s.server.Start(context.WithoutCancel(t.Context())); err != nil {
			t.Errorf("start the server: %v", err)
			return
		}
		admin.Reset() // its connections may have been cut
		db.CheckInvariants(t)
	})
	return db
}

// URL returns a superuser's connection string.
func (s *Server) URL() string { return s.server.URL() }

// Stop shuts the server down cleanly and keeps its data.
func (s *Server) Stop(t testing.TB) {
	t.Helper()
	if err := s.server.Shutdown(); err != nil {
		t.Fatalf("stop the server: %v", err)
	}
}

// Crash stops the server as if it had been killed.
func (s *Server) Crash(t testing.TB) {
	t.Helper()
	if err := s.server.Crash(); err != nil {
		t.Fatalf("crash the server: %v", err)
	}
}

// Restart starts the server on the same port and with the same data, stopping it first if it is running.
func (s *Server) Restart(t testing.TB) {
	t.Helper()
	if err := s.server.Restart(t.Context()); err != nil {
		t.Fatalf("restart the server: %v", err)
	}
}

// Demote makes the server a read-only hot standby, like a former primary after a failover.
func (s *Server) Demote(t testing.TB) {
	t.Helper()
	s.exec(t, `do $$ begin execute format('copy (select) to %L', current_setting('data_directory') || '/standby.signal'); end $$`)
	s.Restart(t)
}

// Promote makes a standby writable. Connections stay open.
func (s *Server) Promote(t testing.TB) {
	t.Helper()
	s.exec(t, `select pg_promote()`)
}

// Occupy holds all of the server's free connection slots until release is called.
func (s *Server) Occupy(t testing.TB) (release func()) {
	t.Helper()
	var held []*pgx.Conn
	release = sync.OnceFunc(func() {
		for _, conn := range held {
			_ = conn.Close(context.WithoutCancel(t.Context()))
		}
	})

	t.Cleanup(release)
	for {
		conn, err := pgx.Connect(t.Context(), s.URL())
		var refused *pgconn.PgError
		switch {
		case errors.As(err, &refused) && refused.Code == "53300":
			return release
		case err != nil:
			t.Fatalf("dbtest: occupy the server: %v", err)
		}
		held = append(held, conn)
	}
}

func (s *Server) exec(t testing.TB, sql string) {
	t.Helper()
	s.connected(t, sql, func(ctx context.Context, conn *pgx.Conn) error {
		_, err := conn.Exec(ctx, sql)
		return err
	})
}

// await polls until the query returns true.
func (s *Server) await(t testing.TB, query string, args ...any) {
	t.Helper()
	s.connected(t, query, func(ctx context.Context, conn *pgx.Conn) error {
		for {
			var done bool
			if err := conn.QueryRow(ctx, query, args...).Scan(&done); err != nil {
				return err
			}
			if done {
				return nil
			}
			time.Sleep(awaitPause)
		}
	})
}

func (s *Server) connected(t testing.TB, sql string, do func(ctx context.Context, conn *pgx.Conn) error) {
	t.Helper()
	conn, err := pgx.Connect(t.Context(), s.URL())
	if err == nil {
		err = do(t.Context(), conn)
		if closed := conn.Close(t.Context()); err == nil {
			err = closed
		}
	}
	if err != nil {
		t.Fatalf("dbtest: %s: %v", sql, err)
	}
}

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

// awaitPause is how long a test waits before it asks a server again.
const awaitPause = 10 * time.Millisecond

// Server is a private server of one test, for tests that end it and start it again. What was committed is kept.
type Server struct {
	server *devdb.Server

	primary *Server // of a standby
	name    string  // of a standby
}

// NewServer starts a server from local binaries, with settings as pairs, and skips the test where there are none.
func NewServer(t testing.TB, pairs ...string) *Server {
	t.Helper()
	cfg := devdb.Config{Fast: true, Settings: settings()}
	// A commit that was answered must survive Crash.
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

// New makes a schema on this server. When the test is over its invariants are checked, for which the server is started
// if it is down.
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

// URL is a superuser's connection string.
func (s *Server) URL() string { return s.server.URL() }

// Stop ends the server in good order and keeps its data.
func (s *Server) Stop(t testing.TB) {
	t.Helper()
	if err := s.server.Shutdown(); err != nil {
		t.Fatalf("stop the server: %v", err)
	}
}

// Crash ends the server as if it had been killed.
func (s *Server) Crash(t testing.TB) {
	t.Helper()
	if err := s.server.Crash(); err != nil {
		t.Fatalf("crash the server: %v", err)
	}
}

// Restart starts the server again, on the same port and with the same data, and stops it before if it runs.
func (s *Server) Restart(t testing.TB) {
	t.Helper()
	if err := s.server.Restart(t.Context()); err != nil {
		t.Fatalf("restart the server: %v", err)
	}
}

// Demote makes the server a hot standby, as a former primary is after a failover: it answers reads, and refuses writes.
func (s *Server) Demote(t testing.TB) {
	t.Helper()
	s.exec(t, `do $$ begin execute format('copy (select) to %L', current_setting('data_directory') || '/standby.signal'); end $$`)
	s.Restart(t)
}

// Promote lets a standby write again. Connections stay open.
func (s *Server) Promote(t testing.TB) {
	t.Helper()
	s.exec(t, `select pg_promote()`)
}

// Occupy takes every connection that the server has left, until release.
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

// await waits until the server answers a question with true.
func (s *Server) await(t testing.TB, question string, args ...any) {
	t.Helper()
	s.connected(t, question, func(ctx context.Context, conn *pgx.Conn) error {
		for {
			var answer bool
			if err := conn.QueryRow(ctx, question, args...).Scan(&answer); err != nil || answer {
				return err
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

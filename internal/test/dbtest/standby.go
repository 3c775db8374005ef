package dbtest

import (
	"context"
	"errors"
	"io/fs"
	"sync"
	"testing"

	"github.com/jackc/pgx/v5"
)

// Standby starts a hot standby that streams from this server, and returns once it serves reads. It can be stopped, restarted and
// promoted like any Server. The test is skipped if pg_basebackup is not installed.
//
// Replication is asynchronous (see Synchronous), so a read may miss earlier commits (see CatchUp).
func (s *Server) Standby(t testing.TB) *Server {
	t.Helper()
	name := uniqueName("standby")
	server, err := s.server.Standby(t.Context(), name)
	if errors.Is(err, fs.ErrNotExist) {
		t.Skipf("needs pg_basebackup in the server's bin directory: %v", err)
	}
	if err != nil {
		t.Fatalf("dbtest: %v", err)
	}

	t.Cleanup(func() {
		if err := server.Stop(); err != nil {
			t.Errorf("stop the standby: %v", err)
		}
	})
	return &Server{server: server, primary: s, name: name}
}

// Upgrade stops this server, and returns another that pg_upgrade has made from it.
func (s *Server) Upgrade(t testing.TB) *Server {
	t.Helper()
	server, err := s.server.Upgrade(t.Context())
	if errors.Is(err, fs.ErrNotExist) {
		t.Skipf("needs pg_upgrade in the server's bin directory: %v", err)
	}
	if err != nil {
		t.Fatalf("dbtest: %v", err)
	}

	t.Cleanup(func() {
		if err := server.Stop(); err != nil {
			t.Errorf("stop the upgraded server: %v", err)
		}
	})
	return &Server{server: server}
}

// Synchronous makes the primary's commits wait for this standby, even while it is down, until release is called.
func (s *Server) Synchronous(t testing.TB) (release func()) {
	t.Helper()
	s.primary.exec(t, `alter system set synchronous_standby_names to '`+s.name+`'`)
	s.primary.exec(t, `select pg_reload_conf()`)
	s.primary.await(t, `select exists (select from pg_stat_replication where application_name = $1 and sync_state = 'sync')`, s.name)

	return sync.OnceFunc(func() {
		s.primary.exec(t, `alter system reset synchronous_standby_names`)
		s.primary.exec(t, `select pg_reload_conf()`)
	})
}

// CatchUp waits until the standby has replayed everything that its primary has committed.
func (s *Server) CatchUp(t testing.TB) {
	t.Helper()
	var written string
	s.primary.connected(t, "pg_current_wal_lsn", func(ctx context.Context, conn *pgx.Conn) error {
		return conn.QueryRow(ctx, `select pg_current_wal_lsn()::text`).Scan(&written)
	})
	s.await(t, `select pg_last_wal_replay_lsn() >= $1::text::pg_lsn`, written)
}

// Lag pauses WAL replay until release is called. The standby keeps receiving WAL.
func (s *Server) Lag(t testing.TB) (release func()) {
	t.Helper()
	s.CatchUp(t)
	s.exec(t, `select pg_wal_replay_pause()`)
	return sync.OnceFunc(func() { s.exec(t, `select pg_wal_replay_resume()`) })
}

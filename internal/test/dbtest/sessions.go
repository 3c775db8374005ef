package dbtest

import (
	"context"
	"errors"
	"testing"

	"github.com/jackc/pgx/v5"
	"github.com/jackc/pgx/v5/pgxpool"
)

// sessions is a pool that one test passes on to the next. New sessions must load the catalog, which took a seventh of the
// tests' CPU time.
type sessions struct {
	pool    *pgxpool.Pool
	checker *statementChecker
}

// open returns a DB for one of d's schemas. Its pool has the sessions of an earlier test, if there are any.
func (d *database) open(t testing.TB, schema string) *DB {
	t.Helper()
	if d.citus || measuring() {
		return newDB(t, d.url, schema, d.admin)
	}

	s := d.sessions.Swap(nil)
	if s == nil {
		s = newSessions(t, d.url)
	}

	db := &DB{Pool: s.pool, Schema: schema, URL: d.url, admin: d.admin}
	t.Cleanup(func() {
		ctx, cancel := context.WithTimeout(context.WithoutCancel(t.Context()), cleanupTimeout)
		defer cancel()

		s.checker.report(t)
		kept := s.reset(ctx) && d.sessions.CompareAndSwap(nil, s)
		if !kept {
			db.closePool(t, cleanupTimeout)
		}
	})
	return db
}

func newSessions(t testing.TB, url string) *sessions {
	t.Helper()
	checker := newStatementChecker(t)
	pool, err := connect(t.Context(), url, func(cfg *pgxpool.Config) { cfg.ConnConfig.Tracer = checker })
	if err != nil {
		t.Fatalf("dbtest: %v", err)
	}
	return &sessions{pool: pool, checker: checker}
}

// reset reports whether all sessions are like new ones now. They are not if the test closed the pool, ended a session, or
// still holds one.
func (s *sessions) reset(ctx context.Context) bool {
	conns := s.pool.AcquireAllIdle(ctx)
	allIdle := len(conns) > 0 && len(conns) == int(s.pool.Stat().TotalConns())

	var err error
	for _, conn := range conns {
		err = errors.Join(err, resetSession(ctx, conn.Conn()))
		conn.Release()
	}
	return allIdle && err == nil
}

func resetSession(ctx context.Context, conn *pgx.Conn) error {
	// Without the flush, this test's scans would be counted in the next one. PostgreSQL 14 lacks it, so it reuses no sessions.
	for _, sql := range []string{"discard all", "select pg_stat_force_next_flush()"} {
		if err := conn.PgConn().Exec(ctx, sql).Close(); err != nil {
			return err
		}
	}

	clear(conn.PgConn().CustomData())
	return conn.DeallocateAll(ctx)
}

// disconnect closes the pools that d keeps between tests.
func (d *database) disconnect() {
	if s := d.sessions.Swap(nil); s != nil {
		s.pool.Close()
	}
	d.admin.Close()
}

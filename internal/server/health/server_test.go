package health

import (
	"context"
	"net/http"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"github.com/jackc/pgx/v5"
	"github.com/jackc/pgx/v5/pgxpool"
	"github.com/stretchr/testify/require"

	"github.com/notifyq/notifyq/internal/postgres/dbpool"
	"github.com/notifyq/notifyq/internal/test/dbtest"
)

// ownServer builds a Server as the binaries do.
func ownServer(t *testing.T, pool *pgxpool.Pool) Server {
	t.Helper()
	own, err := dbpool.OwnPool(t.Context(), pool, 1)
	require.NoError(t, err)
	t.Cleanup(own.Close)
	return Server{Pool: Pool{pool}, Own: Pool{own}}
}

// hold exhausts a pool until the test ends, as requests do under load.
func hold(t *testing.T, pool *pgxpool.Pool) {
	t.Helper()
	for range pool.Config().MaxConns - pool.Stat().AcquiredConns() {
		conn, err := pool.Acquire(t.Context())
		require.NoError(t, err)
		t.Cleanup(conn.Release)
	}
}

func TestExhaustedPoolDoesNotFailReadiness(t *testing.T) {
	t.Parallel()
	db := dbtest.New(t)
	c := newChecked(Config{Database: ownServer(t, db.Pool), Schema: db.Schema})
	hold(t, db.Pool)
	code, body := get(c, "/readyz")
	require.Equal(t, http.StatusOK, code, body)
	code, body = get(c, "/health")
	require.Equal(t, http.StatusOK, code, body)
}

// Simulates idle_session_timeout or a pooler.
func TestTerminatedConnectionIsReopened(t *testing.T) {
	t.Parallel()
	db := dbtest.New(t)
	server := ownServer(t, db.Pool)
	c := New(Config{Database: server, Schema: db.Schema})
	admin, err := db.Pool.Acquire(t.Context())
	require.NoError(t, err)
	defer admin.Release()
	hold(t, db.Pool)
	require.Equal(t, checkResult{up: true, ready: true}, c.primary.check())
	var pid int
	require.NoError(t, server.Own.QueryRow(t.Context(), `select pg_backend_pid()`).Scan(&pid))
	var ended bool
	require.NoError(t, admin.QueryRow(t.Context(), `select pg_terminate_backend($1, 10000)`, pid).Scan(&ended))
	require.True(t, ended)
	require.Equal(t, checkResult{up: true, ready: true}, c.primary.check())
}

// Operators make a database read-only to freeze it, and hosts do when its disk is full. Reads still work.
func TestReadOnlyDatabaseIsNotReadyUntilWritable(t *testing.T) {
	t.Parallel()
	server := dbtest.NewServer(t)
	db := server.New(t)
	asked := ownServer(t, db.Pool)
	c := newChecked(Config{Database: asked, Schema: db.Schema})
	require.Empty(t, c.runChecks(t.Context()).failing)
	alter := func(sql string) {
		t.Helper()
		err := pgx.BeginTxFunc(t.Context(), db.Pool, pgx.TxOptions{AccessMode: pgx.ReadWrite}, func(tx pgx.Tx) error {
			_, err := tx.Exec(t.Context(), sql)
			return err
		})
		require.NoError(t, err)
	}

	alter(`alter database postgres set default_transaction_read_only = on`)
	asked.Own.Reset() // existing sessions stay writable until closed
	db.Pool.Reset()
	c.recheck()
	code, body := get(c, "/readyz")
	require.Equal(t, http.StatusServiceUnavailable, code)
	require.Equal(t, `{"status":"unready","failing":["database"],`+
		`"reason":"the database is read-only: default_transaction_read_only is on"}`, body)

	alter(`alter database postgres reset default_transaction_read_only`) // leaves a read-only session in the pool
	c.recheck()
	require.Empty(t, c.runChecks(t.Context()).failing)
	var readOnly bool
	require.NoError(t, db.Pool.QueryRow(t.Context(), `select current_setting('default_transaction_read_only')::bool`).Scan(&readOnly))
	require.False(t, readOnly)
}

// The previous result is served while a busy server responds.
func TestResultIsKeptUntilTheNextArrives(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		results := make(chan checkResult, 1)
		l := newCachedCheck(func() checkResult { return <-results })
		results <- checkResult{up: true, ready: true}
		known, completed := l.get(t.Context())
		require.True(t, completed && known.up)
		l.checkedAt = time.Time{}
		known, completed = l.get(t.Context())
		require.True(t, completed && known.up)
		pending := l.pending
		results <- checkResult{reason: "away"}
		<-pending
		known, completed = l.get(t.Context())
		require.True(t, completed && !known.up)
	})
}

// counted counts queries.
type counted struct {
	Database
	asked atomic.Int32
}

func (c *counted) QueryRow(ctx context.Context, sql string, args ...any) pgx.Row {
	c.asked.Add(1)
	return c.Database.QueryRow(ctx, sql, args...)
}

func TestSuccessfulSchemaCheckIsCached(t *testing.T) {
	t.Parallel()
	db := dbtest.New(t)
	asked := &counted{Database: db.Pool}
	c := newChecked(Config{Database: Server{Pool: asked}, Schema: db.Schema})
	require.Empty(t, c.runChecks(t.Context()).failing)
	before := asked.asked.Load()
	c.recheck()
	require.EqualValues(t, 1, asked.asked.Load()-before)
	require.Empty(t, c.runChecks(t.Context()).failing)
}

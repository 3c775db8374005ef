package health

import (
	"bytes"
	"context"
	"encoding/json"
	"errors"
	"log/slog"
	"net/http"
	"net/http/httptest"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"github.com/jackc/pgx/v5"
	"github.com/jackc/pgx/v5/pgxpool"
	"github.com/stretchr/testify/require"

	"github.com/notifyq/notifyq/internal/test/dbtest"
	"github.com/notifyq/notifyq/migrate"
)

func TestMain(m *testing.M) { dbtest.Main(m) }

func get(h http.Handler, path string) (int, string) {
	w := httptest.NewRecorder()
	h.ServeHTTP(w, httptest.NewRequest(http.MethodGet, path, nil))
	return w.Code, strings.TrimSpace(w.Body.String())
}

// newChecked returns a checker that has its first result.
func newChecked(cfg Config) *Checker {
	c := New(cfg)
	c.recheck()
	return c
}

// recheck replaces the cached results. A probe would wait only for Timeout, and then report the previous ones.
func (c *Checker) recheck() {
	c.primary.recheck()
	if c.replica != nil {
		c.replica.recheck()
	}
}

func (c *cachedCheck) recheck() {
	c.mu.Lock()
	pending := c.pending
	c.mu.Unlock()

	if pending != nil {
		<-pending
	}
	c.run(make(chan struct{}))
}

const (
	up   = `{"status":"ok","info":{"database":{"status":"up"}},"error":{},"details":{"database":{"status":"up"}}}`
	down = `{"status":"error","info":{},"error":{"database":{"status":"down"}},"details":{"database":{"status":"down"}}}`
)

func TestOutageIsReportedAndSurvived(t *testing.T) {
	t.Parallel()
	server := dbtest.NewServer(t)
	db := server.New(t)
	var logs bytes.Buffer
	c := newChecked(Config{Database: ownServer(t, db.Pool), Schema: db.Schema, Logger: slog.New(slog.NewTextHandler(&logs, nil))})
	require.Empty(t, c.runChecks(t.Context()).failing)
	code, body := get(c, "/readyz")
	require.Equal(t, http.StatusOK, code)
	require.Equal(t, `{"status":"ready","failing":[]}`, body)
	code, body = get(c, "/health")
	require.Equal(t, http.StatusOK, code)
	require.Equal(t, up, body)

	server.Stop(t)
	c.recheck()
	code, body = get(c, "/readyz")
	require.Equal(t, http.StatusServiceUnavailable, code)
	require.Equal(t, `{"status":"unready","failing":["database"],"reason":"database connection failed (*pgconn.ConnectError)"}`, body)
	code, body = get(c, "/health")
	require.Equal(t, http.StatusServiceUnavailable, code)
	require.Equal(t, down, body)
	code, _ = get(c, "/livez")
	require.Equal(t, http.StatusOK, code)

	server.Restart(t)
	require.Eventually(t, func() bool {
		c.recheck()
		code, _ := get(c, "/readyz")
		return code == http.StatusOK
	}, 20*time.Second, 10*time.Millisecond)
	require.Equal(t, 1, strings.Count(logs.String(), "health.not_ready"), logs.String())
	require.Equal(t, 2, strings.Count(logs.String(), "health.ready"))
}

// If the URL now resolves to another server, or lists several, a standby connection would keep the process unready.
func TestConnectionsToAStandbyAreClosed(t *testing.T) {
	t.Parallel()
	db := &fake{standby: true}
	c := New(Config{Database: Server{Pool: db}})
	require.Equal(t, []string{CheckDatabase}, c.runChecks(t.Context()).failing)
	require.EqualValues(t, 1, db.resets.Load())
	down := &fake{err: errors.New("canary")}
	require.Equal(t, []string{CheckDatabase}, New(Config{Database: Server{Pool: down}}).runChecks(t.Context()).failing)
	require.Zero(t, down.resets.Load(), "a pool drops broken ones by itself")
	readOnly := &fake{readOnly: true}
	require.Equal(t, []string{CheckDatabase}, New(Config{Database: Server{Pool: readOnly}}).runChecks(t.Context()).failing)
	require.Zero(t, readOnly.resets.Load(), "they can be read on")
}

func TestNotReadyUntilSchemaExists(t *testing.T) {
	t.Parallel()
	pool, err := pgxpool.New(t.Context(), dbtest.NewDatabase(t))
	require.NoError(t, err)
	defer pool.Close()
	var logs bytes.Buffer
	c := newChecked(Config{
		Database: Server{Pool: pool}, Logger: slog.New(slog.NewTextHandler(&logs, nil)), MigrateCommand: "notifyq-api migrate up",
	})
	code, body := get(c, "/readyz")
	require.Equal(t, http.StatusServiceUnavailable, code)
	require.Equal(t, `{"status":"unready","failing":["schema"],"reason":"schema notifyq does not exist; run the migrations"}`, body)
	require.Contains(t, logs.String(), `run="notifyq-api migrate up"`)
	code, _ = get(c, "/health")
	require.Equal(t, http.StatusOK, code, "the database responds")

	_, err = migrate.Up(t.Context(), pool, migrate.Options{})
	require.NoError(t, err)
	c.recheck()
	require.Empty(t, c.runChecks(t.Context()).failing)
}

// Running the migrations again would not help.
func TestMissingPrivilegeErrorMentionsGrants(t *testing.T) {
	t.Parallel()
	url := dbtest.NewDatabase(t)
	admin, err := pgxpool.New(t.Context(), url)
	require.NoError(t, err)
	defer admin.Close()
	_, err = migrate.Up(t.Context(), admin, migrate.Options{})
	require.NoError(t, err)
	cfg := admin.Config()
	cfg.ConnConfig.RuntimeParams["role"] = "pg_monitor" // a built-in role
	pool, err := pgxpool.NewWithConfig(t.Context(), cfg)
	require.NoError(t, err)
	defer pool.Close()
	var logs bytes.Buffer
	c := newChecked(Config{
		Database: Server{Pool: pool}, Logger: slog.New(slog.NewTextHandler(&logs, nil)), MigrateCommand: "notifyq-api migrate up",
	})
	code, body := get(c, "/readyz")
	require.Equal(t, http.StatusServiceUnavailable, code)
	require.Contains(t, body, "role in the database URL lacks the USAGE privilege on schema notifyq; run the grants")
	require.Contains(t, logs.String(), `run="DATABASE_GRANT_TO=pg_monitor notifyq-api migrate up"`)
}

func TestLoopsAndDraining(t *testing.T) {
	t.Parallel()
	db := dbtest.New(t)
	beating := atomic.Bool{}
	var logs bytes.Buffer
	c := newChecked(Config{
		Database: Server{Pool: db.Pool}, Schema: db.Schema, Beating: beating.Load, Logger: slog.New(slog.NewTextHandler(&logs, nil)),
	})
	require.Equal(t, []string{CheckLoops}, c.runChecks(t.Context()).failing)
	require.Empty(t, logs.String(), "a worker that starts")
	beating.Store(true)
	require.Empty(t, c.runChecks(t.Context()).failing)
	beating.Store(false)
	_, body := get(c, "/readyz")
	require.Equal(t, `{"status":"unready","failing":["loops"],"reason":"the worker has not polled for jobs recently"}`, body)
	require.Contains(t, logs.String(), "health.not_ready")
	beating.Store(true)
	c.Drain()
	_, body = get(c, "/readyz")
	require.Equal(t, `{"status":"unready","failing":["draining"],"reason":"the process is shutting down"}`, body)
	for path, want := range map[string]int{"/readyz": 503, "/livez": 200, "/health": 200} {
		code, _ := get(c, path)
		require.Equal(t, want, code, path)
	}
}

func TestResponsesAreNotCacheable(t *testing.T) {
	t.Parallel()
	c := New(Config{Database: Server{Pool: &fake{}}})
	w := httptest.NewRecorder()
	c.ServeHTTP(w, httptest.NewRequest(http.MethodHead, "/livez", nil))
	require.Equal(t, http.StatusOK, w.Code)
	require.Equal(t, "no-store", w.Header().Get("Cache-Control"))
	code, body := get(c, "/else")
	require.Equal(t, http.StatusNotFound, code)
	require.True(t, json.Valid([]byte(body)))
}

// fake is a database that hangs until released, fails, or is a standby. It has no schema.
type fake struct {
	looks    atomic.Int32
	resets   atomic.Int32
	arrived  chan struct{}
	release  chan struct{}
	standby  bool
	readOnly bool
	err      error
}

func (f *fake) QueryRow(ctx context.Context, sql string, _ ...any) pgx.Row {
	if sql != stateSQL {
		return row{err: errors.New("canary")}
	}
	f.looks.Add(1)
	if f.release == nil {
		return row{f.standby, f.readOnly, f.err}
	}
	f.arrived <- struct{}{}
	select {
	case <-f.release:
		return row{f.standby, f.readOnly, f.err}
	case <-ctx.Done():
		return row{err: ctx.Err()}
	}
}

func (f *fake) Reset() { f.resets.Add(1) }

type row struct {
	standby  bool
	readOnly bool
	err      error
}

func (r row) Scan(into ...any) error {
	if r.err == nil {
		*into[0].(*bool), *into[1].(*bool) = r.standby, r.readOnly
	}
	return r.err
}

// A hundred concurrent probes run one query, and its result is cached for a second.
func TestConcurrentProbesShareOneQuery(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		db := &fake{arrived: make(chan struct{}, 100), release: make(chan struct{}), err: errors.New("canary")}
		c := New(Config{Database: Server{Pool: db}})
		var probes sync.WaitGroup
		probes.Go(func() { get(c, "/readyz") })
		<-db.arrived
		for range 100 {
			probes.Go(func() {
				if code, body := get(c, "/readyz"); code != http.StatusServiceUnavailable || strings.Contains(body, "canary") {
					t.Errorf("%d %s", code, body)
				}
			})
		}
		close(db.release)
		probes.Wait()
		require.EqualValues(t, 1, db.looks.Load())
	})
}

func TestCancelledProbeDoesNotCancelSharedQuery(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		db := &fake{arrived: make(chan struct{}, 1), release: make(chan struct{}), err: errors.New("down")}
		c := New(Config{Database: Server{Pool: db}})
		ctx, cancel := context.WithCancel(t.Context())
		left := make(chan []string)
		go func() { left <- c.runChecks(ctx).failing }()
		<-db.arrived
		stays := make(chan []string)
		go func() { stays <- c.runChecks(t.Context()).failing }()
		synctest.Wait()
		cancel()
		require.Equal(t, []string{CheckDatabase}, <-left)
		close(db.release)
		require.Equal(t, []string{CheckDatabase}, <-stays)
		require.EqualValues(t, 1, db.looks.Load())
	})
}

// An unresponsive database is reported down within the timeout, and can recover.
func TestHangingDatabaseIsDown(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		db := &fake{arrived: make(chan struct{}, 1), release: make(chan struct{})}
		defer close(db.release)
		c := New(Config{Database: Server{Pool: db}})
		code, body := get(c, "/health")
		require.Equal(t, http.StatusServiceUnavailable, code)
		require.Equal(t, down, body)
	})
}

func TestWatchLogsWithoutProbes(t *testing.T) {
	t.Parallel()
	logged := make(chan string, 1)
	c := New(Config{Database: Server{Pool: &fake{err: errors.New("canary")}}, Logger: slog.New(slog.NewTextHandler(lines(logged), nil))})
	ctx, cancel := context.WithCancel(t.Context())
	ended := make(chan struct{})
	go func() {
		c.Watch(ctx)
		close(ended)
	}()
	line := <-logged
	require.Contains(t, line, "health.not_ready")
	require.NotContains(t, line, "canary")
	cancel()
	<-ended
}

type lines chan<- string

func (l lines) Write(b []byte) (int, error) {
	l <- string(b)
	return len(b), nil
}

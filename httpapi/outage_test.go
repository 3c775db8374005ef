package httpapi_test

import (
	"context"
	"net"
	"net/http"
	"strconv"
	"strings"
	"sync"
	"testing"
	"time"

	"github.com/jackc/pgx/v5"
	"github.com/jackc/pgx/v5/pgproto3"
	"github.com/jackc/pgx/v5/pgxpool"
	"github.com/stretchr/testify/require"

	"github.com/notifyq/notifyq/internal/server/standalone"
	"github.com/notifyq/notifyq/internal/test/dbtest"
	"github.com/notifyq/notifyq/internal/test/level"
)

func everyCall(id string) []string {
	return []string{
		"POST /notifications", "POST /notifications/batch", "GET /notifications", "GET /notifications?idempotencyKey=k", "GET /notifications/" + id,
		"GET /notifications/" + id + "/attempts", "DELETE /notifications/" + id, "POST /notifications/" + id + "/retry",
		"POST /notifications/retry", "POST /channels/SMS/pause", "POST /channels/SMS/resume", "GET /webhook-endpoints",
		"POST /webhook-endpoints/x/enable",
	}
}

func (s *server) call(t *testing.T, c string) testResponse {
	t.Helper()
	method, target := split(c)
	text := ""
	switch target {
	case "/notifications":
		if method == http.MethodPost {
			text = body("idempotencyKey", `"during"`)
		}
	case "/notifications/batch":
		text = `{"notifications":[` + body("idempotencyKey", `"many"`) + `]}`
	}
	return s.do(t, method, target, text)
}

// If the database never responds, the request timeout ends the wait.
func TestUnresponsiveDatabaseTimesOut(t *testing.T) {
	level.Slow(t)
	t.Parallel()
	db := dbtest.New(t)
	silent := listenSilently(t)
	cfg := db.Pool.Config().Copy()
	cfg.ConnConfig.DialFunc = func(ctx context.Context, _, _ string) (net.Conn, error) {
		return (&net.Dialer{}).DialContext(ctx, "tcp", silent)
	}
	s := serveOn(t, withPool(db, poolOf(t, cfg)), func(c *standalone.Config) { c.Timeout = 100 * time.Millisecond })
	for _, c := range everyCall("01890000-0000-7000-8000-000000000001") {
		a := s.call(t, c)
		a.requireProblem(t, http.StatusServiceUnavailable, "database_unavailable")
	}
}

func listenSilently(t *testing.T) string {
	t.Helper()
	ln, err := (&net.ListenConfig{}).Listen(t.Context(), "tcp", "127.0.0.1:0")
	require.NoError(t, err)
	var wg sync.WaitGroup
	var mu sync.Mutex
	var conns []net.Conn
	wg.Go(func() {
		for {
			conn, err := ln.Accept()
			if err != nil {
				return
			}
			mu.Lock()
			conns = append(conns, conn)
			mu.Unlock()
		}
	})
	t.Cleanup(func() {
		ln.Close()
		wg.Wait()
		for _, conn := range conns {
			conn.Close()
		}
	})
	return ln.Addr().String()
}

func TestExhaustedPoolTimesOut(t *testing.T) {
	level.Slow(t)
	t.Parallel()
	db := dbtest.New(t)
	s := serveOn(t, db, nil)
	hasty := serveOn(t, db, func(c *standalone.Config) { c.Client, c.Timeout = s.client, time.Second })
	var held []func()
	for range db.Pool.Config().MaxConns {
		conn, err := db.Pool.Acquire(t.Context())
		require.NoError(t, err)
		held = append(held, conn.Release)
	}
	hasty.post(t, "/notifications", body()).requireProblem(t, http.StatusServiceUnavailable, "database_unavailable")
	for _, release := range held {
		release()
	}
	s.schedule(t, body())
}

func TestLockedTableTimesOut(t *testing.T) {
	level.Slow(t)
	t.Parallel()
	db := dbtest.New(t)
	s := serveOn(t, db, nil)
	hasty := serveOn(t, db, func(c *standalone.Config) { c.Client, c.Timeout = s.client, time.Second })
	require.NoError(t, pgx.BeginFunc(t.Context(), db.Pool, func(tx pgx.Tx) error {
		_, err := tx.Exec(t.Context(), "lock table "+db.Schema+".notifications in exclusive mode")
		require.NoError(t, err)
		hasty.post(t, "/notifications", body()).requireProblem(t, http.StatusServiceUnavailable, "database_unavailable")
		return nil
	}))
	s.schedule(t, body())
	require.Equal(t, 1, s.stored(t))
}

// The API respects default_transaction_read_only: writes fail with an explanation, and reads still work.
func TestReadOnlyDatabaseRejectsWrites(t *testing.T) {
	level.Slow(t)
	t.Parallel()
	db := dbtest.New(t)
	open := serveOn(t, db, nil)
	id := open.made(t, "before", "ok", "delaySeconds", "60")
	cfg := db.Pool.Config().Copy()
	cfg.ConnConfig.RuntimeParams["default_transaction_read_only"] = "on"
	s := serveOn(t, withPool(db, poolOf(t, cfg)), nil)
	for _, c := range everyCall(id) {
		a := s.call(t, c)
		if strings.HasPrefix(c, "GET") {
			require.Equal(t, http.StatusOK, a.status, "%s: %s", c, a.body)
			continue
		}
		require.Contains(t, a.requireProblem(t, http.StatusServiceUnavailable, "database_unavailable").Detail, "read-only", c)
		require.NotEmpty(t, a.header.Get("Retry-After"), c)
	}
	require.Equal(t, 1, open.stored(t))
}

// Requests that time out waiting for a concurrency slot during an outage must not be blamed on their key's quota.
func TestOutageReturns503InsteadOf429(t *testing.T) {
	level.Slow(t)
	t.Parallel()
	db := dbtest.New(t)
	silent := listenSilently(t)
	cfg := db.Pool.Config().Copy()
	cfg.ConnConfig.DialFunc = func(ctx context.Context, _, _ string) (net.Conn, error) {
		return (&net.Dialer{}).DialContext(ctx, "tcp", silent)
	}
	s := serveOn(t, withPool(db, poolOf(t, cfg)), func(c *standalone.Config) { c.Timeout = 300 * time.Millisecond })
	var all sync.WaitGroup
	for range 20 {
		all.Go(func() {
			if a := s.get(t, "/notifications"); a.status != http.StatusServiceUnavailable || a.object(t)["code"] != "database_unavailable" {
				t.Error(a.status, a.body)
			}
		})
	}
	all.Wait()
}

// PostgreSQL parses JSON recursively. The limit of 64 levels must fit in the smallest stack that
// a role can be given.
func TestDeepestPayloadFitsSmallestServerStack(t *testing.T) {
	level.Slow(t)
	t.Parallel()
	db := dbtest.New(t)
	cfg := db.Pool.Config().Copy()
	cfg.ConnConfig.RuntimeParams["max_stack_depth"] = "100kB"
	s := serveOn(t, withPool(db, poolOf(t, cfg)), nil)
	for i, payload := range []string{
		strings.Repeat("[", 64) + strings.Repeat("]", 64), strings.Repeat(`{"a":`, 63) + "{}" + strings.Repeat("}", 63),
	} {
		job := s.schedule(t, body("idempotencyKey", strconv.Quote(strconv.Itoa(i)), "payload", payload))
		require.Equal(t, http.StatusOK, s.get(t, "/notifications/"+job["id"].(string)).status)
	}
}

// A server that is out of connections (53300) counts as unavailable, so the caller should retry.
func TestConnectionLimitReturns503(t *testing.T) {
	level.Slow(t)
	t.Parallel()
	db := dbtest.New(t)
	role := "few_" + db.Schema
	for _, statement := range []string{
		"create role " + role + " login password 'few' connection limit 1", "grant " + db.Pool.Config().ConnConfig.User + " to " + role,
	} {
		_, err := db.Pool.Exec(t.Context(), statement)
		require.NoError(t, err)
	}
	t.Cleanup(func() {
		_, err := db.Pool.Exec(context.WithoutCancel(t.Context()), "drop role "+role)
		require.NoError(t, err)
	})
	limited := func() *pgxpool.Config {
		cfg := db.Pool.Config().Copy()
		cfg.ConnConfig.User, cfg.ConnConfig.Password = role, "few"
		cfg.MinConns, cfg.MinIdleConns = 0, 0
		return cfg
	}
	holder := poolOf(t, limited())
	held, err := holder.Acquire(t.Context())
	require.NoError(t, err)
	defer held.Release()
	s := serveOn(t, withPool(db, poolOf(t, limited())), nil)
	a := s.post(t, "/notifications", body())
	a.requireProblem(t, http.StatusServiceUnavailable, "database_unavailable")
	require.Equal(t, "5", a.header.Get("Retry-After"))
	require.Contains(t, s.logs.String(), "53300")
}

func TestIDMayBeInUpperCase(t *testing.T) {
	level.Slow(t)
	t.Parallel()
	s := serve(t, nil)
	job := s.schedule(t, body())
	require.Equal(t, job, s.get(t, "/notifications/"+strings.ToUpper(job["id"].(string))).object(t))
}

// Retrying does not fix a bug in this program, and the log must not suggest a network problem.
func TestUnreadableRowIsNotReportedAsOutage(t *testing.T) {
	level.Slow(t)
	t.Parallel()
	s := serve(t, nil)
	id := s.schedule(t, body())["id"].(string)
	for _, sql := range []string{"alter column recipient drop not null", ""} {
		if sql == "" {
			sql = "update " + s.db.Schema + ".notifications set recipient = null"
		} else {
			sql = "alter table " + s.db.Schema + ".notifications " + sql
		}
		_, err := s.db.Pool.Exec(t.Context(), sql)
		require.NoError(t, err)
	}
	for _, target := range []string{"/notifications/" + id, "/notifications"} {
		a := s.get(t, target)
		a.requireProblem(t, http.StatusInternalServerError, "internal_error")
		require.Empty(t, a.header.Get("Retry-After"))
	}
	require.NotContains(t, s.logs.String(), "database connection failed")
}

func TestMissingSchemaReturns503(t *testing.T) {
	level.Slow(t)
	t.Parallel()
	missing := *dbtest.New(t)
	missing.Schema = "no_such_schema"
	s := serveOn(t, &missing, nil)
	for _, a := range []testResponse{s.post(t, "/notifications", body()), s.get(t, "/notifications")} {
		p := a.requireProblem(t, http.StatusServiceUnavailable, "database_unavailable")
		require.Contains(t, p.Detail, "schema")
		require.NotContains(t, p.Detail, "is unavailable")
		require.NotEmpty(t, a.header.Get("Retry-After"))
	}
}

// Neon and Supavisor report an outage as XX000, at the login or in place of a statement's response.
func TestProxyWithoutABackendReturns503(t *testing.T) {
	level.Slow(t)
	t.Parallel()
	db := dbtest.New(t)
	failure := dbtest.Fatal("XX000", "no backend")
	for _, gateway := range []dbtest.Gateway{
		{Login: func(map[string]string) *pgproto3.ErrorResponse { return failure }},
		{Statement: func(string) *pgproto3.ErrorResponse { return failure }},
	} {
		cfg, err := pgxpool.ParseConfig(gateway.Start(t, db.URL))
		require.NoError(t, err)

		s := serveOn(t, withPool(db, poolOf(t, cfg)), nil)
		for _, c := range everyCall("01890000-0000-7000-8000-000000000001") {
			s.call(t, c).requireProblem(t, http.StatusServiceUnavailable, "database_unavailable")
		}
	}
}

package health

import (
	"bytes"
	"log/slog"
	"net/http"
	"testing"
	"time"

	"github.com/jackc/pgx/v5/pgxpool"
	"github.com/stretchr/testify/require"

	"github.com/notifyq/notifyq/internal/test/dbtest"
	"github.com/notifyq/notifyq/internal/test/level"
)

// A demoted primary serves reads but cannot store a notification.
func TestSystemStandbyIsNotReadyUntilPromoted(t *testing.T) {
	level.Slow(t)
	t.Parallel()
	server := dbtest.NewServer(t)
	db := server.New(t)
	var logs bytes.Buffer
	c := newChecked(Config{Database: ownServer(t, db.Pool), Schema: db.Schema, Logger: slog.New(slog.NewTextHandler(&logs, nil))})
	require.Empty(t, c.runChecks(t.Context()).failing)

	server.Demote(t)
	db.Pool.Reset()
	c.recheck()
	code, body := get(c, "/readyz")
	require.Equal(t, http.StatusServiceUnavailable, code)
	require.Equal(t, `{"status":"unready","failing":["database"],"reason":"the server is a standby and cannot accept writes"}`, body)
	code, body = get(c, "/health")
	require.Equal(t, http.StatusServiceUnavailable, code)
	require.Equal(t, down, body)
	require.Contains(t, logs.String(), `reason="the server is a standby and cannot accept writes"`)

	server.Promote(t)
	require.Eventually(t, func() bool {
		c.recheck()
		code, _ := get(c, "/readyz")
		return code == http.StatusOK
	}, 20*time.Second, 10*time.Millisecond)
	code, body = get(c, "/health")
	require.Equal(t, http.StatusOK, code)
	require.Equal(t, up, body)
}

func TestSystemReadyWithPrimaryOrReplica(t *testing.T) {
	level.Slow(t)
	t.Parallel()
	server := dbtest.NewServer(t)
	db := server.New(t)
	standby := server.Standby(t)
	standby.CatchUp(t)
	replica, err := pgxpool.New(t.Context(), standby.URL())
	require.NoError(t, err)
	t.Cleanup(replica.Close)
	var logs bytes.Buffer
	c := newChecked(Config{
		Database: ownServer(t, db.Pool), Replica: ownServer(t, replica), Schema: db.Schema, Logger: slog.New(slog.NewTextHandler(&logs, nil)),
	})
	probe := func(want int) string {
		t.Helper()
		c.recheck()
		code, body := get(c, "/readyz")
		require.Equal(t, want, code, body)
		return body
	}
	require.Equal(t, `{"status":"ready","failing":[]}`, probe(http.StatusOK))
	server.Stop(t)
	require.Contains(t, probe(http.StatusOK), `{"status":"ready","failing":[],"impaired":["database"],"reason":"database `)
	code, _ := get(c, "/health")
	require.Equal(t, http.StatusServiceUnavailable, code)
	require.Contains(t, logs.String(), "level=WARN msg=health.ready impaired=[database]")
	standby.Stop(t)
	require.Contains(t, probe(http.StatusServiceUnavailable), `{"status":"unready","failing":["database"],"impaired":["replica"],"reason":"database `)
	server.Restart(t)
	require.Contains(t, probe(http.StatusOK), `{"status":"ready","failing":[],"impaired":["replica"],"reason":"replica: database `)
}

func TestSystemCheckUsesPoolWhenServerIsFull(t *testing.T) {
	level.Slow(t)
	t.Parallel()
	server := dbtest.NewServer(t, "max_connections", "15")
	db := server.New(t)
	require.NoError(t, db.Pool.Ping(t.Context())) // so it has a connection
	c := newChecked(Config{Database: ownServer(t, db.Pool), Schema: db.Schema})
	release := server.Occupy(t)
	defer release()
	code, body := get(c, "/readyz")
	require.Equal(t, http.StatusOK, code, body)
}

package app

import (
	"net/http"
	"strings"
	"sync/atomic"
	"testing"

	"github.com/jackc/pgx/v5/pgproto3"
	"github.com/jackc/pgx/v5/pgxpool"
	"github.com/stretchr/testify/require"

	"github.com/notifyq/notifyq"
	"github.com/notifyq/notifyq/cmd/internal/settings"
	"github.com/notifyq/notifyq/internal/test/dbtest"
	"github.com/notifyq/notifyq/internal/test/level"
)

// Started before the migration, as in a deployment that starts everything at once.
func TestWorkerWaitsForItsSchema(t *testing.T) {
	level.Slow(t)
	t.Parallel()
	url := dbtest.NewDatabase(t)
	environ := []string{"DATABASE_URL=" + url, "WORKER_POLL_INTERVAL_MS=20"}
	p := launch(t, settings.RoleWorker, environ...)
	var code int
	var body string
	until(t, "it reports what is missing", func() bool {
		code, body = p.get("/readyz")
		return code == http.StatusServiceUnavailable && strings.Contains(body, "schema")
	})
	code, _ = p.get("/health")
	require.Equal(t, http.StatusOK, code)
	until(t, "it suggests a fix", func() bool {
		return strings.Contains(p.stdout(), `"worker.schema_unfit"`) && strings.Contains(p.stdout(), "notifyq-worker migrate up")
	})

	out, code := command(t, environ, "migrate", "up")
	require.Zero(t, code, out)
	until(t, "it is ready", func() bool { code, _ := p.get("/readyz"); return code == http.StatusOK })
	pool, err := pgxpool.New(t.Context(), url)
	require.NoError(t, err)
	defer pool.Close()
	client, err := notifyq.NewClient(pool, dbtest.WithMargins(notifyq.ClientConfig{}))
	require.NoError(t, err)
	ends(t, client, schedule(t, client, canaryRecipient), notifyq.StatusSent)
	require.Zero(t, p.end())
}

// An unavailable database must not block shutdown.
func TestWorkerStopsWhileDatabaseIsDown(t *testing.T) {
	level.Slow(t)
	t.Parallel()
	p := launch(t, settings.RoleWorker, "DATABASE_URL=postgres://canary:canary@127.0.0.1:1/canary")
	code, body := p.get("/readyz")
	require.Equal(t, http.StatusServiceUnavailable, code)
	require.Contains(t, body, "database")
	require.Zero(t, p.end())
	requireNoCanary(t, p)
}

// The proxy refuses all settings at the login, except the application's name. At first, it cannot wake the database.
func TestWorkerWaitsForAProxyAndWorksThroughIt(t *testing.T) {
	level.Slow(t)
	t.Parallel()
	db := dbtest.New(t)
	var awake atomic.Bool
	gateway := dbtest.Gateway{Login: func(params map[string]string) *pgproto3.ErrorResponse {
		if !awake.Load() {
			return dbtest.Fatal("XX000", "cannot wake the database")
		}

		for name := range params {
			if name != "user" && name != "database" && name != "application_name" {
				t.Errorf("a connection sent the startup parameter %s", name)
				return dbtest.Fatal("0A000", "no support for "+name)
			}
		}
		return nil
	}}

	environ := []string{"DATABASE_URL=" + gateway.Start(t, db.URL), "DATABASE_SCHEMA=" + db.Schema}
	processes := []*running{launch(t, settings.RoleWorker, environ...), launch(t, settings.RoleAPI, environ...)}
	for _, p := range processes {
		code, body := p.get("/readyz")
		require.Equal(t, http.StatusServiceUnavailable, code)
		require.Contains(t, body, "database")
	}

	awake.Store(true)
	client, err := notifyq.NewClient(db.Pool, dbtest.WithMargins(notifyq.ClientConfig{Schema: db.Schema}))
	require.NoError(t, err)
	ends(t, client, schedule(t, client, canaryRecipient), notifyq.StatusSent)

	for _, p := range processes {
		until(t, "it is ready", func() bool {
			code, _ := p.get("/readyz")
			return code == http.StatusOK
		})
		require.Zero(t, p.end())
	}
}

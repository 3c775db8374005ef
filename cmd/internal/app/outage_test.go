package app

import (
	"net/http"
	"strings"
	"testing"

	"github.com/jackc/pgx/v5/pgxpool"
	"github.com/stretchr/testify/require"

	"github.com/notifyq/notifyq"
	"github.com/notifyq/notifyq/cmd/internal/settings"
	"github.com/notifyq/notifyq/internal/test/dbtest"
)

// Started before the migration, as in a deployment that starts everything at once.
func TestWorkerWaitsForItsSchema(t *testing.T) {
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
	client, err := notifyq.NewClient(pool, notifyq.ClientConfig{})
	require.NoError(t, err)
	ends(t, client, schedule(t, client, canaryRecipient), notifyq.StatusSent)
	require.Zero(t, p.end())
}

// An unavailable database must not block shutdown.
func TestWorkerStopsWhileDatabaseIsDown(t *testing.T) {
	t.Parallel()
	p := launch(t, settings.RoleWorker, "DATABASE_URL=postgres://canary:canary@127.0.0.1:1/canary")
	code, body := p.get("/readyz")
	require.Equal(t, http.StatusServiceUnavailable, code)
	require.Contains(t, body, "database")
	require.Zero(t, p.end())
	requireNoCanary(t, p)
}

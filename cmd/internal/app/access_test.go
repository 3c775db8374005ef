package app

import (
	"bytes"
	"context"
	"net/http"
	"strings"
	"testing"

	"github.com/stretchr/testify/require"

	"github.com/notifyq/notifyq/cmd/internal/settings"
	"github.com/notifyq/notifyq/internal/test/dbtest"
	"github.com/notifyq/notifyq/internal/test/level"
	"github.com/notifyq/notifyq/internal/test/nginxtest"
)

// stopWhenStarted is the log of a process that only has to start.
type stopWhenStarted context.CancelFunc

func (stop stopWhenStarted) Write(line []byte) (int, error) {
	if bytes.Contains(line, []byte("process.started")) {
		stop()
	}
	return len(line), nil
}

// startAPI starts an API and stops it again. It returns the exit code and the errors.
func startAPI(t *testing.T, environ ...string) (code int, stderr string) {
	ctx, stop := context.WithCancel(t.Context())
	defer stop()

	out := &buffer{}
	p := Process{Role: settings.RoleAPI, Environ: append(environ, "PORT=0"), Stdout: stopWhenStarted(stop), Stderr: out}
	return p.main(ctx), out.String()
}

func createKey(t *testing.T, environ []string, name, tenant, scopes string) string {
	t.Helper()
	secret, stderr, code := keysCommand(t, environ, "create", name, "-tenant", tenant, "-scopes", scopes)
	require.Zero(t, code, stderr)
	return strings.TrimSpace(secret)
}

func revokeKey(t *testing.T, environ []string, name string) {
	t.Helper()
	_, stderr, code := keysCommand(t, environ, "revoke", name)
	require.Zero(t, code, stderr)
}

// statusWith returns the status of a GET request. An empty key sends none.
func statusWith(t *testing.T, key, url string) int {
	t.Helper()
	var header []string
	if key != "" {
		header = []string{"Authorization", "Bearer " + key}
	}

	status, _, _ := exchange(t, http.MethodGet, url, "", header...)
	return status
}

// behindNginx uses nginx's defaults, which replace a visitor's Host header with the API's loopback address.
func behindNginx(t *testing.T, api *running) string {
	url, _ := nginxtest.Start(t, "location / { proxy_pass http://"+api.address+"; }")
	return url
}

func TestAPIWithoutKeysDoesNotStart(t *testing.T) {
	t.Parallel()
	db := dbtest.New(t)

	for _, setting := range []string{"HOST=127.0.0.1", "HOST=localhost", "HOST=0.0.0.0", "DEMO=true"} {
		code, stderr := startAPI(t, append(fast(db), setting)...)
		require.Equal(t, exitSettings, code, setting)
		require.Contains(t, stderr, "notifyq-api keys create", setting)
		require.Contains(t, stderr, "API_KEYS=none", setting)
	}

	for _, setting := range []string{"API_KEYS=none", "API_KEYS=0123456789abcdef::read"} {
		code, stderr := startAPI(t, append(fast(db), setting)...)
		require.Zero(t, code, stderr)
	}

	// Unsubscribe links and delivery reports must outlive the last key.
	createKey(t, fast(db), "ann", "*", "read")
	revokeKey(t, fast(db), "ann")
	code, stderr := startAPI(t, fast(db)...)
	require.Zero(t, code, stderr)
}

func TestSystemVisitorsBehindNginxNeedAKey(t *testing.T) {
	level.Slow(t)
	t.Parallel()
	environ := []string{"DATABASE_URL=" + dbtest.NewDatabase(t), "API_KEYS="}

	// Before the migration, the API cannot know whether a key is stored.
	api := launch(t, settings.RoleAPI, environ...)
	public := behindNginx(t, api)
	require.Equal(t, http.StatusUnauthorized, statusWith(t, "", public+"/notifications"))

	out, code := command(t, environ, "migrate", "up")
	require.Zero(t, code, out)
	status := http.StatusUnauthorized
	until(t, "the API no longer answers 401", func() bool {
		status = statusWith(t, "", public+"/notifications")
		return status != http.StatusUnauthorized
	})
	require.Equal(t, http.StatusBadGateway, status)
	require.Equal(t, exitFailed, api.code())
	require.Contains(t, api.stderr.String(), "notifyq-api keys create")

	key := createKey(t, environ, "ann", "*", "read")
	public = behindNginx(t, launch(t, settings.RoleAPI, environ...))
	require.Equal(t, http.StatusOK, statusWith(t, key, public+"/notifications"))

	revokeKey(t, environ, "ann")
	until(t, "the key is refused", func() bool { return statusWith(t, key, public+"/notifications") == http.StatusUnauthorized })
	for _, path := range []string{"/notifications", "/metrics"} {
		require.Equal(t, http.StatusUnauthorized, statusWith(t, "", public+path), path)
	}
}

func TestSystemAPIWithAStoredKeyStartsDuringAnOutage(t *testing.T) {
	level.Slow(t)
	t.Parallel()
	db := dbtest.New(t)
	key := createKey(t, fast(db), "ann", "*", "read")

	proxy := dbtest.NewProxy(t, db.URL)
	restore := proxy.Refuse()
	api := launch(t, settings.RoleAPI, "DATABASE_URL="+proxy.URL(), "DATABASE_SCHEMA="+db.Schema, "API_KEYS=")
	url := "http://" + api.address + "/notifications"
	require.Equal(t, http.StatusUnauthorized, statusWith(t, "", url))
	require.Equal(t, http.StatusServiceUnavailable, statusWith(t, key, url))

	restore()
	awaitReady(t, api)
	until(t, "the key is accepted", func() bool { return statusWith(t, key, url) == http.StatusOK })
	require.Zero(t, api.end())
}

func TestSystemNoneNeverOverridesAStoredKey(t *testing.T) {
	level.Slow(t)
	t.Parallel()
	db := dbtest.New(t)
	public := behindNginx(t, launch(t, settings.RoleAPI, append(fast(db), "API_KEYS=none")...))
	for _, path := range []string{"/notifications", "/metrics"} {
		require.Equal(t, http.StatusOK, statusWith(t, "", public+path), path)
	}

	key := createKey(t, fast(db), "ann", "*", "read")
	until(t, "a key is required", func() bool { return statusWith(t, "", public+"/notifications") == http.StatusUnauthorized })
	require.Equal(t, http.StatusOK, statusWith(t, key, public+"/notifications"))

	revokeKey(t, fast(db), "ann")
	restarted := launch(t, settings.RoleAPI, append(fast(db), "API_KEYS=none")...)
	require.Equal(t, http.StatusUnauthorized, statusWith(t, "", "http://"+restarted.address+"/notifications"))
}

// A key from the settings needs no database, so monitoring continues during an outage.
func TestMetricsNeedAKeyForAllTenants(t *testing.T) {
	t.Parallel()
	const operator, tenant, sender = "operator-01234567", "tenant-0123456789", "sender-0123456789"
	url := openNode(t, "DATABASE_URL=postgres:///none?host="+t.TempDir(),
		"API_KEYS="+operator+":*:read,"+tenant+":shop:read+operate,"+sender+":*:schedule") + "/metrics"

	require.Equal(t, http.StatusUnauthorized, statusWith(t, "", url))
	require.Equal(t, http.StatusForbidden, statusWith(t, tenant, url))
	require.Equal(t, http.StatusForbidden, statusWith(t, sender, url))
	require.Equal(t, http.StatusOK, statusWith(t, operator, url))
}

package httpapi_test

import (
	"net/http"
	"net/http/cookiejar"
	"net/url"
	"testing"

	"github.com/stretchr/testify/require"

	"github.com/notifyq/notifyq/internal/server/standalone"
	"github.com/notifyq/notifyq/internal/store"
	"github.com/notifyq/notifyq/internal/test/dbtest"
)

// withConsole enables the console and gives the client a cookie jar.
func withConsole(t *testing.T, change func(*standalone.Config)) *server {
	t.Helper()
	db := dbtest.New(t)
	s := serveOn(t, db, func(c *standalone.Config) {
		c.Console = store.NewConsoleSessions(db.Pool, db.Schema)
		change(c)
	})
	var err error
	s.http.Jar, err = cookiejar.New(nil)
	require.NoError(t, err)
	return s
}

func (s *server) signIn(t *testing.T, key, to string) testResponse {
	t.Helper()
	form := url.Values{"key": {key}, "to": {to}}
	return s.post(t, "/console/signin", form.Encode(), "Content-Type", "application/x-www-form-urlencoded", "Sec-Fetch-Site", "same-origin")
}

func TestConsoleRequiresAKey(t *testing.T) {
	t.Parallel()
	s := withConsole(t, manyKeys(t))
	require.Contains(t, s.get(t, "/console").body, `name="key"`)
	require.Equal(t, http.StatusUnauthorized, s.signIn(t, "guess-0123456789", "").status)
	a := s.signIn(t, allSystem, "channels")
	require.Equal(t, http.StatusOK, a.status)
	require.Contains(t, a.body, "Channels and workers")
	require.Contains(t, a.header.Get("Content-Security-Policy"), "script-src 'self'")
	require.Equal(t, http.StatusNotFound, s.get(t, "/console/nothing/ann@example.com").status)

	s.get(t, "/notifications/").requireProblem(t, http.StatusNotFound, "not_found")
	s.get(t, "/console//channels").requireProblem(t, http.StatusNotFound, "not_found")
	s.do(t, http.MethodDelete, "/console/channels", "").requireProblem(t, http.StatusMethodNotAllowed, "method_not_allowed")

	require.Contains(t, s.logs.String(), `"path":"/console/{page...}","status":401`)
	for _, personal := range []string{"ann@", "guess", allSystem} {
		require.NotContains(t, s.logs.String(), personal)
	}
	require.NotContains(t, s.get(t, "/openapi.json").body, "/console")
}

func TestConsoleIsOffByDefault(t *testing.T) {
	t.Parallel()
	s := serve(t, nil)
	for _, path := range []string{"/console", "/console/", "/console/signin", "/console/assets/style.css"} {
		s.get(t, path).requireProblem(t, http.StatusNotFound, "not_found")
	}
}

package httpapi_test

import (
	"errors"
	"fmt"
	"log/slog"
	"net/http"
	"net/http/httptest"
	"strings"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/notifyq/notifyq"
	"github.com/notifyq/notifyq/httpapi"
	"github.com/notifyq/notifyq/internal/test/dbtest"
	"github.com/notifyq/notifyq/internal/test/level"
)

var everyScope = []httpapi.Scope{httpapi.ScopeSchedule, httpapi.ScopeRead, httpapi.ScopeOperate}

// embed mounts the public handler under /queue. The X-User header selects what the hook returns.
func embed(t *testing.T) *server {
	t.Helper()
	s := &server{db: dbtest.New(t), logs: &logs{}}
	var err error
	s.client, err = notifyq.NewClient(s.db.Pool, dbtest.WithMargins(notifyq.ClientConfig{Schema: s.db.Schema}))
	require.NoError(t, err)
	users := map[string]httpapi.Identity{
		"admin":      {Actor: "admin", AllTenants: true, Scopes: everyScope},
		"acme":       {Actor: "acme/billing", Tenant: "acme", Scopes: everyScope},
		"other":      {Actor: "other", Tenant: "other", Scopes: everyScope},
		"default":    {Actor: "default", Scopes: everyScope},
		"star":       {Actor: "star", Tenant: "*", Scopes: everyScope},
		"no scopes":  {Actor: "a", AllTenants: true},
		"no actor":   {AllTenants: true, Scopes: everyScope},
		"bad actor":  {Actor: "a\nb", Scopes: everyScope},
		"bad tenant": {Actor: "a", Tenant: strings.Repeat("t", 65), Scopes: everyScope},
		"ambiguous":  {Actor: "a", Tenant: "acme", AllTenants: true, Scopes: everyScope},
	}
	api, err := httpapi.New(httpapi.Config{
		Client: s.client, Timeout: time.Minute, Logger: slog.New(slog.NewJSONHandler(s.logs, nil)),
		Authenticate: func(r *http.Request) (httpapi.Identity, error) {
			switch user := r.Header.Get("X-User"); user {
			case "expired":
				return users["admin"], fmt.Errorf("canary: %w", httpapi.ErrUnauthenticated)
			case "error":
				return users["admin"], errors.New("canary")
			case "panic":
				panic("canary")
			default:
				return users[user], nil
			}
		},
	})
	require.NoError(t, err)
	mux := http.NewServeMux()
	mux.Handle("/queue/", http.StripPrefix("/queue", api))
	listening := httptest.NewServer(mux)
	t.Cleanup(listening.Close)
	s.url, s.http = listening.URL+"/queue", listening.Client()
	return s
}

func TestNewRejectsInvalidConfig(t *testing.T) {
	t.Parallel()
	client, hook := new(notifyq.Client), func(*http.Request) (httpapi.Identity, error) { return httpapi.Identity{}, nil }
	for field, cfg := range map[string]httpapi.Config{
		"Client":         {Authenticate: hook},
		"Authenticate":   {Client: client},
		"Timeout":        {Client: client, Authenticate: hook, Timeout: -1},
		"MaxRequests":    {Client: client, Authenticate: hook, MaxRequests: -1},
		"MaxMemoryBytes": {Client: client, Authenticate: hook, MaxMemoryBytes: -1},
		"PoolSize":       {Client: client, Authenticate: hook, PoolSize: -1},
	} {
		_, err := httpapi.New(cfg)
		require.ErrorContains(t, err, field)
	}
}

func TestAuthenticationFailsClosed(t *testing.T) {
	t.Parallel()
	s := embed(t)
	codes := map[int]string{401: "unauthorized", 403: "missing_scope", 500: "internal_error", 503: "unavailable"}
	for user, status := range map[string]int{
		"expired": 401, "no scopes": 403, "error": 503,
		"zero value": 500, "no actor": 500, "bad actor": 500, "bad tenant": 500, "ambiguous": 500, "panic": 500,
	} {
		for _, route := range everyCall(nobodysID) {
			method, target := split(route)
			response := s.do(t, method, target, body(), "X-User", user)
			response.requireProblem(t, status, codes[status])
			require.NotContains(t, response.body, "canary")
		}
	}
	require.Zero(t, s.stored(t))
	require.Contains(t, s.logs.String(), "authenticate: canary")
	require.Contains(t, s.logs.String(), "invalid identity: Actor")
}

func TestEmbeddedHandlerIsolatesTenants(t *testing.T) {
	t.Parallel()
	s := embed(t)
	id := s.schedule(t, body(), "X-User", "acme")["id"].(string)
	for _, user := range []string{"other", "default", "star"} {
		s.get(t, "/notifications/"+id, "X-User", user).requireProblem(t, http.StatusNotFound, "not_found")
		s.do(t, http.MethodDelete, "/notifications/"+id, "", "X-User", user).requireProblem(t, http.StatusNotFound, "not_found")
		s.post(t, "/channels/SMS/pause", "", "X-User", user).requireProblem(t, http.StatusForbidden, "tenant_key")
	}
	require.Equal(t, "acme", s.get(t, "/notifications/"+id, "X-User", "admin").object(t)["tenant"])
	require.Equal(t, http.StatusOK, s.do(t, http.MethodDelete, "/notifications/"+id, "", "X-User", "acme").status)
	var actor string
	require.NoError(t, s.db.Pool.QueryRow(t.Context(), "select actor from "+s.db.Schema+".operations").Scan(&actor))
	require.Equal(t, "acme/billing", actor)
}

func TestEmbeddedHandlerWorksUnderAPrefix(t *testing.T) {
	level.Slow(t)
	t.Parallel()
	s := embed(t)
	s.schedule(t, body("idempotencyKey", `"first"`), "X-User", "acme")
	created := s.post(t, "/notifications", body(), "X-User", "acme")
	require.Equal(t, "/queue/notifications/"+created.object(t)["id"].(string), created.header.Get("Location"))
	require.Regexp(t, `^</queue/notifications\?cursor=`, s.get(t, "/notifications?limit=1", "X-User", "acme").header.Get("Link"))
	s.post(t, "/notifications/search", strings.Repeat(" ", 129<<10), "X-User", "acme").
		requireProblem(t, http.StatusRequestEntityTooLarge, "body_too_large")
	for _, target := range []string{"/docs", "/openapi.json", "/metrics", "/health", "/console/"} {
		s.get(t, target, "X-User", "admin").requireProblem(t, http.StatusNotFound, "not_found")
	}
}

func TestCrossOriginChangesRequireABearerToken(t *testing.T) {
	level.Slow(t)
	t.Parallel()
	s := embed(t)
	pause := func(site, authorization string) testResponse {
		return s.post(t, "/channels/SMS/pause", "", "X-User", "admin", "Sec-Fetch-Site", site, "Authorization", authorization)
	}
	pause("cross-site", "").requireProblem(t, http.StatusForbidden, "cross_origin")
	pause("cross-site", "Basic YTpi").requireProblem(t, http.StatusForbidden, "cross_origin")
	require.Equal(t, http.StatusOK, pause("cross-site", "Bearer token").status)
	require.Equal(t, http.StatusOK, pause("same-origin", "").status)
}

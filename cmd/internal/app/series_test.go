package app

import (
	"log/slog"
	"net/http"
	"net/http/httptest"
	"strings"
	"testing"

	"github.com/stretchr/testify/require"

	"github.com/notifyq/notifyq/cmd/internal/settings"
	"github.com/notifyq/notifyq/internal/server/standalone"
	"github.com/notifyq/notifyq/internal/test/dbtest"
	"github.com/notifyq/notifyq/internal/test/level"
)

func TestDisabledRouteKeepsItsMetricLabel(t *testing.T) {
	level.Slow(t)
	t.Parallel()
	s, err := settings.Load(append(fast(dbtest.New(t)), "DEMO=false", "API_KEYS=none"), settings.Options{Role: settings.RoleAPI})
	require.NoError(t, err)
	node, err := NewNode(t.Context(), NodeConfig{
		Name: "notifyq-api", Settings: s, Logger: slog.New(slog.DiscardHandler), API: true,
		Margins: dbtest.Margins(),
	})
	require.NoError(t, err)
	defer node.Close()
	for _, path := range []string{"/webhooks/mock", "/unknown"} {
		node.handler.ServeHTTP(httptest.NewRecorder(), httptest.NewRequest(http.MethodPost, path, nil))
	}
	w, r := httptest.NewRecorder(), httptest.NewRequest(http.MethodGet, "http://localhost/metrics", nil)
	r.Header.Set("Accept", "text/plain")
	node.handler.ServeHTTP(w, r)
	require.Contains(t, w.Body.String(), `notifyq_http_requests_total{code="404",method="POST",route="/webhooks/mock"} 1`)
	require.Contains(t, w.Body.String(), `notifyq_http_requests_total{code="404",method="other",route="other"} 1`)
}

// Prometheus stores each series for weeks, so unauthenticated callers must not be able to create many.
func TestSystemRequestsCannotInflateMetricCardinality(t *testing.T) {
	level.Slow(t)
	t.Parallel()
	s, err := settings.Load(append(fast(dbtest.New(t)), "DEMO=true", "API_KEYS=stranger-01234567:*:read"),
		settings.Options{Role: settings.RoleAPI})
	require.NoError(t, err)
	node, err := NewNode(t.Context(), NodeConfig{
		Name: "notifyq-api", Settings: s, Logger: slog.New(slog.DiscardHandler), API: true,
		Margins: dbtest.Margins(),
	})
	require.NoError(t, err)
	defer node.Close()
	ask := func(method, target string) {
		node.handler.ServeHTTP(httptest.NewRecorder(), httptest.NewRequest(method, target, strings.NewReader("x")))
	}
	patterns, err := standalone.Patterns()
	require.NoError(t, err)
	for _, pattern := range patterns {
		path := pattern[strings.Index(pattern, "/"):]
		for _, method := range []string{
			http.MethodGet, http.MethodHead, http.MethodPost, http.MethodPut, http.MethodPatch, http.MethodDelete,
			http.MethodConnect, http.MethodOptions, http.MethodTrace, "STRANGE",
		} {
			for _, target := range []string{path, path + "/", "/" + path, path + "/x", path + "?x=y"} {
				ask(method, target)
			}
		}
	}
	scraped := httptest.NewRecorder()
	node.metrics.ServeHTTP(scraped, httptest.NewRequest(http.MethodGet, "/metrics", nil))
	series := 0
	for line := range strings.Lines(scraped.Body.String()) {
		if !strings.HasPrefix(line, "#") {
			series++
		}
	}
	require.Less(t, series, 4*len(patterns), "each route got 50 different requests")
}

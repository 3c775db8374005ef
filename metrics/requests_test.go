package metrics

import (
	"io"
	"net/http"
	"net/http/httptest"
	"strings"
	"testing"

	"github.com/google/uuid"
	"github.com/prometheus/client_golang/prometheus/testutil"
	"github.com/stretchr/testify/require"

	"github.com/notifyq/notifyq/internal/server/httpserver"
)

// Label cardinality must not grow with the ids, methods and paths that clients send.
func TestRequestLabelsAreBounded(t *testing.T) {
	t.Parallel()
	m := newMetrics(t, Config{Client: &source{}})
	serve := func(w http.ResponseWriter, r *http.Request) {
		switch r.URL.Path {
		case "/panic":
			panic(http.ErrAbortHandler)
		case "/notifications":
		default:
			w.WriteHeader(http.StatusEarlyHints)
			w.WriteHeader(http.StatusTeapot)
			_, _ = io.WriteString(w, "x")
		}
	}
	mux := http.NewServeMux()
	for _, pattern := range []string{"GET /notifications", "POST /notifications", "GET /notifications/{id}", "GET /panic"} {
		mux.HandleFunc(pattern, serve)
	}
	h := m.InstrumentHandler(http.StripPrefix("/queue", httpserver.Routes(mux)))
	ask := func(method, target string) {
		h.ServeHTTP(httptest.NewRecorder(), httptest.NewRequest(method, "/queue"+target, nil))
	}
	for i := range 50 {
		id := uuid.NewString()
		ask(http.MethodGet, "/notifications/"+id+"?canary")
		ask(http.MethodPost, "/canary/"+id)
		ask(http.MethodPut, "/notifications/"+id)
		ask("CANARY"+strings.Repeat("X", i), "/notifications/"+id)
		ask(http.MethodGet, "//notifications/"+id)
	}
	ask(http.MethodPost, "/notifications")
	ask(http.MethodHead, "/notifications")
	require.Panics(t, func() { ask(http.MethodGet, "/panic") })
	require.Equal(t, 6, testutil.CollectAndCount(m.requests.total))
	require.Equal(t, 3, testutil.CollectAndCount(m.requests.duration), "none of what was refused")
	text := gather(t, m)
	require.NotContains(t, strings.ToLower(text), "canary")
	for _, line := range []string{
		`notifyq_http_requests_total{code="418",method="GET",route="/notifications/{id}"} 50`,
		`notifyq_http_requests_total{code="404",method="other",route="other"} 100`,
		`notifyq_http_requests_total{code="405",method="other",route="other"} 100`,
		`notifyq_http_requests_total{code="200",method="POST",route="/notifications"} 1`,
		`notifyq_http_requests_total{code="200",method="GET",route="/notifications"} 1`,
		`notifyq_http_requests_total{code="500",method="GET",route="/panic"} 1`,
		`notifyq_http_request_duration_seconds_count{method="POST",route="/notifications"} 1`,
	} {
		require.Contains(t, text, line+"\n")
	}
}

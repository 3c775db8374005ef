package console_test

import (
	"log/slog"
	"net/http"
	"net/http/httptest"
	"strings"
	"testing"

	"github.com/stretchr/testify/require"

	"github.com/notifyq/notifyq/console"
	"github.com/notifyq/notifyq/internal/test/level"
)

func TestViewerWithoutAStatedTenantIsLoggedOnce(t *testing.T) {
	level.Slow(t)
	t.Parallel()
	var log strings.Builder
	var viewer console.Viewer
	handler := console.Handler(open(t, console.Options{}).client, console.Options{
		Logger: slog.New(slog.NewTextHandler(&log, nil)),
		Viewer: func(*http.Request) (console.Viewer, error) { return viewer, nil },
	})
	warningsAfter := func(v console.Viewer) int {
		viewer = v
		response := httptest.NewRecorder()
		handler.ServeHTTP(response, httptest.NewRequestWithContext(t.Context(), http.MethodGet, "/activity", nil))
		require.Equal(t, http.StatusOK, response.Code)
		return strings.Count(log.String(), "console.viewer_unrestricted")
	}
	require.Zero(t, warningsAfter(console.Viewer{Actor: "ann", Tenant: new("acme")}))
	require.Zero(t, warningsAfter(console.Viewer{Actor: "ann", AllTenants: true}))
	require.Equal(t, 1, warningsAfter(console.Viewer{Actor: "ann", NoReveal: true}))
	require.Equal(t, 2, warningsAfter(console.Viewer{Actor: "ann"}))
	require.Equal(t, 2, warningsAfter(console.Viewer{Actor: "bob"}))
}

package console_test

import (
	"log/slog"
	"net/http"
	"net/http/httptest"
	"strings"
	"testing"

	"github.com/stretchr/testify/require"

	"github.com/notifyq/notifyq"
	"github.com/notifyq/notifyq/console"
	"github.com/notifyq/notifyq/internal/test/level"
)

func TestViewerNeedsATenantOrAllTenants(t *testing.T) {
	level.Slow(t)
	t.Parallel()
	b := open(t, console.Options{})
	job := b.schedule(notifyq.Notification{Tenant: "acme", IdempotencyKey: "k", Channel: "EMAIL", Recipient: "u@example.test", Payload: []byte(`{}`)})

	serve := func(v console.Viewer, method, path string) (status int, logged string) {
		var log strings.Builder
		handler := console.Handler(b.client, console.Options{
			Logger: slog.New(slog.NewTextHandler(&log, nil)),
			Viewer: func(*http.Request) (console.Viewer, error) { return v, nil },
		})

		response := httptest.NewRecorder()
		handler.ServeHTTP(response, httptest.NewRequestWithContext(t.Context(), method, path, nil))
		return response.Code, log.String()
	}

	page := "/jobs/" + job.ID.String()
	for method, path := range map[string]string{http.MethodGet: page, http.MethodPost: page + "/cancel"} {
		status, logged := serve(console.Viewer{Actor: "ann", MayOperate: true}, method, path)
		require.Equal(t, http.StatusForbidden, status)
		require.Contains(t, logged, "Viewer.Tenant or Viewer.AllTenants")
	}

	for viewer, want := range map[console.Viewer]int{
		{Actor: "ann", AllTenants: true}:                      http.StatusOK,
		{Actor: "ann", Tenant: new("acme")}:                   http.StatusOK,
		{Actor: "ann", Tenant: new("")}:                       http.StatusNotFound,
		{Actor: "ann", Tenant: new("zeta"), AllTenants: true}: http.StatusNotFound,
	} {
		status, logged := serve(viewer, http.MethodGet, page)
		require.Equal(t, want, status)
		require.Empty(t, logged)
	}
}

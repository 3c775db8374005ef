package app

import (
	"log/slog"
	"net/http"
	"net/http/httptest"
	"strings"
	"testing"

	"github.com/stretchr/testify/require"

	"github.com/notifyq/notifyq/cmd/internal/settings"
	"github.com/notifyq/notifyq/internal/test/dbtest"
	"github.com/notifyq/notifyq/internal/test/level"
)

// Behind a balancer each request may reach another process.
func TestConsoleCookieWorksAcrossProcesses(t *testing.T) {
	level.Slow(t)
	t.Parallel()
	db := dbtest.New(t)
	process := func(more ...string) http.Handler {
		s, err := settings.Load(append(append(fast(db), "API_KEYS=operator-01234567:*:read"), more...), settings.Options{Role: settings.RoleAPI})
		require.NoError(t, err)
		node, err := NewNode(t.Context(), NodeConfig{Name: "notifyq-api", Settings: s, Logger: slog.New(slog.DiscardHandler), API: true})
		require.NoError(t, err)
		t.Cleanup(node.Close)
		return node.handler
	}
	r := httptest.NewRequest(http.MethodPost, "/console/signin", strings.NewReader("key=operator-01234567"))
	r.Header.Set("Content-Type", "application/x-www-form-urlencoded")
	signedIn := httptest.NewRecorder()
	process().ServeHTTP(signedIn, r)
	cookies := signedIn.Result().Cookies()
	require.Len(t, cookies, 1, signedIn.Body)

	channels := func(h http.Handler) int {
		r := httptest.NewRequest(http.MethodGet, "/console/channels", nil)
		r.AddCookie(cookies[0])
		w := httptest.NewRecorder()
		h.ServeHTTP(w, r)
		return w.Code
	}
	require.Equal(t, http.StatusOK, channels(process()))
	require.Equal(t, http.StatusNotFound, channels(process("CONSOLE=false")))
}

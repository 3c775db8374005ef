//go:build system

package httpapi_test

import (
	"net/http"
	"testing"

	"github.com/stretchr/testify/require"

	"github.com/notifyq/notifyq/internal/test/dbtest"
)

func TestSystemReturns503UntilDatabaseRestarts(t *testing.T) {
	t.Parallel()
	server := dbtest.NewServer(t)
	s := serveOn(t, server.New(t), nil)
	id := s.made(t, "before", "ok", "delaySeconds", "60")
	for _, halt := range []func(testing.TB){server.Stop, server.Crash} {
		halt(t)
		for _, c := range everyCall(id) {
			a := s.call(t, c)
			a.requireProblem(t, http.StatusServiceUnavailable, "database_unavailable")
			require.Equal(t, "5", a.header.Get("Retry-After"))
		}
		require.Equal(t, http.StatusBadRequest, s.post(t, "/notifications", "{}").status, "what is wrong stays wrong")
		server.Restart(t)
		require.Equal(t, http.StatusOK, s.get(t, "/notifications/"+id).status, "at once")
		require.Len(t, s.list(t).Items, 1, "nothing was stored meanwhile")
	}
	require.Contains(t, s.logs.String(), `"level":"ERROR","msg":"http.request"`)
}

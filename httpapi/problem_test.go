package httpapi_test

import (
	"net/http"
	"testing"

	"github.com/stretchr/testify/require"

	"github.com/notifyq/notifyq/internal/test/dbtest"
)

// Retrying does not fix a bug in this program, and the log must not suggest a network problem.
func TestUnreadableRowIsNotReportedAsOutage(t *testing.T) {
	t.Parallel()
	s := serve(t, nil)
	id := s.schedule(t, body())["id"].(string)
	for _, sql := range []string{"alter column recipient drop not null", ""} {
		if sql == "" {
			sql = "update " + s.db.Schema + ".notifications set recipient = null"
		} else {
			sql = "alter table " + s.db.Schema + ".notifications " + sql
		}
		_, err := s.db.Pool.Exec(t.Context(), sql)
		require.NoError(t, err)
	}
	for _, target := range []string{"/notifications/" + id, "/notifications"} {
		a := s.get(t, target)
		a.requireProblem(t, http.StatusInternalServerError, "internal_error")
		require.Empty(t, a.header.Get("Retry-After"))
	}
	require.NotContains(t, s.logs.String(), "database connection failed")
}

func TestMissingSchemaReturns503(t *testing.T) {
	t.Parallel()
	missing := *dbtest.New(t)
	missing.Schema = "no_such_schema"
	s := serveOn(t, &missing, nil)
	for _, a := range []testResponse{s.post(t, "/notifications", body()), s.get(t, "/notifications")} {
		p := a.requireProblem(t, http.StatusServiceUnavailable, "database_unavailable")
		require.Contains(t, p.Detail, "schema")
		require.NotContains(t, p.Detail, "is unavailable")
		require.NotEmpty(t, a.header.Get("Retry-After"))
	}
}

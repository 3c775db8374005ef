package e2e_test

import (
	"bytes"
	"net/http"
	"os/exec"
	"strings"
	"testing"

	"github.com/stretchr/testify/require"
)

// keys runs notifyq-api keys and returns its output, which is only the key.
func (s *system) keys(args ...string) string {
	s.t.Helper()
	var out, errs bytes.Buffer
	cmd := exec.CommandContext(s.t.Context(), binary(s.t, "notifyq-api"), append([]string{"keys"}, args...)...)
	cmd.Env = s.environ
	cmd.Stdout = &out
	cmd.Stderr = &errs
	require.NoError(s.t, cmd.Run(), errs.String())
	return strings.TrimSuffix(out.String(), "\n")
}

func TestSystemKeysAreCreatedRotatedAndRevokedLive(t *testing.T) {
	begin(t)
	s := assemble(t, 0, "API_KEYS=none")
	other := s.start("notifyq-api", "API_KEYS="+apiKeys)
	both := func(key string, status int) {
		t.Helper()
		for _, p := range []*process{s.api, other} {
			c := s.probe(p)
			c.key = key
			until(t, p.name+" returns the expected status", func() bool { return c.get("/notifications").status == status })
		}
	}
	open := s.as("")
	open.get("/notifications").want(http.StatusOK)

	first := s.keys("create", "ann", "-tenant", "*", "-scopes", "read+operate")
	both(first, http.StatusOK)
	both("", http.StatusUnauthorized)
	second := s.keys("rotate", "ann", "-grace", "1h")
	both(second, http.StatusOK)
	both(first, http.StatusOK)
	s.as(first).post("/channels/SMS/pause", `{}`).want(http.StatusOK)
	s.as(second).post("/channels/SMS/resume", `{}`).want(http.StatusOK)
	s.as(second).post("/notifications", notification("eve")).refused(http.StatusForbidden, "missing_scope")

	var entries []string
	query := "select array_agg(what || ' by ' || replace(actor, session_user, 'OWNER') order by id) from " + s.table("operations")
	require.NoError(t, s.db.Pool.QueryRow(t.Context(), query).Scan(&entries))
	require.Equal(t, []string{"create_key by role OWNER", "rotate_key by role OWNER", "pause by ann", "resume by ann"}, entries)

	s.keys("revoke", "ann")
	both(second, http.StatusUnauthorized)
	both(first, http.StatusUnauthorized)
	open.get("/notifications").refused(http.StatusUnauthorized, "unauthorized")
	c := s.probe(other)
	c.key = shop
	c.get("/notifications").want(http.StatusOK)
	for _, p := range s.processes {
		require.NotContains(t, p.log(), first)
		require.NotContains(t, p.log(), second)
	}
}

package api_test

import (
	"net/http"
	"strings"
	"testing"

	"github.com/danielgtaylor/huma/v2"
	"github.com/stretchr/testify/require"

	"github.com/notifyq/notifyq/internal/test/level"
)

// profileRoutes need several scopes.
var profileRoutes = map[string]string{
	"GET /users": "users+read", "POST /users/search": "users+read", "GET /users/{user}/explain": "users+read",
	"POST /users/{user}/export": "users+read+reveal",
}

func TestProfilesNeedEveryScopeAndStayInTheirTenant(t *testing.T) {
	level.Slow(t)
	t.Parallel()
	s := serve(t)
	_, request, body := s.example("POST /notices")
	s.ok(acme, request, body)
	for pattern, scopes := range profileRoutes {
		op, request, body := s.example(pattern)
		response, result := s.ok("acme:"+scopes, request, body), &huma.ValidateResult{}
		require.Contains(t, response, "ann@example.com")
		huma.Validate(s.document().Components.Schemas, op.Responses["200"].Content["application/json"].Schema,
			huma.NewPathBuffer(nil, 0), huma.ModeReadFromServer, parse[any](t, response), result)
		require.Empty(t, result.Errors, response)

		for scope := range strings.SplitSeq(scopes+"+tenants", "+") {
			s.refused("*:"+strings.Replace(scopes+"+tenants", scope, "schedule", 1), request+"?tenant=acme", body, http.StatusForbidden, "missing_scope")
		}
		s.refused("rival:"+scopes, request+"?tenant=acme", body, http.StatusBadRequest, "invalid_request")
		for _, key := range []string{"rival:", "*:"} {
			require.NotContains(t, s.do(key+scopes, request, body).Body.String(), "ann@example.com")
		}
	}
	require.Contains(t, s.ok("*:users+read+tenants", "GET /users", ""), ann)
	require.NotContains(t, s.ok("*:users+read+tenants", "GET /users?tenant=rival", ""), ann)
	require.NotRegexp(t, ann+"|ann@", s.logs.String())
}

func TestWarningsAndTheAuditLogNameOnlyVisibleUsers(t *testing.T) {
	level.Slow(t)
	t.Parallel()
	s := serve(t)
	s.ok("acme:users+read+reveal", "POST /users/"+ann+"/export", `{"reason":"r"}`)
	for key, visible := range map[string]bool{
		"acme:read+operate": false, "*:read+operate+tenants": false, "*:read+operate+users": false,
		"acme:read+operate+users": true, "*:read+operate+users+tenants": true,
	} {
		erased := s.ok(key, "POST /recipients/erase", `{"recipient":"ann@example.com","dryRun":true}`)
		require.Contains(t, erased, "This erases only the address.")
		require.Equal(t, visible, strings.Contains(erased, ann), key)
		require.Equal(t, visible, strings.Contains(s.ok(key, "GET /audit-log", ""), ann), key)
	}
}

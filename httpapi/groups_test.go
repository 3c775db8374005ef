package httpapi_test

import (
	"net/http"
	"testing"

	"github.com/stretchr/testify/require"

	"github.com/notifyq/notifyq/internal/test/level"
)

func TestOnlyOperatorsReachGroupsInAllTenants(t *testing.T) {
	level.Slow(t)
	t.Parallel()
	s := serve(t, manyKeys(t))
	acme, system := bearer(acmeAll), bearer(allSystem)
	s.schedule(t, body("group", `"news"`), bearer(otherAll)...)

	for _, action := range []string{"pause", "resume", "cancel"} {
		require.Regexp(t, `^Nothing matched.*"other".*allTenants=true`, s.post(t, "/groups/news/"+action+"?noTenant=true", "", system...).object(t)["warning"])
		require.Regexp(t, `^Nothing matched[^"]*$`, s.post(t, "/groups/news/"+action, "", acme...).object(t)["warning"])
		s.post(t, "/groups/news/"+action+"?allTenants=true", "", acme...).requireProblem(t, http.StatusForbidden, "tenant_key")
	}
	missing := s.get(t, "/groups/news?tenant=Other", system...)
	require.Equal(t, http.StatusNotFound, missing.status)
	require.Contains(t, missing.object(t)["warning"], `"other"`)
	s.get(t, "/groups/news?allTenants=true", acme...).requireProblem(t, http.StatusForbidden, "tenant_key")
	s.get(t, "/groups/news?allTenants=true&tenant=other", system...).requireFault(t, "allTenants")
	s.get(t, "/groups/news?allTenants=yes", system...).requireFault(t, "allTenants")
	s.get(t, "/groups?tenant=other", acme...).requireFault(t, "tenant")
	require.JSONEq(t, `{"items":[],"nextCursor":null}`, s.get(t, "/groups", acme...).body)

	require.JSONEq(t, `{"paused":true,"tenants":1}`, s.post(t, "/groups/news/pause?allTenants=true", "", system...).body)
	require.Regexp(t, `"name":"news","tenant":"other".*"pausedAt":"2`, s.get(t, "/groups", system...).body)
	require.JSONEq(t, `{"cancelled":1,"inFlight":0,"more":false,"tenants":1}`, s.post(t, "/groups/news/cancel?allTenants=true", "", system...).body)
}

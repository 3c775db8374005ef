package httpapi_test

import (
	"net/http"
	"testing"

	"github.com/stretchr/testify/require"

	"github.com/notifyq/notifyq/internal/test/level"
)

func TestAuditLogAndTenantsOverHTTP(t *testing.T) {
	level.Slow(t)
	t.Parallel()
	s := serve(t, manyKeys(t))
	operator := bearer(allSystem)
	acme := bearer(acmeAll)
	s.do(t, http.MethodPut, "/tenants/acme/limits", `{"paused":true,"reason":"unpaid"}`, operator...)
	s.do(t, http.MethodPut, "/tenants/bolt/limits", `{"weight":2}`, operator...)
	for _, path := range []string{"/audit-log", "/tenants"} {
		page := s.get(t, path+"?limit=1", operator...).object(t)
		require.Len(t, page["items"], 1)
		page = s.get(t, path+"?cursor="+page["nextCursor"].(string), operator...).object(t)
		require.Len(t, page["items"], 1)
		require.Nil(t, page["nextCursor"])

		own := s.get(t, path, acme...)
		require.Len(t, own.object(t)["items"], 1)
		require.NotRegexp(t, "bolt|unpaid", string(own.body))
	}
	require.Contains(t, string(s.get(t, "/audit-log?action=pause_tenant&tenant=acme", operator...).body), `"reason":"unpaid"`)
	for path, field := range map[string]string{
		"/audit-log?actor=x": "actor", "/audit-log?action=X": "action", "/audit-log?cursor=x": "cursor", "/tenants?limit=101": "limit",
	} {
		r := s.get(t, path, acme...)
		require.Equal(t, http.StatusBadRequest, r.status, path)
		require.Contains(t, string(r.body), `"field":"`+field+`"`)
	}
}

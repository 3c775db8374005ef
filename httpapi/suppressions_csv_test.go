package httpapi_test

import (
	"net/http"
	"testing"

	"github.com/stretchr/testify/require"

	"github.com/notifyq/notifyq/internal/server/standalone"
)

func TestSuppressionCSVStaysWithinTheTenant(t *testing.T) {
	t.Parallel()
	s := serve(t, func(c *standalone.Config) { manyKeys(t)(c); c.RequireReason = true })
	upload := func(query, file string) testResponse {
		return s.post(t, "/suppressions/import?"+query, file, append(bearer(acmeAll), "Content-Type", "text/csv")...)
	}
	const file = "Email;Type\r\nj\xf6rg@example.com;Hard bounce\r\nbob@example.com;Soft bounce\r\n"
	for query, field := range map[string]string{
		"": "reason", "reason=r&tenant=other": "tenant", "reason=r&type=x": "type", "reason=r&dryRun=1": "dryRun",
		"reason=r&country=x": "country", "reason=r&allTenants=true": "line 2",
	} {
		upload(query, file).requireFault(t, field)
	}
	upload("reason=r", file+"nobody;spam").requireFault(t, "line 4")
	require.Equal(t, http.StatusUnsupportedMediaType, s.post(t, "/suppressions/import", "{}", bearer(acmeAll)...).status)
	require.Equal(t, http.StatusOK, upload("dryRun=true", file).status)
	require.JSONEq(t, `{"rows":2,"added":1,"skipped":1,"undated":0}`, upload("reason=r", file).body)

	exported := s.get(t, "/suppressions/export?type=bounce", bearer(acmeAll)...)
	require.Equal(t, "text/csv; charset=utf-8", exported.header.Get("Content-Type"))
	require.Regexp(t, "\r\njörg@example.com,EMAIL,bounce,,acme,.*\r\n$", exported.body)
	require.NotContains(t, s.get(t, "/suppressions/export", bearer(otherAll)...).body, "@")
	s.get(t, "/suppressions/export?tenant=acme", bearer(otherAll)...).requireFault(t, "tenant")
	s.get(t, "/suppressions/export?since=x", bearer(acmeAll)...).requireFault(t, "since")
}

package httpapi_test

import (
	"net/http"
	"testing"

	"github.com/stretchr/testify/require"

	"github.com/notifyq/notifyq/internal/server/standalone"
	"github.com/notifyq/notifyq/internal/test/level"
)

func TestTenantKeyManagesOnlyItsSuppressions(t *testing.T) {
	level.Slow(t)
	t.Parallel()
	s := serve(t, manyKeys(t))
	operator := bearer(allSystem)
	acme := bearer(acmeAll)
	const ann = `{"channel":"email","address":" Ann@Example.com"`
	own := s.post(t, "/suppressions", ann+`,"reason":"Bounce"}`, acme...).object(t)
	require.Subset(t, own, map[string]any{"tenant": "acme", "channel": "EMAIL", "address": "ann@example.com", "type": "bounce", "expiresAt": nil})
	require.Equal(t, own, s.post(t, "/suppressions", ann+`,"type":"bounce"}`, acme...).object(t))
	for field, member := range map[string]string{
		"tenant": `"tenant":"bolt"`, "allTenants": `"allTenants":true`, "type": `"type":"soft"`, "category": `"category":"a b"`,
		"expiresAt": `"expiresAt":"2020-01-01T00:00:00Z"`, "body": `"limit":1`,
	} {
		s.post(t, "/suppressions", ann+","+member+"}", acme...).requireFault(t, field)
	}
	s.post(t, "/suppressions", `{"channel":"EMAL","address":"a@b.c"}`, acme...).requireFault(t, "channel")
	s.post(t, "/suppressions", `{"channel":"EMAIL","address":"a@b.c, d@e.f"}`, acme...).requireFault(t, "address")
	s.post(t, "/suppressions/remove", `{}`, acme...).requireFault(t, "address")

	s.post(t, "/suppressions", ann+`,"tenant":"bolt"}`, operator...)
	shared := "/suppressions/" + s.post(t, "/suppressions", ann+`,"allTenants":true}`, operator...).object(t)["id"].(string)
	require.Equal(t, []any{own}, s.post(t, "/suppressions/search", ann+"}", acme...).object(t)["items"])
	require.Equal(t, []any{own}, s.get(t, "/suppressions", acme...).object(t)["items"])
	require.Equal(t, http.StatusNotFound, s.do(t, http.MethodDelete, shared, "", acme...).status)
	require.EqualValues(t, 1, s.post(t, "/suppressions/remove", ann+"}", acme...).object(t)["removed"])
	require.Equal(t, http.StatusOK, s.do(t, http.MethodDelete, shared, "", operator...).status)
	require.Len(t, s.get(t, "/suppressions", operator...).object(t)["items"], 1)
}

func TestSuppressionCSVStaysWithinTheTenant(t *testing.T) {
	level.Slow(t)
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
	require.Contains(t, upload("dryRun=true&type=unsubscribe", "Email,Category\nann@example.com,Customer").body, `the category \"Customer\"`)
	require.JSONEq(t, `{"rows":2,"added":1,"skipped":1,"undated":0}`, upload("reason=r", file).body)

	exported := s.get(t, "/suppressions/export?type=bounce", bearer(acmeAll)...)
	require.Equal(t, "text/csv; charset=utf-8", exported.header.Get("Content-Type"))
	require.Regexp(t, "\r\njörg@example.com,EMAIL,bounce,,acme,.*\r\n$", exported.body)
	require.NotContains(t, s.get(t, "/suppressions/export", bearer(otherAll)...).body, "@")
	s.get(t, "/suppressions/export?tenant=acme", bearer(otherAll)...).requireFault(t, "tenant")
	s.get(t, "/suppressions/export?since=x", bearer(acmeAll)...).requireFault(t, "since")
}

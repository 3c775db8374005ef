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

func (s *server) importCSV(t *testing.T, key, query, file string) testResponse {
	t.Helper()
	return s.post(t, "/suppressions/import?"+query, file, append(bearer(key), "Content-Type", "text/csv")...)
}

func TestImportMustNameAType(t *testing.T) {
	t.Parallel()
	s := serve(t, manyKeys(t))

	const partlyTyped = "email,type\nann@example.com,unsubscribe\nbob@example.com,\n"
	for _, query := range []string{"", "dryRun=true"} {
		s.importCSV(t, acmeAll, query, "ann@example.com\n").requireFault(t, "line 1")
		s.importCSV(t, acmeAll, query, "email,suppressed\nann@example.com,yes\n").requireFault(t, "line 2")
		s.importCSV(t, acmeAll, query, partlyTyped).requireFault(t, "line 3")
	}
	require.Empty(t, s.get(t, "/suppressions", bearer(acmeAll)...).object(t)["items"])

	const typed = "email,type,expires_at\ncy@example.com,manual,\ndi@example.com,,2001-01-01T00:00:00Z\n"
	require.JSONEq(t, `{"rows":2,"added":1,"skipped":1,"undated":0}`, s.importCSV(t, acmeAll, "", typed).body)
	require.JSONEq(t, `{"rows":2,"added":2,"skipped":0,"undated":0}`, s.importCSV(t, acmeAll, "type=unsubscribe", partlyTyped).body)
}

func TestRemovalWithoutATypeKeepsOptOuts(t *testing.T) {
	t.Parallel()
	s := serve(t, manyKeys(t))
	acme := bearer(acmeAll)
	const ann = `{"channel":"EMAIL","address":"ann@example.com"`
	for _, kind := range []string{"bounce", "invalid", "unsubscribe", "manual"} {
		require.Equal(t, http.StatusOK, s.post(t, "/suppressions", ann+`,"type":"`+kind+`"}`, acme...).status)
	}
	s.post(t, "/suppressions", ann+`,"type":"complaint"}`, bearer(otherAll)...)

	require.JSONEq(t, `{"removed":2}`, s.post(t, "/suppressions/remove", ann+"}", acme...).body)

	refused := s.post(t, "/suppressions/remove", ann+"}", acme...)
	refused.requireFault(t, "type")
	require.Contains(t, refused.body, `: manual, unsubscribe"`, "another tenant's complaint must not show")
	require.Len(t, s.get(t, "/suppressions", acme...).object(t)["items"], 2)

	for _, kind := range []string{"unsubscribe", "manual"} {
		require.JSONEq(t, `{"removed":1}`, s.post(t, "/suppressions/remove", ann+`,"type":"`+kind+`"}`, acme...).body)
	}
	require.EqualValues(t, 0, s.post(t, "/suppressions/remove", ann+"}", acme...).object(t)["removed"])
}

func TestBlockOfADomainIsRefused(t *testing.T) {
	t.Parallel()
	s := serve(t, manyKeys(t))
	acme := bearer(acmeAll)

	for _, address := range []string{"example.com", "*@example.com", "@example.com"} {
		added := s.post(t, "/suppressions", `{"channel":"EMAIL","address":"`+address+`"}`, acme...)
		added.requireFault(t, "address")
		require.Contains(t, added.body, "a domain or a pattern")

		imported := s.importCSV(t, acmeAll, "type=manual", "ann@example.com\n"+address)
		imported.requireFault(t, "line 2")
		require.Contains(t, imported.body, "a domain or a pattern")
	}
	require.Empty(t, s.get(t, "/suppressions", acme...).object(t)["items"])
}

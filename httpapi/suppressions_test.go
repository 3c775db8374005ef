package httpapi_test

import (
	"net/http"
	"testing"

	"github.com/stretchr/testify/require"
)

func TestTenantKeyManagesOnlyItsSuppressions(t *testing.T) {
	t.Parallel()
	s, operator, acme := serve(t, manyKeys(t)), bearer(allSystem), bearer(acmeAll)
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

package api_test

import (
	"net/http"
	"testing"

	"github.com/stretchr/testify/require"
)

func TestItemsAreSelectedAndRetracted(t *testing.T) {
	t.Parallel()
	s, inbox := serve(t), "/users/"+ann+"/inbox"
	const notice = `{"idempotencyKey": "k", "category": "mention", "group": "g", "data": {"issue": "x"}, "extra": {"INBOX": {"data": {"id": 7}}}, "to": `
	require.Contains(t, s.ok(acme, "POST /notices", notice+`[]}`), "has no users")
	s.ok(acme, "POST /notices", notice+`["`+ann+`"]}`)
	for _, query := range []string{"key=k", "group=g", "category=mention"} {
		body := s.ok(acme, "GET "+inbox+"?"+query, "")
		require.Contains(t, body, `"data":{"id":7}`)
		require.Contains(t, body, `"key":"k","group":"g"`)
	}
	require.Contains(t, s.ok(acme, "GET "+inbox+"?group=other", ""), `"items":[]`)
	require.Equal(t, "key", s.refused(acme, "GET "+inbox+"?key=k&group=g", "", http.StatusBadRequest, "invalid_request").Errors[0].Field)
	require.JSONEq(t, `{"changed": 1}`, s.ok(acme, "POST "+inbox+"/mark", `{"state": "read", "group": "g"}`))

	refusal := s.do(acme, "POST /notifications/cancel-by-key", `{"idempotencyKey": "k"}`)
	require.Equal(t, http.StatusNotFound, refusal.Code)
	require.Contains(t, refusal.Body.String(), "POST /notices/retract")
	require.Contains(t, s.ok("rival:schedule", "POST /notices/retract", `{"group": "g"}`), `"warning"`)
	require.JSONEq(t, `{"notices": 1, "items": 1, "cancelled": 1, "inFlight": 0}`, s.ok(acme, "POST /notices/retract", `{"group": "g"}`))
	require.Contains(t, s.ok(acme, "POST /notices", notice+`["`+ann+`"]}`), `"retracted":true`)
	require.Equal(t, "idempotencyKey", s.refused(acme, "POST /notices/retract", `{}`, http.StatusBadRequest, "invalid_request").Errors[0].Field)
}

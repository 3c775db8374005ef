package httpapi_test

import (
	"net/http"
	"testing"

	"github.com/stretchr/testify/require"
)

func TestListAndSearchTakeTheSameFilters(t *testing.T) {
	t.Parallel()
	s := serve(t, nil)
	s.schedule(t, body("idempotencyKey", `"1"`, "recipient", `"billing@example.com"`))
	second := s.schedule(t, body("idempotencyKey", `"2"`, "recipient", `"Billing@example.com"`))
	_, err := s.db.Pool.Exec(t.Context(), "update "+s.db.Schema+".notification_queue set last_error = 'timeout' where id = $1", second["id"])
	require.NoError(t, err)
	created := second["createdAt"].(string)
	for filter, want := range map[[2]string]int{
		{"since", created}: 1, {"until", created}: 1, {"tenant", "acme"}: 0, {"error", "timeout"}: 1, {"errorContains", "TIME"}: 1, {"providerId", "x"}: 0,
	} {
		listed := s.get(t, "/notifications?"+filter[0]+"="+filter[1])
		require.Len(t, listed.object(t)["items"], want, filter)
		require.Equal(t, listed.body, s.post(t, "/notifications/search", `{"`+filter[0]+`":"`+filter[1]+`"}`).body)
	}
	require.Len(t, s.post(t, "/notifications/search", `{"query":"billing@example.com"}`).object(t)["items"], 2)
	require.NotNil(t, s.get(t, "/notifications?limit=1").object(t)["scannedTo"])
	s.get(t, "/notifications?since=yesterday").requireFault(t, "since")
	s.get(t, "/notifications?providerId=%20").requireFault(t, "providerId")
	s.get(t, "/notifications?idempotencyKey=1&tenant=a").requireFault(t, "idempotencyKey")
	s.post(t, "/notifications/search", `{"query":" "}`).requireFault(t, "query")
}

func TestBulkCancelNeedsACountFirst(t *testing.T) {
	t.Parallel()
	s := serve(t, nil)
	id := s.schedule(t, body())["id"].(string)
	s.post(t, "/notifications/cancel", `{"channel":null}`).requireFault(t, "until")
	counted := s.post(t, "/notifications/cancel", `{"dryRun":true}`).object(t)
	require.EqualValues(t, 1, counted["count"])
	s.schedule(t, body("idempotencyKey", `"later"`))
	require.Equal(t, counted, s.post(t, "/notifications/cancel", `{"until":"`+counted["until"].(string)+`"}`).object(t))
	conflict := s.post(t, "/notifications/"+id+"/send-now", "").requireProblem(t, http.StatusConflict, "not_pending")
	require.Equal(t, "CANCELLED", conflict.CurrentStatus)
}

func TestRevealAndErasureNeedTheirScopesAndAreAudited(t *testing.T) {
	t.Parallel()
	const revealer, reason, erase = "revealer-0123456789", `{"reason":"ticket"}`, `{"recipient":"ANN@example.com","reason":"ticket"}`
	s := serve(t, keys(t, acmeRead+":acme:read+schedule,"+revealer+":acme:reveal,"+operator+":acme:operate"))
	job := s.schedule(t, body("recipient", `"ann@example.com"`, "payload", `{"code":12345678901234567890}`), bearer(acmeRead)...)
	reveal := "/notifications/" + job["id"].(string) + "/reveal"

	s.post(t, reveal, reason, bearer(acmeRead)...).requireProblem(t, http.StatusForbidden, "missing_scope")
	s.post(t, reveal, `{}`, bearer(revealer)...).requireFault(t, "reason")
	shown := s.post(t, reveal, reason, bearer(revealer)...)
	require.Contains(t, shown.body, `"payload":{"code":12345678901234567890}`)
	require.Equal(t, "no-store", shown.header.Get("Cache-Control"))

	s.post(t, "/recipients/erase", erase, bearer(revealer)...).requireProblem(t, http.StatusForbidden, "missing_scope")
	s.post(t, "/recipients/erase", `{}`, bearer(operator)...).requireFault(t, "recipient")
	s.post(t, "/recipients/erase", `{"recipient":"a","tenant":"other"}`, bearer(operator)...).requireFault(t, "tenant")
	require.JSONEq(t, `{"erased":1,"cancelled":1,"inFlight":0}`, s.post(t, "/recipients/erase", erase, bearer(operator)...).body)
	require.Contains(t, s.post(t, reveal, reason, bearer(operator)...).body, `"payload":null`)

	var audit []string
	require.NoError(t, s.db.Pool.QueryRow(t.Context(),
		"select array_agg(what order by id) from "+s.db.Schema+".operations where actor like 'key:%' and reason = 'ticket'").Scan(&audit))
	require.Equal(t, []string{"reveal", "erase", "reveal"}, audit)
	require.NotContains(t, s.logs.String(), "@example.com")
}

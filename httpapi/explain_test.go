package httpapi_test

import (
	"net/http"
	"testing"

	"github.com/stretchr/testify/require"
)

func TestExplainReportsWhoPausedAChannel(t *testing.T) {
	t.Parallel()
	s := serve(t, manyKeys(t))
	id := s.schedule(t, body(), bearer(acmeAll)...)["id"].(string)
	paused := s.do(t, http.MethodPost, "/channels/EMAIL/pause", `{"reason":"the provider moves"}`, bearer(allSystem)...)
	require.Equal(t, http.StatusOK, paused.status)
	first := func(key string) map[string]any {
		why := s.do(t, http.MethodGet, "/notifications/"+id+"/explain", "", bearer(key)...).object(t)
		require.Equal(t, id, why["job"].(map[string]any)["id"])
		return why["causes"].([]any)[0].(map[string]any)
	}
	cause := first(allSystem)
	require.Equal(t, "channel_paused", cause["code"])
	require.Equal(t, "the provider moves", cause["reason"])
	require.Contains(t, cause["by"], "key:")
	cause = first(acmeAll)
	require.Equal(t, "channel_paused", cause["code"])
	require.Nil(t, cause["by"])
	require.Nil(t, cause["reason"])

	channel := s.do(t, http.MethodGet, "/channels", "", bearer(allSystem)...).object(t)["items"].([]any)[0].(map[string]any)
	require.Equal(t, true, channel["paused"])
	require.Equal(t, "the provider moves", channel["reason"])
	require.EqualValues(t, 1, channel["due"])
}

// A caller with access to all tenants finds the key in each of them.
func TestKeyIsFoundInEveryTenant(t *testing.T) {
	t.Parallel()
	s := serve(t, manyKeys(t))
	for _, key := range []string{acmeAll, otherAll, noTenant} {
		s.schedule(t, body("idempotencyKey", `"k"`), bearer(key)...)
	}
	for key, want := range map[string]int{allSystem: 3, acmeAll: 1, noTenant: 1} {
		require.Len(t, s.pageAs(t, "/notifications?idempotencyKey=k", key).Items, want)
		found := s.do(t, http.MethodPost, "/notifications/search", `{"idempotencyKey":"k"}`, bearer(key)...).object(t)
		require.Len(t, found["items"], want)
	}
}

func TestSearchAcceptsListFilters(t *testing.T) {
	t.Parallel()
	s := serve(t, nil)
	for _, key := range []string{`"1"`, `"2"`, `"3"`} {
		s.schedule(t, body("idempotencyKey", key, "recipient", `"ann@example.test"`))
	}
	s.schedule(t, body("idempotencyKey", `"4"`, "recipient", `"bob@example.test"`))
	page := s.post(t, "/notifications/search", `{"recipient":"ann@example.test","status":"pending","limit":2}`).object(t)
	require.Len(t, page["items"], 2)
	rest := s.post(t, "/notifications/search", `{"recipient":"ann@example.test","status":"PENDING","cursor":"`+page["nextCursor"].(string)+`"}`).object(t)
	require.Len(t, rest["items"], 1)
	s.post(t, "/notifications/search", `{"idempotencyKey":"k","status":"SENT"}`).requireProblem(t, http.StatusBadRequest, "invalid_request")
	s.post(t, "/notifications/search", `{"limit":0}`).requireProblem(t, http.StatusBadRequest, "invalid_request")
}

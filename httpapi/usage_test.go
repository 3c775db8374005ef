package httpapi_test

import (
	"net/http"
	"testing"

	"github.com/stretchr/testify/require"

	"github.com/notifyq/notifyq"
)

func TestUsageOverHTTP(t *testing.T) {
	t.Parallel()
	s := serve(t, nil)
	for _, tenant := range []string{"acme", "bolt"} {
		_, err := s.client.Schedule(t.Context(), notifyq.Notification{
			Tenant: tenant, IdempotencyKey: "1", Channel: "EMAIL", Recipient: "ada@example.test", Payload: []byte(`{}`),
		})
		require.NoError(t, err)
	}
	s.deliver(t)
	page := s.get(t, "/usage?limit=1&channel=email").object(t)
	day := page["items"].([]any)[0].(map[string]any)["day"].(string)
	require.Equal(t, []any{map[string]any{"day": day, "tenant": "acme", "channel": "EMAIL", "sent": 1.0}}, page["items"])
	require.Len(t, s.get(t, "/usage?cursor="+page["nextCursor"].(string)).object(t)["items"], 1)
	require.Len(t, s.get(t, "/usage?tenant=acme&from="+day+"&to="+day).object(t)["items"], 1)
	require.Empty(t, s.get(t, "/usage?to=2020-01-01").object(t)["items"])
	for query, field := range map[string]string{"from=2026-02-30": "from", "from=2026-02-02&to=2026-02-01": "to", "cursor=x": "cursor"} {
		r := s.get(t, "/usage?"+query)
		require.Equal(t, http.StatusBadRequest, r.status)
		require.Contains(t, string(r.body), `"field":"`+field+`"`)
	}
}

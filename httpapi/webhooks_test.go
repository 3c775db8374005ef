package httpapi_test

import (
	"net/http"
	"testing"

	"github.com/stretchr/testify/require"

	"github.com/notifyq/notifyq"
	"github.com/notifyq/notifyq/httpapi"
	"github.com/notifyq/notifyq/internal/server/standalone"
	"github.com/notifyq/notifyq/internal/test/dbtest"
	"github.com/notifyq/notifyq/internal/test/level"
)

const (
	hooksPath = "/webhook-endpoints"
	crmHook   = `{"name":"crm","url":"https://example.test/a"}`
)

func TestWebhookEndpointIsVisibleOnlyToItsTenant(t *testing.T) {
	level.Slow(t)
	t.Parallel()
	s := serve(t, manyKeys(t))
	acme := bearer(acmeAll)
	other := bearer(otherAll)
	system := bearer(allSystem)
	created := s.post(t, hooksPath, crmHook, acme...).object(t)
	require.Contains(t, created["secret"], "whsec_")
	s.post(t, hooksPath, crmHook, acme...).requireProblem(t, http.StatusConflict, "name_taken")
	delete(created, "secret")
	require.Equal(t, []any{created}, s.get(t, hooksPath, acme...).object(t)["items"])
	require.Equal(t, []any{created}, s.get(t, hooksPath+"?allTenants=true", system...).object(t)["items"])
	require.Equal(t, created, s.get(t, hooksPath+"/crm?tenant=acme", system...).object(t))
	require.Empty(t, s.get(t, hooksPath, system...).object(t)["items"])
	require.Empty(t, s.get(t, hooksPath+"?allTenants=true", other...).object(t)["items"])
	for _, r := range [][3]string{
		{"GET"},
		{"PATCH", "", `{"events":[]}`},
		{"POST", "/test"},
		{"GET", "/deliveries"},
		{"POST", "/replay", `{"state":"PENDING"}`},
		{"POST", "/disable"},
		{"POST", "/enable"},
		{"POST", "/rotate-secret"},
		{"DELETE"},
	} {
		path := hooksPath + "/" + created["id"].(string) + r[1]
		s.do(t, r[0], path, r[2], other...).requireProblem(t, http.StatusNotFound, "not_found")
		s.do(t, r[0], path+"?tenant=acme", r[2], other...).requireFault(t, "tenant")
		own := s.do(t, r[0], path, r[2], acme...)
		require.Equal(t, http.StatusOK, own.status, own.body)
		require.Equal(t, r[1] == "/rotate-secret", own.object(t)["secret"] != nil)
	}
}

// No worker runs, so the URLs are only parsed.
func TestInvalidWebhookRequestNamesItsField(t *testing.T) {
	level.Slow(t)
	t.Parallel()
	s := serve(t, nil)
	require.Equal(t, http.StatusCreated, s.post(t, hooksPath, crmHook).status)
	require.Equal(t, http.StatusOK, s.post(t, hooksPath+"/crm/enable", "").status)
	for _, c := range [][3]string{
		{"name", "", `{"url":"https://example.test"}`},
		{"name", "", `{"name":"a/b","url":"https://example.test"}`},
		{"url", "", `{"name":"a"}`},
		{"url", "", `{"name":"a","url":"` + s.url + `"}`},
		{"url", "", `{"name":"a","url":"https://u:p@example.test"}`},
		{"url", "", `{"name":"a","url":"https://example.test/a "}`},
		{"events", "", `{"events":"notification.sent"}`},
		{"events[0]", "", `{"name":"a","url":"https://example.test","events":["SENT"]}`},
		{"body", "", `{"cursor":"x"}`},
		{"overlapSeconds", "/crm/rotate-secret", `{"overlapSeconds":-1}`},
		{"perSecond", "/crm/enable", `{"perSecond":1}`},
		{"since", "/crm/replay", `{}`},
		{"state", "/crm/replay", `{"state":"lost"}`},
		{"eventId", "/crm/replay", `{"eventId":"1"}`},
		{"cursor", "/crm/replay", `{"state":"parked","cursor":"x"}`},
	} {
		s.post(t, hooksPath+c[1], c[2]).requireFault(t, c[0])
	}
}

func TestCreatingAWebhookEndpointNeedsEncryptionKeys(t *testing.T) {
	level.Slow(t)
	t.Parallel()
	db := dbtest.New(t)
	client, err := notifyq.NewClient(db.Pool, dbtest.WithMargins(notifyq.ClientConfig{Schema: db.Schema}))
	require.NoError(t, err)
	s := serveOn(t, db, func(c *standalone.Config) { c.Client = client })
	s.post(t, hooksPath, crmHook).requireProblem(t, http.StatusConflict, "not_configured")
}

// miss creates a disabled receiver that has missed this many events.
func (s *server) miss(t *testing.T, name string, events int) {
	t.Helper()
	for _, sql := range []string{
		`insert into ` + s.db.Schema + `.webhook_endpoints (name, target, failures, failing_since, disabled_at, reason)
			values ($1, '', $2, now() - interval '1 hour', now() - interval '1 hour', 'failing')`,
		`insert into ` + s.db.Schema + `.outbox_events (id, topic, key, body, failure_count, parked_at, parked_reason, endpoint)
			select gen_random_uuid(), 'topic', 'key', 'body', 3, now(), 'disabled', $1 from generate_series(1, $2::int)`,
	} {
		_, err := s.db.Pool.Exec(t.Context(), sql, name, events)
		require.NoError(t, err)
	}
}

// missing counts a receiver's missed events.
func (s *server) missing(t *testing.T, name string) (count int) {
	t.Helper()
	require.NoError(t, s.db.Pool.QueryRow(t.Context(),
		"select count(*) from "+s.db.Schema+".outbox_events where parked_at is not null and endpoint = $1", name).Scan(&count))
	return count
}

// Redriving everything at once would exceed the request timeout, and the progress would go unreported.
func TestReceiverWithALargeBacklogIsEnabledInSeveralRequests(t *testing.T) {
	level.Slow(t)
	t.Parallel()
	s := serve(t, nil)
	s.miss(t, "shop", httpapi.MaxEnabled+10)
	a := s.post(t, "/webhook-endpoints/shop/enable", "")
	require.Equal(t, http.StatusOK, a.status, a.body)
	require.JSONEq(t, `{"name":"shop","retried":10000,"more":true}`, a.body)
	require.Equal(t, 10, s.missing(t, "shop"))
	require.JSONEq(t, `{"name":"shop","retried":10,"more":false}`, s.post(t, "/webhook-endpoints/shop/enable", "").body)
	require.Zero(t, s.missing(t, "shop"))
}

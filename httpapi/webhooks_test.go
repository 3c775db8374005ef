package httpapi_test

import (
	"log/slog"
	"net/http"
	"strings"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/notifyq/notifyq"
	"github.com/notifyq/notifyq/httpapi"
	"github.com/notifyq/notifyq/internal/server/standalone"
	"github.com/notifyq/notifyq/internal/test/dbtest"
	"github.com/notifyq/notifyq/internal/test/level"
	"github.com/notifyq/notifyq/internal/test/webhooktest"
	"github.com/notifyq/notifyq/notifyqtest"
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
	for _, r := range hookRequests {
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
		{"url", "", `{"name":"a","url":"https://u:p@example.test","headers":{"Authorization":"x"}}`},
		{"secret", "", `{"name":"a","url":"https://example.test","secret":""}`},
		{"secret", "", `{"name":"a","url":"https://example.test","secret":"canary "}`},
		{"headers", "", `{"name":"a","url":"https://example.test","headers":["canary"]}`},
		{"headers", "", `{"name":"a","url":"https://example.test","headers":{"canary":null}}`},
		{"headers", "", `{"name":"a","url":"https://example.test","headers":{"Bearer canary":"x"}}`},
		{"headers", "", `{"name":"a","url":"https://example.test","headers":{"X-Key":"canary\n"}}`},
		{"headers", "", `{"name":"a","url":"https://example.test","headers":{"Content-Type":"canary"}}`},
		{"bodyFormat", "", `{"name":"a","url":"https://example.test","bodyFormat":"xml"}`},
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
		response := s.post(t, hooksPath+c[1], c[2])
		response.requireFault(t, c[0])
		require.NotContains(t, response.body, "canary")
	}
}

func TestImportOfAnEndpointCanBeRepeatedAndEchoesNoSecret(t *testing.T) {
	t.Parallel()
	s := serveCustomers(t, dbtest.New(t), "invoice.paid")
	customer := bearer(customerKey)
	const imported = `{"name":"My CRM","url":"https://ann:private@example.test/a?shop=Köln","events":["@application"],
		"secret":"private secret","headers":{"X-Key":"private value"},"bodyFormat":"data"}`

	created := s.post(t, hooksPath, imported, customer...)
	require.Equal(t, http.StatusCreated, created.status, created.body)
	require.NotContains(t, created.body, "private")
	require.Equal(t, []any{"Authorization", "X-Key"}, created.object(t)["headerNames"])
	require.Equal(t, "data", created.object(t)["bodyFormat"])

	repeated := s.post(t, hooksPath, imported, customer...)
	require.Equal(t, http.StatusOK, repeated.status)
	require.Equal(t, created.body, repeated.body)

	for _, change := range [][2]string{
		{"private secret", "other"},
		{`"private secret"`, "null"},
		{"private value", "other"},
		{"ann:", "ben:"},
		{"/a?", "/b?"},
		{"@application", "invoice.paid"},
		{"data", "envelope"},
	} {
		different := strings.Replace(imported, change[0], change[1], 1)
		s.post(t, hooksPath, different, customer...).requireProblem(t, http.StatusConflict, "name_taken")
	}

	const path = "/My%20CRM"
	require.Equal(t, created.object(t), s.hook(t, customerKey, "PATCH "+path, created.body), "a response is a valid body")
	s.do(t, "PATCH", hooksPath+path, `{"bodyFormat":"envelope"}`, customer...).requireFault(t, "bodyFormat")
	s.do(t, "PATCH", hooksPath+path, `{"url":"https://example.test/b"}`, customer...).requireFault(t, "headers")
	require.Equal(t, []any{}, s.hook(t, customerKey, "PATCH "+path, `{"headers":{}}`)["headerNames"])
	require.NotContains(t, s.logs.String(), "private")
}

func TestOnlyTheWebhooksScopeReadsBodiesWithoutAnAuditEntry(t *testing.T) {
	level.Slow(t)
	t.Parallel()
	s := serveCustomers(t, dbtest.New(t), "invoice.paid")
	s.hook(t, customerKey, "POST", `{"name":"crm","url":"https://example.test","events":["@application"],"bodyFormat":"data"}`)
	_, err := s.db.Pool.Exec(t.Context(), "select "+s.db.Schema+`.send_webhook('acme', 'invoice.paid', '{"total": 1.50}'::text, $1)`, nobodysID)
	require.NoError(t, err)

	const path = "/crm/deliveries/" + nobodysID
	for _, key := range []string{customerKey, acmeAll} {
		delivery := s.hook(t, key, "GET "+path, "")
		require.Equal(t, `{"total": 1.50}`, delivery["requestBody"])
		require.Equal(t, []any{}, delivery["attempts"])
	}

	for _, key := range []string{acmeRead, revealKey} {
		s.get(t, hooksPath+path, bearer(key)...).requireProblem(t, http.StatusForbidden, "missing_scope")
	}
	s.get(t, hooksPath+"/crm/deliveries/7", bearer(customerKey)...).requireFault(t, "eventId")

	s.relayWebhooks(t, notifyq.WebhookResponse{Status: http.StatusUnprocessableEntity, Body: []byte("total is too low")})
	var list testResponse
	require.Eventually(t, func() bool {
		list = s.get(t, hooksPath+"/crm/deliveries", bearer(customerKey)...)
		return strings.Contains(list.body, `"lastStatus":422`)
	}, time.Minute, 10*time.Millisecond)
	require.NotContains(t, list.body, "total")

	attempt := s.hook(t, customerKey, "GET "+path, "")["attempts"].([]any)[0].(map[string]any)
	require.EqualValues(t, http.StatusUnprocessableEntity, attempt["status"])
	require.Equal(t, "total is too low", attempt["response"])

	masked := s.get(t, hooksPath+path, bearer(operator)...).body
	require.Contains(t, masked, `"status":422`)
	require.NotContains(t, masked, "total")

	const reason = `{"reason":"ticket 7"}`
	s.post(t, hooksPath+path+"/reveal", `{"reason":" "}`, bearer(revealKey)...).requireFault(t, "reason")
	s.post(t, hooksPath+path+"/reveal?tenant=other", reason, bearer(revealKey)...).requireFault(t, "tenant")
	for _, key := range []string{acmeRead, customerKey} {
		s.post(t, hooksPath+path+"/reveal", reason, bearer(key)...).requireProblem(t, http.StatusForbidden, "missing_scope")
	}
	for _, key := range []string{revealKey, operator} {
		require.Regexp(t, `1\.50.*too low`, s.post(t, hooksPath+path+"/reveal", reason, bearer(key)...).body)
	}

	entries, _, err := s.client.AuditLog(t.Context(), notifyq.AuditParams{Action: "reveal_webhook"})
	require.NoError(t, err)
	require.Len(t, entries, 2)
	require.Equal(t, "ticket 7", entries[0].Reason)
	require.Equal(t, "event: "+nobodysID, entries[0].Details)
}

// relayWebhooks starts a worker whose requests to tenants' endpoints all get the response.
func (s *server) relayWebhooks(t *testing.T, response notifyq.WebhookResponse) {
	t.Helper()
	webhooks := webhooktest.Config()
	webhooks.Sender = &notifyqtest.WebhookSender{
		Answer: func(notifyq.WebhookRequest) (notifyq.WebhookResponse, error) { return response, nil },
	}

	worker, err := notifyq.NewWorker(s.db.Pool, dbtest.WithMargins(notifyq.WorkerConfig{
		Schema:         s.db.Schema,
		TenantWebhooks: webhooks,
		Providers:      map[notifyq.Channel]notifyq.ProviderConfig{notifyq.ChannelEmail: {Provider: byName{}}},
		Logger:         slog.New(slog.DiscardHandler),
	}))
	require.NoError(t, err)

	ended := make(chan error, 1)
	go func() { ended <- worker.Run(t.Context()) }()
	t.Cleanup(func() { require.NoError(t, <-ended) })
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

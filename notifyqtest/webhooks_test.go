package notifyqtest_test

import (
	"context"
	"fmt"
	"net/http"
	"strings"
	"testing"
	"time"

	"github.com/jackc/pgx/v5"
	"github.com/stretchr/testify/require"

	"github.com/notifyq/notifyq"
	"github.com/notifyq/notifyq/internal/test/dbtest"
	"github.com/notifyq/notifyq/notifyqtest"
)

const hookURL = "https://acme.example/documents"

// webhookWorld has the endpoint crm, which gets document.signed and notifyq's events.
type webhookWorld struct {
	*world
	sender    notifyqtest.WebhookSender
	endpoints notifyq.WebhookEndpoints
}

func newWebhookWorld(t *testing.T, settings notifyq.WebhookSettings) *webhookWorld {
	t.Helper()
	w := &webhookWorld{world: newWorld(t)}
	w.cfg.TenantWebhooks = &notifyq.TenantWebhooks{
		EncryptionKeys: []string{strings.Repeat("A", 43) + "="},
		Sender:         &w.sender,
		Topics:         []string{"document.signed", "@notifyq"},
	}

	client, err := notifyq.NewClient(w.Pool, dbtest.WithMargins(notifyq.ClientConfig{Schema: w.Schema, TenantWebhooks: w.cfg.TenantWebhooks}))
	require.NoError(t, err)
	w.endpoints = client.ForTenant("acme").WebhookEndpoints()

	settings.URL = hookURL
	settings.Events = []string{"document.signed", notifyq.TopicSent}
	_, _, err = w.endpoints.Create(t.Context(), "crm", settings, notifyq.Operation{})
	require.NoError(t, err)
	return w
}

func (w *webhookWorld) queue(data string) {
	w.t.Helper()
	require.NoError(w.t, pgx.BeginFunc(w.t.Context(), w.Pool, func(tx pgx.Tx) error {
		_, _, err := w.endpoints.SendTx(w.t.Context(), tx, notifyq.WebhookEvent{Topic: "document.signed", Data: []byte(data)})
		return err
	}))
}

// run returns the last request.
func (w *webhookWorld) run() notifyq.WebhookRequest {
	w.t.Helper()
	w.after(0)
	sent := w.sender.To(hookURL)
	require.NotEmpty(w.t, sent)
	return sent[len(sent)-1]
}

func (w *webhookWorld) log() []notifyq.WebhookDelivery {
	w.t.Helper()
	page, _, err := w.endpoints.Deliveries(w.t.Context(), "crm", notifyq.WebhookDeliveryFilter{})
	require.NoError(w.t, err)
	return page
}

func (w *webhookWorld) answer(status int, body func(notifyq.WebhookRequest) string) {
	w.sender.Answer = func(r notifyq.WebhookRequest) (notifyq.WebhookResponse, error) {
		return notifyq.WebhookResponse{Status: status, Body: []byte(body(r))}, nil
	}
}

func TestRunDueSkipsTheBackoffOfWebhooks(t *testing.T) {
	t.Parallel()
	w := newWebhookWorld(t, notifyq.WebhookSettings{})

	// These failures would open the endpoint's circuit.
	w.sender.Answer = func(notifyq.WebhookRequest) (notifyq.WebhookResponse, error) {
		return notifyq.WebhookResponse{Status: http.StatusInternalServerError, Header: http.Header{"Retry-After": {"3600"}}}, nil
	}

	const events = 15
	for range events {
		w.queue(`{}`)
	}
	w.run()
	require.Len(t, w.sender.Requests(), events, "Retry-After postpones them")

	w.answer(http.StatusInternalServerError, func(notifyq.WebhookRequest) string { return "" })
	w.after(time.Hour)
	require.Len(t, w.sender.Requests(), events*10)
	for _, delivery := range w.log() {
		require.Equal(t, notifyq.WebhookParked, delivery.State)
	}
}

func TestDataIsTheWholeBodyExceptInNotifyqsEvents(t *testing.T) {
	t.Parallel()
	w := newWebhookWorld(t, notifyq.WebhookSettings{Body: notifyq.WebhookBodyData})

	const data = " {\"a\": 1.10,\"data\":{\"b\":\"\\u00e9<}\"}}\r\n"
	w.queue(data)
	require.Equal(t, data, string(w.run().Body))

	_, err := w.endpoints.SendTest(t.Context(), "crm", notifyq.Operation{})
	require.NoError(t, err)

	test := w.run()
	require.Equal(t, notifyq.TopicWebhookTest, test.Header.Get("X-Webhook-Topic"))
	require.NotContains(t, string(test.Body), `"data"`)
	require.NotContains(t, string(test.Body), "acme")

	w.schedule("data", func(n *notifyq.Notification) { n.Tenant = "acme" })
	require.Regexp(t, `^\{"eventId":.*"tenant":"acme".*\}$`, string(w.run().Body))
}

func TestHookReplacesHeadersAndKeepsTheOldSecretDuringAnOverlap(t *testing.T) {
	t.Parallel()
	w := newWebhookWorld(t, notifyq.WebhookSettings{
		Secret:  "the old secret",
		Headers: map[string]string{"Authorization": "Bearer abc", "X-Sum": "hers"},
	})

	var got notifyq.WebhookMessage
	w.cfg.TenantWebhooks.Headers = func(_ context.Context, m notifyq.WebhookMessage) (map[string]string, error) {
		got = m
		return map[string]string{"Webhook-Signature": "own", "x-sum": "own", "Webhook-Id": ""}, nil
	}

	newSecret, err := w.endpoints.RotateSecret(t.Context(), "crm", time.Hour, notifyq.Operation{})
	require.NoError(t, err)

	w.queue(`{}`)
	r := w.run()
	require.Equal(t, http.Header{
		"Authorization":      {"Bearer abc"},
		"Content-Type":       {"application/json"},
		"User-Agent":         {"notifyq"},
		"Webhook-Id":         {got.EventID.String()},
		"Webhook-Signature":  {"own"},
		"Webhook-Timestamp":  {fmt.Sprint(got.Time.Unix())},
		"X-Sum":              {"own"},
		"X-Webhook-Event-Id": {got.EventID.String()},
		"X-Webhook-Topic":    {got.Topic},
	}, r.Header)
	require.Equal(t, r.Body, got.Body)
	require.Equal(t, "acme", got.Endpoint.Tenant)
	require.Equal(t, "the old secret", got.Secret)
	require.Equal(t, []string{newSecret, "the old secret"}, got.Secrets)
	require.NotContains(t, fmt.Sprintf("%v %+v %#v", got, got, got), "old secret")

	w.exec(`update @tenant_endpoints set previous_until = now()`)
	w.queue(`{}`)
	w.run()
	require.Equal(t, newSecret, got.Secret)
}

func TestFailureKeepsTheReceiversWordsOutOfLastError(t *testing.T) {
	t.Parallel()
	w := newWebhookWorld(t, notifyq.WebhookSettings{Headers: map[string]string{"Authorization": "Bearer tok_12345"}})
	w.cfg.TenantWebhooks.Relay.MaxAttempts = 1

	const words = "unknown document doc-4711: title is required"
	requireLast := func(status int, want string) {
		t.Helper()
		w.answer(status, func(notifyq.WebhookRequest) string { return words + " 'tok_12345' " + strings.Repeat("x", 2000) })
		w.run()

		last := w.log()[0]
		require.Regexp(t, fmt.Sprintf(`^\w+: webhook: %d %s$`, status, http.StatusText(status)), last.LastError)

		delivery, err := w.endpoints.Delivery(t.Context(), "crm", last.EventID)
		require.NoError(t, err)
		require.Len(t, delivery.Attempts, 1)
		require.Equal(t, status, delivery.Attempts[0].Status)
		const mark = "… [truncated]"
		require.Equal(t, (want + " '[…]' " + strings.Repeat("x", 1024))[:1024-len(mark)]+mark, delivery.Attempts[0].Response)
	}

	const data = `{"document":"doc-4711","required":true}`
	w.queue(data)
	requireLast(http.StatusUnprocessableEntity, words)

	w.schedule("doc-4711", func(n *notifyq.Notification) { n.Tenant = "acme" })
	requireLast(http.StatusUnprocessableEntity, "unknown […] […]: title is required")

	w.queue(data)
	requireLast(http.StatusGone, words)
}

func TestWildcardOrAbsentFilterGetsEveryOfferedTopic(t *testing.T) {
	t.Parallel()
	w := newWebhookWorld(t, notifyq.WebhookSettings{})

	for name, filter := range map[string][]string{"absent": nil, "star": {"*"}} {
		created, _, err := w.endpoints.Create(t.Context(), name, notifyq.WebhookSettings{URL: hookURL, Events: filter}, notifyq.Operation{})
		require.NoError(t, err)
		require.Equal(t, []string{"@notifyq", "@application"}, created.Events)
	}

	w.queue("{}")
	require.Equal(t, []string{"absent {*,@application}", "crm {document.signed,notification.sent}", "star {*,@application}"}, w.subscribers())
}

func TestSavingAStoredWildcardAddsNoTopic(t *testing.T) {
	t.Parallel()
	w := newWebhookWorld(t, notifyq.WebhookSettings{})

	for _, stored := range []string{"{*}", "{}"} {
		w.exec(`update @tenant_endpoints set topics = '` + stored + `'`)
		shown, err := w.endpoints.Get(t.Context(), "crm")
		require.NoError(t, err)
		require.Equal(t, []string{"@notifyq"}, shown.Events)

		for _, settings := range []notifyq.WebhookSettings{{URL: hookURL + "/new"}, shown.WebhookSettings} {
			saved, err := w.endpoints.Update(t.Context(), "crm", settings, notifyq.Operation{})
			require.NoError(t, err)
			require.Equal(t, shown.Events, saved.Events)
		}

		w.queue("{}")
		require.Empty(t, w.subscribers())
	}
}

// subscribers returns the names and stored filters of the endpoints that have a delivery.
func (w *webhookWorld) subscribers() (all []string) {
	w.t.Helper()
	sql := `select array(select e.name || ' ' || e.topics::text from @tenant_endpoints e
		where exists (select from @webhook_deliveries d where d.endpoint_id = e.id) order by 1)`
	sql = strings.ReplaceAll(sql, "@", w.Schema+".")
	require.NoError(w.t, w.Pool.QueryRow(w.t.Context(), sql).Scan(&all))
	return all
}

func TestWebhookLogDescribesATimeout(t *testing.T) {
	t.Parallel()
	w := newWebhookWorld(t, notifyq.WebhookSettings{})
	w.cfg.TenantWebhooks.Relay.MaxAttempts = 1

	for missing, err := range map[string]error{
		"response":   fmt.Errorf("read: %w", context.DeadlineExceeded),
		"connection": notifyq.NotSent(context.DeadlineExceeded),
	} {
		w.sender.Answer = func(notifyq.WebhookRequest) (notifyq.WebhookResponse, error) { return notifyq.WebhookResponse{}, err }
		w.queue(`{}`)
		w.run()
		require.Regexp(t, `^\w+: webhook: no `+missing+` within \d+ (ms|seconds)$`, w.log()[0].LastError)
	}
}

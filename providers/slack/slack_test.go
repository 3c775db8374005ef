package slack

import (
	"encoding/json"
	"fmt"
	"io"
	"net/http"
	"net/http/httptest"
	"strings"
	"sync/atomic"
	"testing"
	"time"

	"github.com/google/uuid"
	"github.com/stretchr/testify/require"
	"go.uber.org/goleak"

	"github.com/notifyq/notifyq"
	"github.com/notifyq/notifyq/notifyqtest"
	"github.com/notifyq/notifyq/providers/internal/vendorapi"
	"github.com/notifyq/notifyq/providers/internal/vendorapi/vendortest"
)

func TestMain(m *testing.M) { goleak.VerifyTestMain(m) }

func open(url string) (notifyq.Provider, error) {
	return New(Config{Token: "xoxb-" + notifyqtest.Canary, URL: url})
}

func notification(text string) notifyq.Delivery {
	payload, _ := json.Marshal(map[string]string{"text": text})
	return notifyq.Delivery{Recipient: "C0" + notifyqtest.Canary, Channel: "SLACK", Payload: payload}
}

func failed(code string) string {
	return `{"ok":false,"error":"` + code + `","response_metadata":{"messages":["` + notifyqtest.Canary + `"]}}`
}

func TestContract(t *testing.T) {
	t.Parallel()
	notifyqtest.TestProvider(t, notifyqtest.HTTPService{
		Provider:     open,
		Notification: notification,
		Request: func(_ *http.Request, body []byte) notifyqtest.Request {
			var sent struct {
				Channel, Text string
				Metadata      struct {
					Payload struct{ Notifyq string } `json:"event_payload"`
				}
			}
			_ = json.Unmarshal(body, &sent)
			return notifyqtest.Request{Key: sent.Metadata.Payload.Notifyq, Recipient: sent.Channel, Text: sent.Text}
		},
		Answers: map[notifyqtest.Behaviour]notifyqtest.HTTPAnswer{
			notifyqtest.Accepts: {Status: 200, Body: `{"ok":true,"channel":"C0","ts":"1503435956.000247"}`},
			notifyqtest.Rejects: {Status: 200, Body: failed("channel_not_found")},
			notifyqtest.Defers:  {Status: 429, Body: failed("ratelimited")},
			notifyqtest.Bars:    {Status: 200, Body: failed("invalid_auth")},
		},
	}.Open)
}

func TestResponses(t *testing.T) {
	t.Parallel()
	vendortest.Responses(t, vendorapi.New("slack", responses, parseResponse), open, notification("Hi"), []vendortest.Recorded{
		{Status: 200, Body: `{"ok":true,"channel":"C123ABC456","ts":"1503435956.000247"}`, Outcome: vendorapi.Accepted, Want: "1503435956.000247"},
		{Status: 200, Body: "ok", Outcome: vendorapi.Accepted},
		{ // echoes a long message, so is truncated
			Status: 200, Body: `{"ok":true,"channel":"C0","ts":"1503435956.000247","message":{"text":"` + strings.Repeat(`\u0436`, vendorapi.MaxResponseBytes/6) + `"}}`,
			Outcome: vendorapi.Accepted, Want: "1503435956.000247",
		},
		{Status: 200, Body: failed("rate_limited"), Outcome: vendorapi.Throttled, Scope: notifyq.ScopeRecipient, Want: "200 OK: rate_limited"},
		{Status: 200, Body: failed("token_revoked"), Outcome: vendorapi.Misconfigured, Scope: notifyq.ScopeProvider, Want: "200 OK: token_revoked"},
		{
			Status: 200, Body: failed("service_unavailable"),
			Outcome: vendorapi.ServerError, Scope: notifyq.ScopeProvider, Want: "200 OK: service_unavailable",
		},
		{Status: 200, Body: failed("request_timeout"), Outcome: vendorapi.Retried, Want: "200 OK: request_timeout"},
		{Status: 200, Body: failed("fatal_error"), Outcome: vendorapi.Ambiguous, Want: "200 OK: fatal_error"},
		{Status: 200, Body: "<html>" + notifyqtest.Canary, Outcome: vendorapi.Unreadable, Want: "200 OK: unreadable"},
		{Status: 200, Body: `{}`, Outcome: vendorapi.Unreadable, Want: "200 OK: unreadable"},
		{Status: 200, Body: ``, Outcome: vendorapi.Unreadable, Want: "200 OK: unreadable"},
		{Status: 200, Body: failed("is_archived"), Outcome: vendorapi.Permanent, Suppress: "invalid", Want: "200 OK: is_archived"},
		{Status: 403, Body: "action_prohibited", Outcome: vendorapi.Misconfigured, Want: "403 Forbidden: action_prohibited"},
		{Status: 410, Body: "channel_is_archived", Outcome: vendorapi.Misconfigured, Want: "410 Gone: channel_is_archived"},
		{Status: 404, Body: "no_service", Outcome: vendorapi.Misconfigured, Scope: notifyq.ScopeProvider, Want: "404 Not Found: no_service"},
		{Status: 408, Outcome: vendorapi.Retried, Want: "408 Request Timeout: unreadable"},
		{
			Status: 429, Body: failed("ratelimited"), Header: http.Header{"Retry-After": {"30"}}, Wait: 30 * time.Second,
			Outcome: vendorapi.Throttled, Scope: notifyq.ScopeRecipient, Want: "429 Too Many Requests: ratelimited",
		},
		{Status: 400, Body: "user_not_found", Outcome: vendorapi.Misconfigured, Want: "400 Bad Request: user_not_found"},
		{Status: 400, Body: "invalid_payload", Outcome: vendorapi.Permanent, Want: "400 Bad Request: invalid_payload"},
		{Status: 500, Body: "rollup_error", Outcome: vendorapi.Ambiguous, Want: "500 Internal Server Error: rollup_error"},
		{Status: 600, Outcome: vendorapi.Ambiguous, Want: "600: unreadable"},
		{Status: 200, Body: failed("missing_scope"), Outcome: vendorapi.Misconfigured, Want: "200 OK: missing_scope"},
		{Status: 200, Body: failed("accesslimited"), Outcome: vendorapi.Misconfigured, Scope: notifyq.ScopeProvider, Want: "200 OK: accesslimited"},
		{Status: 200, Body: failed("message_limit_exceeded"), Outcome: vendorapi.Throttled, Scope: notifyq.ScopeProvider, Want: "200 OK: message_limit_exceeded"},
		{Status: 200, Body: `{"ts":"1.2"}`, Outcome: vendorapi.Accepted, Want: "1.2"},
		{Status: 200, Body: `{"ok":false,"error":"missing_scope","needed":"chat:write"}`, Outcome: vendorapi.Misconfigured, Want: "200 OK: missing_scope: needs chat:write"},
		{Status: 200, Body: failed("messages_tab_disabled"), Outcome: vendorapi.Misconfigured, Want: "200 OK: messages_tab_disabled"},
		{Status: 200, Body: failed("metadata_must_be_sent_from_app"), Outcome: vendorapi.Misconfigured, Want: "200 OK: metadata_must_be_sent_from_app"},
		{Status: 200, Body: `{"success":true}`, Outcome: vendorapi.Accepted},
		{Status: 200, Body: `{"success":false,"error":"invalid_channel"}`, Outcome: vendorapi.Permanent, Want: "200 OK: invalid_channel"},
		{Status: 400, Body: "no_active_hooks", Outcome: vendorapi.Misconfigured, Scope: notifyq.ScopeProvider, Want: "400 Bad Request: no_active_hooks"},
		{Status: 403, Body: "invalid_token", Outcome: vendorapi.Misconfigured, Scope: notifyq.ScopeProvider, Want: "403 Forbidden: invalid_token"},
		{Status: 404, Body: "channel_not_found", Outcome: vendorapi.Misconfigured, Want: "404 Not Found: channel_not_found"},
	})
	vendortest.Documented(t, "slack.md", "Slack", responses)
}

func TestRequest(t *testing.T) {
	t.Parallel()
	requests, bodies := make(chan *http.Request, 1), make(chan string, 1)
	server := httptest.NewServer(http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		body, _ := io.ReadAll(r.Body)
		_, _ = io.WriteString(w, "ok")
		requests <- r
		bodies <- string(body)
	}))
	defer server.Close()
	d := notifyq.Delivery{
		Key: uuid.MustParse("0199c0de-0000-7000-8000-000000000000"), Recipient: "C0", Payload: []byte(`{"text":"Hi","slack":{"channel":"C1","thread_ts":"1.2"}}`),
	}
	for _, c := range []struct {
		Config
		path, authorization, body string
	}{
		{
			Config{Token: "xoxb-1", URL: server.URL},
			"/chat.postMessage", "Bearer xoxb-1",
			`{"text":"Hi","channel":"C0","thread_ts":"1.2","metadata":{"event_type":"notifyq","event_payload":{"notifyq":"0199c0de-0000-7000-8000-000000000000"}}}`,
		},
		{Config{WebhookURL: server.URL + "/services/T0/B0/x"}, "/services/T0/B0/x", "", `{"text":"Hi","channel":"C1","thread_ts":"1.2"}`},
	} {
		p, err := New(c.Config)
		require.NoError(t, err)
		_, err = p.Deliver(t.Context(), d)
		require.NoError(t, err)
		p.CloseIdleConnections()
		r := <-requests
		require.Equal(t, []string{c.path, c.authorization}, []string{r.URL.Path, r.Header.Get("Authorization")})
		require.JSONEq(t, c.body, <-bodies)
	}
}

func TestSettings(t *testing.T) {
	t.Parallel()
	for field, cfg := range map[string]Config{
		"Token":      {},
		"Token:":     {Token: "canary", WebhookURL: "https://canary.example/x"},
		"WebhookURL": {WebhookURL: "http://canary.example"},
		"URL":        {Token: "canary", URL: "http://canary.example"},
	} {
		_, err := New(cfg)
		require.ErrorContains(t, err, "invalid slack "+field)
		require.NotContains(t, err.Error(), "canary")
		require.NotContains(t, fmt.Sprintf("%v %+v %#v", cfg, &cfg, cfg), "canary")
	}
}

func TestWebhookRateLimitCoversAllRecipients(t *testing.T) {
	t.Parallel()
	server := httptest.NewServer(http.HandlerFunc(func(w http.ResponseWriter, _ *http.Request) {
		w.WriteHeader(http.StatusTooManyRequests)
	}))
	defer server.Close()
	p, err := New(Config{WebhookURL: server.URL, URL: server.URL})
	require.NoError(t, err)
	_, err = p.Deliver(t.Context(), notification("Hi"))
	require.ErrorContains(t, err, "429")
	require.Equal(t, notifyq.ScopeProvider, notifyq.ScopeOf(err))
}

func TestWebhookRefusesAMessageForOneUser(t *testing.T) {
	t.Parallel()
	var posts atomic.Int64
	server := httptest.NewServer(http.HandlerFunc(func(w http.ResponseWriter, _ *http.Request) {
		posts.Add(1)
		_, _ = w.Write([]byte("ok"))
	}))
	defer server.Close()

	deliver := func(cfg Config, recipient string) error {
		p, err := New(cfg)
		require.NoError(t, err)

		d := notification("Hi")
		d.Recipient = recipient
		_, err = p.Deliver(t.Context(), d)
		return err
	}
	webhook := Config{WebhookURL: server.URL, URL: server.URL}

	users := []string{"U024BE7LH", "W012A3CDE45", "@U024BE7LH", "<@U024BE7LH>", "<@UJQRTKLMN>", "<@U024BE7LH|ann>", "D024BE91L"}
	for _, user := range users {
		err := deliver(webhook, user)
		require.True(t, notifyq.IsPermanent(err), "%s: %v", user, err)
		require.ErrorContains(t, err, "Token")
		require.NotContains(t, err.Error(), user)
	}
	require.Zero(t, posts.Load())

	for _, name := range []string{"C024BE7LH", "UPDATES", "WAREHOUSE", "DEPLOYMENTS", "WEB1", "#updates2027"} {
		require.NoError(t, deliver(webhook, name), name)
	}
	require.NoError(t, deliver(Config{Token: "xoxb-1", URL: server.URL}, users[0]))
}

func TestWebhookRefusesAMessageForAUsersOwnWebhook(t *testing.T) {
	t.Parallel()
	server := httptest.NewServer(http.HandlerFunc(func(http.ResponseWriter, *http.Request) { t.Error("it reached the operator's channel") }))
	defer server.Close()
	p, err := New(Config{WebhookURL: server.URL, URL: server.URL})
	require.NoError(t, err)
	_, err = p.Deliver(t.Context(), notifyq.Delivery{Payload: []byte(`{"text":"Hi","subscription":{"url":"https://hooks.slack.com/services/x"}}`)})
	require.True(t, notifyq.IsPermanent(err))
	require.ErrorContains(t, err, "chatwebhook")
}

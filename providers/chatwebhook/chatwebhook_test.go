package chatwebhook

import (
	"context"
	"encoding/json"
	"fmt"
	"io"
	"net/http"
	"net/http/httptest"
	"net/netip"
	"strings"
	"testing"
	"time"

	"github.com/google/uuid"
	"github.com/stretchr/testify/require"
	"go.uber.org/goleak"

	"github.com/notifyq/notifyq"
	"github.com/notifyq/notifyq/internal/wire/chathook"
	"github.com/notifyq/notifyq/internal/wire/strictjson"
	"github.com/notifyq/notifyq/notifyqtest"
	"github.com/notifyq/notifyq/providers/internal/vendorapi"
	"github.com/notifyq/notifyq/providers/internal/vendorapi/vendortest"
)

func TestMain(m *testing.M) {
	goleak.VerifyTestMain(m)
}

const (
	discordHook = "https://discord.com/api/webhooks/1/" + notifyqtest.Canary
	slackHook   = "https://hooks.slack.com/services/T0/B0/" + notifyqtest.Canary
	teamsHook   = "https://a.b.environment.api.powerplatform.com:443/powerautomate/invoke?sp=%2Frun&sig=" + notifyqtest.Canary
)

var loopback = []netip.Prefix{netip.MustParsePrefix("127.0.0.0/8")}

func withHook(payload []byte, hook string) []byte {
	return strictjson.WithMember(payload, "subscription", chathook.Subscription(hook))
}

// oneHook adds the URL of the test's server to each payload, because the shared suites build payloads before they have one.
type oneHook struct {
	*Provider
	url func() string
}

func (p oneHook) Deliver(ctx context.Context, d notifyq.Delivery) (notifyq.Receipt, error) {
	if strictjson.Valid(d.Payload) && strings.HasPrefix(string(d.Payload), "{") {
		d.Payload = withHook(d.Payload, p.url())
	}
	return p.Provider.Deliver(ctx, d)
}

// newWithMargin returns a provider whose calls wait long enough for a stalled test.
func newWithMargin(cfg Config) (*Provider, error) {
	p, err := New(cfg)
	if err != nil {
		return nil, err
	}

	p.calls.margin = 4 * time.Second
	return p, nil
}

func open(url string) (notifyq.Provider, error) {
	p, err := newWithMargin(Config{AllowCIDRs: loopback})
	return oneHook{p, func() string { return url }}, err
}

func notification(text string) notifyq.Delivery {
	payload, _ := json.Marshal(map[string]string{"text": text})
	return notifyq.Delivery{Recipient: "alerts-" + notifyqtest.Canary, Channel: "CHAT", Payload: payload}
}

func TestContract(t *testing.T) {
	t.Parallel()
	notifyqtest.TestProvider(t, notifyqtest.HTTPService{
		Provider:     open,
		Notification: notification,
		Request: func(r *http.Request, body []byte) notifyqtest.Request {
			var sent struct{ Text string }
			_ = json.Unmarshal(body, &sent)
			return notifyqtest.Request{Key: r.Header.Get("Idempotency-Key"), Recipient: notification("").Recipient, Text: sent.Text} // one webhook
		},
		Answers: map[notifyqtest.Behaviour]notifyqtest.HTTPAnswer{
			notifyqtest.Accepts: {Status: 200, Body: "ok"},
			notifyqtest.Rejects: {Status: 400, Body: `{"message":"` + notifyqtest.Canary + `","code":50035}`, Code: "50035"},
			notifyqtest.Defers:  {Status: 429, Body: notifyqtest.Canary},
			notifyqtest.Bars:    {Status: 401, Body: `{"error":{"code":"` + notifyqtest.Canary + `"}}`},
		},
	}.Open)
}

func TestResponses(t *testing.T) {
	t.Parallel()
	const dead = notifyq.SuppressionInvalid
	all := []vendortest.Recorded{
		{Status: 200, Body: `{"id":"1180000000000000000","content":"Hi"}`, Outcome: vendorapi.Accepted, Want: "1180000000000000000"},
		{Status: 200, Body: `{"id":"` + notifyqtest.Canary + `"}`, Outcome: vendorapi.Accepted},
		{Status: 200, Body: `{"success":true}`, Outcome: vendorapi.Accepted},
		{Status: 202, Outcome: vendorapi.Accepted},
		{Status: 200, Body: `{"success":false,"error":"x"}`, Outcome: vendorapi.Permanent, Want: "200 OK: failed"},
		{Status: 404, Body: `{"message":"Unknown Webhook","code":10015}`, Outcome: vendorapi.Permanent, Suppress: dead, Want: "404 Not Found: 10015"},
		{Status: 404, Body: "no_service", Outcome: vendorapi.Permanent, Suppress: dead, Want: "404 Not Found: no_service"},
		{Status: 404, Body: `{"error":{"code":"WorkflowNotFound"}}`, Outcome: vendorapi.Permanent, Suppress: dead, Want: "404 Not Found: WorkflowNotFound"},
		{Status: 410, Body: "channel_is_archived", Outcome: vendorapi.Permanent, Suppress: dead, Want: "410 Gone: channel_is_archived"},
		{Status: 404, Body: `{"message":"404: Not Found","code":0}`, Outcome: vendorapi.Misconfigured, Want: "404 Not Found"},
		{Status: 401, Body: `{"message":"Invalid Webhook Token","code":50027}`, Outcome: vendorapi.Misconfigured, Want: "401 Unauthorized: 50027"},
		{
			Status: 400, Body: `{"error":{"code":"WorkflowTriggerIsNotEnabled"}}`, Outcome: vendorapi.Misconfigured,
			Want: "400 Bad Request: WorkflowTriggerIsNotEnabled",
		},
		{Status: 408, Outcome: vendorapi.Retried, Want: "408 Request Timeout"},
		{Status: 429, Body: `{"retry_after":1.5,"global":false}`, Outcome: vendorapi.Throttled, Wait: 1500 * time.Millisecond, Want: "429 Too Many Requests"},
		{Status: 429, Header: http.Header{"Retry-After": {"30"}}, Outcome: vendorapi.Throttled, Wait: 30 * time.Second, Want: "429 Too Many Requests"},
		{Status: 400, Body: "invalid_payload", Outcome: vendorapi.Permanent, Want: "400 Bad Request: invalid_payload"},
		{Status: 400, Body: `{"code":220001}`, Outcome: vendorapi.Permanent, Want: "400 Bad Request: 220001"},
		{Status: 400, Body: `{"code":1234567890}`, Outcome: vendorapi.Permanent, Want: "400 Bad Request"},
		{Status: 503, Outcome: vendorapi.ServerError, Want: "503 Service Unavailable"},
		{Status: 500, Body: notifyqtest.Canary, Outcome: vendorapi.Ambiguous, Want: "500 Internal Server Error"},
	}
	for i := range all {
		if all[i].Outcome != vendorapi.Accepted {
			all[i].Scope = notifyq.ScopeRecipient
		}
	}
	vendortest.Responses(t, vendorapi.New(name, responses, parseResponse), open, notification("Hi"), all)
	vendortest.Documented(t, "chatwebhook.md", "Chat", responses)
}

// post delivers a payload without the network, and returns the request.
func post(t *testing.T, payload []byte) (r *http.Request, body string) {
	t.Helper()
	p, err := newWithMargin(Config{Transport: vendortest.Transport(func(_ http.ResponseWriter, got *http.Request) {
		sent, _ := io.ReadAll(got.Body)
		r, body = got, string(sent)
	})})
	require.NoError(t, err)
	receipt, err := p.Deliver(t.Context(), notifyq.Delivery{Recipient: "alerts", Payload: payload})
	require.NoError(t, err)
	require.Empty(t, receipt.Warning)
	return r, body
}

func TestEachServiceGetsItsFormat(t *testing.T) {
	t.Parallel()
	const silent = `"allowed_mentions":{"parse":[]}`
	for _, c := range []struct{ hook, payload, url, body string }{
		{discordHook, `{"text":"Hi","slack":{"a":1}}`, discordHook + "?wait=true", `{"content":"Hi",` + silent + `}`},
		{discordHook + "/slack/", `{"text":"Hi"}`, discordHook + "?wait=true", `{"content":"Hi",` + silent + `}`},
		{discordHook + "/github", `{"text":"Hi"}`, discordHook + "?wait=true", `{"content":"Hi",` + silent + `}`},
		{"https://discord.com./hook/slack", `{"text":"Hi"}`, "https://discord.com./hook?wait=true", `{"content":"Hi",` + silent + `}`},
		{slackHook + " ", `{"text":"Hi"}`, slackHook, `{"text":"Hi"}`},
		{"\ufeff " + slackHook + "\u200b\r\n", `{"text":"Hi"}`, slackHook, `{"text":"Hi"}`},
		{discordHook + "/slack?thread_id=7", `{"body":"Hi"}`, discordHook + "?thread_id=7&wait=true", `{"content":"Hi",` + silent + `}`},
		{
			discordHook, `{"chatwebhook":{"embeds":[{"title":"Hi"}],"allowed_mentions":{"users":["1"]}}}`,
			discordHook + "?wait=true", `{"embeds":[{"title":"Hi"}],"allowed_mentions":{"users":["1"]}}`,
		},
		{
			discordHook, `{"chatwebhook":{"components":[{"type":1}]}}`,
			discordHook + "?wait=true&with_components=true", `{"components":[{"type":1}],` + silent + `}`,
		},
		{slackHook, `{"text":"Hi","slack":{"blocks":[]},"chatwebhook":{"a":1.10}}`, slackHook, `{"text":"Hi","blocks":[],"a":1.10}`},
		{teamsHook, `{"text":"Hi"}`, teamsHook, `{"type":"message","attachments":[{"contentType":"application/vnd.microsoft.card.adaptive","content":{
			"$schema":"http://adaptivecards.io/schemas/adaptive-card.json","type":"AdaptiveCard","version":"1.4",
			"body":[{"type":"TextBlock","text":"Hi","wrap":true}]}}]}`},
	} {
		r, body := post(t, withHook([]byte(c.payload), c.hook))
		require.Equal(t, c.url, r.URL.String())
		require.JSONEq(t, c.body, body)
		require.Equal(t, http.Header{
			"Accept": {"application/json"}, "Content-Type": {"application/json"}, "User-Agent": {"notifyq"},
			"idempotency-key": {uuid.Nil.String()},
		}, r.Header)
	}
}

func TestTeamsGetsACardInEveryCloud(t *testing.T) {
	t.Parallel()
	for _, domain := range []string{
		"api.gov.powerplatform.microsoft.us", "api.high.powerplatform.microsoft.us", "api.appsplatform.us",
		"api.powerplatform.partner.microsoftonline.cn", "logic.azure.us",
	} {
		m, err := parseMessage(withHook([]byte(`{"text":"Hi"}`), "https://a.environment."+domain+"/invoke"))
		require.NoError(t, err)
		require.Contains(t, m.body, "attachments", domain)
	}
}

func TestInvalidPayloadsNameTheMemberButNotTheURL(t *testing.T) {
	t.Parallel()
	for field, payloads := range map[string][]string{
		"Payload":              {`[]`, `{"text":"a","text":"b"}`},
		"Payload.subscription": {`{"text":"Hi"}`, `{"text":"Hi","subscription":"` + slackHook + `"}`},
		"Payload.subscription.url": {
			`{"text":"Hi","subscription":{"url":"http://chat.example/` + notifyqtest.Canary + `"}}`,
			`{"text":"Hi","subscription":{"url":"https://a:` + notifyqtest.Canary + `@chat.example"}}`,
		},
		"Payload.text":        {string(withHook([]byte(`{}`), discordHook)), string(withHook([]byte(`{"text":1}`), slackHook))},
		"Payload.chatwebhook": {string(withHook([]byte(`{"chatwebhook":[]}`), slackHook))},
	} {
		for _, payload := range payloads {
			var invalid *notifyq.InvalidError
			require.ErrorAs(t, Check([]byte(payload)), &invalid, payload)
			require.Equal(t, field, invalid.Field, payload)
			require.NotContains(t, invalid.Error(), notifyqtest.Canary)
		}
	}
}

func TestPrivateAddressesAreRefused(t *testing.T) {
	t.Parallel()
	server := httptest.NewServer(http.HandlerFunc(func(http.ResponseWriter, *http.Request) { t.Error("a private address was reached") }))
	defer server.Close()
	direct, err := newWithMargin(Config{})
	require.NoError(t, err)
	proxied, err := newWithMargin(Config{Transport: vendortest.Transport(server.Config.Handler.ServeHTTP)})
	require.NoError(t, err)
	proxied.api.RoundTripper().(*vendorapi.GuardedTransport).Lookup = func(context.Context, string, string) ([]netip.Addr, error) {
		return []netip.Addr{netip.MustParseAddr("127.0.0.1")}, nil
	}
	for hook, p := range map[string]*Provider{
		server.URL: direct, "https://discord.com.chat.example": proxied, "https://xdiscord.com": proxied,
	} {
		_, err := p.Deliver(t.Context(), notifyq.Delivery{Payload: withHook([]byte(`{"text":"Hi"}`), hook+"/"+notifyqtest.Canary)})
		require.True(t, notifyq.IsPermanent(err), "%s: %v", hook, err)
		require.NotContains(t, err.Error(), notifyqtest.Canary)
	}
}

func TestManyThrottledWebhooksHoldBackOnlyThemselves(t *testing.T) {
	t.Parallel()
	p, err := newWithMargin(Config{Transport: vendortest.Transport(func(w http.ResponseWriter, _ *http.Request) { w.WriteHeader(http.StatusTooManyRequests) })})
	require.NoError(t, err)
	for i := range 50 {
		_, err := p.Deliver(t.Context(), notifyq.Delivery{Recipient: fmt.Sprint(i), Payload: withHook([]byte(`{"text":"Hi"}`), discordHook)})
		require.Equal(t, notifyq.ScopeRecipient, notifyq.ScopeOf(err))
	}
}

func FuzzPayloadsAndResponses(f *testing.F) {
	f.Add(withHook([]byte(`{"text":"Hi","chatwebhook":{"a":null}}`), discordHook), []byte(`{"code":10015,"retry_after":1e300}`))
	f.Add([]byte(`{"subscription":{"url":"\u0000"}}`), []byte(`{"error":{"code":"`+notifyqtest.Canary+`"},"id":1}`))
	f.Fuzz(func(t *testing.T, payload, response []byte) {
		if m, err := parseMessage(payload); err == nil {
			require.NotEmpty(t, m.body)
		}
		id, code := parseResponse(nil, response)
		require.NotContains(t, id+code, notifyqtest.Canary)
		require.GreaterOrEqual(t, retryAfter(response), time.Duration(0))
	})
}

func TestWebhookInABlockedRangeIsRefused(t *testing.T) {
	t.Parallel()
	server := httptest.NewServer(http.HandlerFunc(func(http.ResponseWriter, *http.Request) { t.Error("it was connected to") }))
	defer server.Close()

	p, err := New(Config{AllowCIDRs: loopback, BlockCIDRs: []netip.Prefix{netip.MustParsePrefix("127.0.0.1/32")}})
	require.NoError(t, err)

	d := notification("Hi")
	d.Payload = withHook(d.Payload, server.URL)
	_, err = p.Deliver(t.Context(), d)
	require.ErrorContains(t, err, "must point to the public internet")
}

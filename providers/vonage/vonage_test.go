package vonage

import (
	"encoding/json"
	"fmt"
	"net/http"
	"net/http/httptest"
	"net/url"
	"strings"
	"testing"
	"testing/synctest"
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

func open(serviceURL string) (notifyq.Provider, error) {
	return New(Config{Key: "abcd1234", Secret: notifyqtest.Canary, From: "Shop", URL: serviceURL})
}

func notification(text string) notifyq.Delivery {
	payload, _ := json.Marshal(map[string]string{"text": text})
	return notifyq.Delivery{Recipient: "+15550100", Channel: notifyq.ChannelSMS, Payload: payload}
}

// response has the status of each part.
func response(statuses ...string) string {
	var all []string
	for i, status := range statuses {
		part := fmt.Sprintf(`{"to":"15550100","message-id":"0A%d","status":%q,"remaining-balance":"3.14","network":"12345"}`, i, status)
		if status != "0" {
			part = fmt.Sprintf(`{"status":%q,"error-text":%q}`, status, notifyqtest.Canary)
		}
		all = append(all, part)
	}
	return fmt.Sprintf(`{"message-count":"%d","messages":[%s]}`, len(statuses), strings.Join(all, ","))
}

func TestContract(t *testing.T) {
	t.Parallel()
	notifyqtest.TestProvider(t, notifyqtest.HTTPService{
		Provider:     open,
		Notification: notification,
		Request: func(_ *http.Request, body []byte) notifyqtest.Request {
			form, _ := url.ParseQuery(string(body))
			return notifyqtest.Request{Key: form.Get("client-ref"), Recipient: "+" + form.Get("to"), Text: form.Get("text")}
		},
		Answers: map[notifyqtest.Behaviour]notifyqtest.HTTPAnswer{
			notifyqtest.Accepts: {Status: 200, Body: response("0")},
			notifyqtest.Rejects: {Status: 200, Body: response("6")},
			notifyqtest.Defers:  {Status: 200, Body: response("1")},
			notifyqtest.Bars:    {Status: 200, Body: response("4")},
		},
	}.Open)
}

func TestResponses(t *testing.T) {
	t.Parallel()
	vendortest.Responses(t, vendorapi.New("vonage", responses, parseResponse), open, notification("Hi"), []vendortest.Recorded{
		{Status: 200, Body: response("0"), Outcome: vendorapi.Accepted, Want: "0A0"},
		{Status: 200, Body: response("0", "0", "0"), Outcome: vendorapi.Accepted, Want: "0A0"},
		{Status: 200, Body: response("0", "1", "0"), Outcome: vendorapi.Ambiguous, Want: "200 OK: partial"},
		{Status: 200, Body: response("9", "0"), Outcome: vendorapi.Ambiguous, Want: "200 OK: partial"},
		{Status: 200, Body: response("4"), Outcome: vendorapi.Misconfigured, Scope: notifyq.ScopeProvider, Want: "200 OK: 4"},
		{Status: 200, Body: response("9", "9"), Outcome: vendorapi.Misconfigured, Scope: notifyq.ScopeProvider, Want: "200 OK: 9"},
		{Status: 200, Body: response("1"), Outcome: vendorapi.Throttled, Scope: notifyq.ScopeProvider, Want: "200 OK: 1"},
		{Status: 200, Body: response("7"), Outcome: vendorapi.Permanent, Want: "200 OK: 7"},
		{Status: 200, Body: response("5"), Outcome: vendorapi.Ambiguous, Want: "200 OK: 5"},
		{Status: 200, Body: response("99"), Outcome: vendorapi.Unreadable, Want: "200 OK: 99"},
		{Status: 200, Body: response(), Outcome: vendorapi.Unreadable, Want: "200 OK"},
		{Status: 200, Body: "<html>", Outcome: vendorapi.Unreadable, Want: "200 OK"},
		{Status: 401, Outcome: vendorapi.Misconfigured, Scope: notifyq.ScopeProvider, Want: "401 Unauthorized"},
		{Status: 404, Outcome: vendorapi.Misconfigured, Want: "404 Not Found"},
		{Status: 408, Outcome: vendorapi.Retried, Want: "408 Request Timeout"},
		{
			Status: 429, Header: http.Header{"Retry-After": {"3"}}, Wait: 3 * time.Second,
			Outcome: vendorapi.Throttled, Scope: notifyq.ScopeProvider, Want: "429 Too Many Requests",
		},
		{Status: 422, Outcome: vendorapi.Permanent, Want: "422 Unprocessable Entity"},
		{Status: 500, Outcome: vendorapi.Ambiguous, Want: "500 Internal Server Error"},
		{Status: 600, Outcome: vendorapi.Ambiguous, Want: "600"},
		{Status: 200, Body: response("15"), Outcome: vendorapi.Misconfigured, Want: "200 OK: 15"},
		{Status: 200, Body: response("29"), Outcome: vendorapi.Misconfigured, Scope: notifyq.ScopeRecipient, Want: "200 OK: 29"},
		{Status: 403, Outcome: vendorapi.Misconfigured, Want: "403 Forbidden"},
		{Status: 200, Body: `{"messages":[{"message-id":"0A"}]}`, Outcome: vendorapi.Accepted, Want: "0A"},
		{Status: 200, Body: `{"messages":[{"status":"2","error-text":"Missing api_key"}]}`, Outcome: vendorapi.Misconfigured, Want: "200 OK: 2.setting: Missing api_key"},
		{Status: 200, Body: `{"messages":[{"status":"2","error-text":"Missing to param"}]}`, Outcome: vendorapi.Permanent, Want: "200 OK: 2: Missing to param"},
		{Status: 200, Body: response("19"), Outcome: vendorapi.Misconfigured, Scope: notifyq.ScopeProvider, Want: "200 OK: 19"},
	})
	vendortest.Documented(t, "vonage.md", "Vonage", responses)
}

func TestRequest(t *testing.T) {
	t.Parallel()
	requests := make(chan *http.Request, 1)
	server := httptest.NewServer(http.HandlerFunc(func(_ http.ResponseWriter, r *http.Request) {
		_ = r.ParseForm()
		requests <- r
	}))
	defer server.Close()
	for text, kind := range map[string]string{
		"a&b=c+d {é} €": "text", "Grüße\r\n~|^[\\]": "text", "你好": "unicode", "it’s": "unicode", "a`b": "unicode", "\U0001F600": "unicode",
	} {
		p, err := New(Config{Key: "abcd1234", Secret: "s3cret", From: "+15550199", URL: server.URL})
		require.NoError(t, err)
		d := notification(text)
		d.Key = uuid.MustParse("0199c0de-0000-7000-8000-000000000000")
		_, err = p.Deliver(t.Context(), d)
		require.True(t, notifyq.IsAmbiguous(err), "a response without a body")
		p.CloseIdleConnections()
		r := <-requests
		user, password, _ := r.BasicAuth()
		require.Equal(t, []string{"abcd1234", "s3cret", "/sms/json"}, []string{user, password, r.URL.Path})
		require.Equal(t, url.Values{
			"from": {"15550199"}, "to": {"15550100"}, "text": {text}, "type": {kind}, "client-ref": {"0199c0de-0000-7000-8000-000000000000"},
		}, r.PostForm)
	}
}

func TestSettings(t *testing.T) {
	t.Parallel()
	good := Config{Key: "abcd1234", Secret: "canary", From: "+15550199"}
	for field, change := range map[string]func(*Config){
		"Key":    func(c *Config) { c.Key = "canary canary" },
		"Secret": func(c *Config) { c.Secret = "" },
		"From":   func(c *Config) { c.From = "" },
		"URL":    func(c *Config) { c.URL = "http://canary.example" },
	} {
		cfg := good
		change(&cfg)
		_, err := New(cfg)
		require.ErrorContains(t, err, "invalid vonage "+field+": ")
		require.NotContains(t, err.Error(), "canary")
	}
	require.NotContains(t, fmt.Sprintf("%v %+v %#v %s", good, good, &good, good), "canary")
}

func TestExpiryIsPassedOnWithinTheVendorsRange(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		var got string
		transport := vendortest.Transport(func(_ http.ResponseWriter, r *http.Request) { got = r.FormValue("ttl") })
		p, err := New(Config{Key: "k", Secret: "s3cret", From: "Shop", Transport: transport})
		require.NoError(t, err)
		for left, want := range map[time.Duration]string{5 * time.Minute: "300000", -time.Second: "20000", 1000 * time.Hour: "604800000"} {
			d := notification("Hi")
			d.ExpiresAt = time.Now().Add(left)
			_, _ = p.Deliver(t.Context(), d)
			require.Equal(t, want, got)
		}
	})
}

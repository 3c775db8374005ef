package resend

import (
	"encoding/json"
	"fmt"
	"io"
	"net/http"
	"net/http/httptest"
	"strings"
	"testing"
	"time"

	"github.com/google/uuid"
	"github.com/stretchr/testify/require"
	"go.uber.org/goleak"

	"github.com/notifyq/notifyq"
	"github.com/notifyq/notifyq/message"
	"github.com/notifyq/notifyq/notifyqtest"
	"github.com/notifyq/notifyq/providers/internal/vendorapi"
	"github.com/notifyq/notifyq/providers/internal/vendorapi/vendortest"
)

func TestMain(m *testing.M) { goleak.VerifyTestMain(m) }

func open(url string) (notifyq.Provider, error) { return openWithBatches(url, 0) }

func openWithBatches(url string, size int) (notifyq.Provider, error) {
	return New(Config{Key: "re_" + notifyqtest.Canary, From: "Shop <no-reply@shop.example>", URL: url, BatchSize: size})
}

func notification(text string) notifyq.Delivery {
	payload, _ := json.Marshal(map[string]string{"subject": "Hi", "text": text})
	return notifyq.Delivery{Recipient: notifyqtest.Canary + "@example.test", Channel: notifyq.ChannelEmail, Payload: payload}
}

func TestContract(t *testing.T) {
	t.Parallel()
	notifyqtest.TestProvider(t, notifyqtest.HTTPService{
		Provider:     func(url string) (notifyq.Provider, error) { return openWithBatches(url, 100) },
		Notification: notification,
		Request: func(r *http.Request, body []byte) notifyqtest.Request {
			var m struct {
				requestBody
				ReplyTo string `json:"reply_to"`
			}
			_ = json.Unmarshal(body, &m)

			from, _ := message.ParseAddress(m.From)
			to, _ := message.ParseAddress(m.To[0])
			e := &message.Email{
				From:    from,
				Cc:      []message.Address{{Email: strings.Join(m.Cc, ",")}},
				Bcc:     []message.Address{{Email: strings.Join(m.Bcc, ",")}},
				ReplyTo: []message.Address{{Email: m.ReplyTo}},
				Subject: m.Subject,
				HTML:    m.HTML,
				Headers: m.Headers,
			}
			for _, a := range m.Attachments {
				e.Attachments = append(e.Attachments, message.Attachment{Name: a.Filename, Content: a.Content, ContentID: a.ContentID})
			}
			if m.Template != nil {
				e.Template = &message.Template{ID: m.Template.ID}
			}
			return notifyqtest.Request{Key: r.Header.Get("Idempotency-Key"), Recipient: to.Email, Text: m.Text, Email: e}
		},
		Batch: func(_ *http.Request, body []byte) (items []notifyqtest.Request, _ notifyqtest.HTTPAnswer) {
			var batch []requestBody
			var results []string
			_ = json.Unmarshal(body, &batch)
			for _, m := range batch {
				items = append(items, notifyqtest.Request{Key: m.Tags[0].Value, Recipient: m.To[0], Text: m.Text})
				results = append(results, `{"id":"`+m.Tags[0].Value+`"}`)
			}
			return items, notifyqtest.HTTPAnswer{Status: 200, Body: `{"data":[` + strings.Join(results, ",") + `]}`}
		},
		Answers: map[notifyqtest.Behaviour]notifyqtest.HTTPAnswer{
			notifyqtest.Accepts: {Status: 200, Body: `{"id":"49a3999c"}`},
			notifyqtest.Rejects: {Status: 422, Body: `{"statusCode":422,"name":"validation_error","message":"` + notifyqtest.Canary + `"}`},
			notifyqtest.Defers:  {Status: 429, Body: `{"statusCode":429,"name":"rate_limit_exceeded","message":"Too many requests"}`},
			notifyqtest.Bars:    {Status: 403, Body: `{"statusCode":403,"name":"validation_error","message":"` + notifyqtest.Canary + `"}`},
		},
	}.Open)
}

func TestResponses(t *testing.T) {
	t.Parallel()
	api := vendorapi.New("resend", responses, parseResponse)
	failed := func(name, message string) string {
		return `{"name":"` + name + `","message":"` + message + " " + notifyqtest.Canary + `"}`
	}
	vendortest.Responses(t, api, open, notification("Hi"), []vendortest.Recorded{
		{Status: 200, Body: `{"id":"49a3999c-0ce1-4ea6-ab68-afcd6dc2e794"}`, Outcome: vendorapi.Accepted, Want: "49a3999c-0ce1-4ea6-ab68-afcd6dc2e794"},
		{
			Status: 400, Body: failed("validation_error", "API key is invalid"),
			Outcome: vendorapi.Misconfigured, Scope: notifyq.ScopeProvider, Want: "400 Bad Request: invalid_api_key: API key is invalid …",
		},
		{Status: 400, Body: failed("validation_error", ""), Outcome: vendorapi.Permanent, Want: "400 Bad Request: validation_error"},
		{
			Status: 401, Body: failed("restricted_api_key", ""),
			Outcome: vendorapi.Misconfigured, Scope: notifyq.ScopeProvider, Want: "401 Unauthorized: restricted_api_key",
		},
		{Status: 403, Body: failed("validation_error", "The domain is not verified"), Outcome: vendorapi.Misconfigured, Want: "403 Forbidden: validation_error.Sender: The domain is not verified …"},
		{Status: 404, Body: failed("not_found", ""), Outcome: vendorapi.Misconfigured, Want: "404 Not Found: not_found"},
		{Status: 408, Outcome: vendorapi.Retried, Want: "408 Request Timeout"},
		{
			Status: 409, Body: failed("concurrent_idempotent_requests", ""),
			Outcome: vendorapi.Retried, Scope: notifyq.ScopeMessage, Want: "409 Conflict: concurrent_idempotent_requests",
		},
		{Status: 409, Body: failed("invalid_idempotent_request", ""), Outcome: vendorapi.Permanent, Want: "409 Conflict: invalid_idempotent_request"},
		{Status: 422, Body: failed("invalid_from_address", ""), Outcome: vendorapi.Misconfigured, Want: "422 Unprocessable Entity: invalid_from_address"},
		{Status: 422, Body: failed("missing_required_field", ""), Outcome: vendorapi.Permanent, Want: "422 Unprocessable Entity: missing_required_field"},
		{
			Status: 429, Body: failed("daily_quota_exceeded", ""),
			Outcome: vendorapi.Misconfigured, Scope: notifyq.ScopeProvider, Want: "429 Too Many Requests: daily_quota_exceeded",
		},
		{
			Status: 429, Body: failed("rate_limit_exceeded", ""), Header: http.Header{"Retry-After": {"1"}}, Wait: time.Second,
			Outcome: vendorapi.Throttled, Scope: notifyq.ScopeProvider, Want: "429 Too Many Requests: rate_limit_exceeded",
		},
		{Status: 500, Body: failed("application_error", ""), Outcome: vendorapi.ServerError, Want: "500 Internal Server Error: application_error"},
		{Status: 500, Age: 24 * time.Hour, Attempt: 30, Outcome: vendorapi.Ambiguous, Want: "500 Internal Server Error"},
		{Status: 600, Outcome: vendorapi.Ambiguous, Want: "600"},
		{
			Status: 422, Body: "{\"name\":\"validation_error\",\"message\":\"Invalid `from` field.\"}",
			Outcome: vendorapi.Misconfigured,
			Want:    "422 Unprocessable Entity: validation_error.Sender: Invalid `from` field.",
		},
		{
			Status: 422, Body: "{\"name\":\"validation_error\",\"message\":\"Invalid `to` field.\"}",
			Outcome: vendorapi.Permanent,
			Want:    "422 Unprocessable Entity: validation_error: Invalid `to` field.",
		},
		{
			Status: 403, Body: `{"name":"suspended_api_key","message":""}`,
			Outcome: vendorapi.Misconfigured, Scope: notifyq.ScopeProvider,
			Want: "403 Forbidden: suspended_api_key",
		},
		{
			Status: 422, Body: `{"name":"invalid_region","message":""}`,
			Outcome: vendorapi.Misconfigured,
			Want:    "422 Unprocessable Entity: invalid_region",
		},
		{
			Status: 451, Body: `{"name":"security_error","message":""}`,
			Outcome: vendorapi.Misconfigured,
			Want:    "451 Unavailable For Legal Reasons: security_error",
		},
		{
			Status: 404, Body: failed("not_found", "Template not found"),
			Outcome: vendorapi.Misconfigured, Scope: notifyq.ScopeMessage, Want: "404 Not Found: not_found.Template: Template not found …",
		},
	})
	vendortest.Documented(t, "resend.md", "Resend", responses)
}

func TestRequest(t *testing.T) {
	t.Parallel()
	requests := make(chan *http.Request, 2)
	bodies := make(chan string, 2)
	server := httptest.NewServer(http.HandlerFunc(func(_ http.ResponseWriter, r *http.Request) {
		body, _ := io.ReadAll(r.Body)
		requests <- r
		bodies <- string(body)
	}))
	defer server.Close()
	p, err := New(Config{Key: "re_123", From: "Shop <no-reply@shop.example>", URL: server.URL + "/"})
	require.NoError(t, err)
	defer p.CloseIdleConnections()
	d := notifyq.Delivery{Key: uuid.MustParse("0199c0de-0000-7000-8000-000000000000"), Recipient: "ann@bücher.example", Payload: []byte(
		`{"subject":"s","text":"t","html":"<b>","replyTo":"a@shop.example","headers":{"X-B":"2","X-A":"1"},
		"attachments":[{"name":"a.png","type":"image/png","content":"aGk=","contentId":"logo"}]}`)}
	_, err = p.Deliver(t.Context(), d)
	require.NoError(t, err)
	r := <-requests
	require.Equal(t, "/emails", r.URL.Path)
	require.Equal(t, "Bearer re_123", r.Header.Get("Authorization"))
	require.Equal(t, d.Key.String(), r.Header.Get("Idempotency-Key"))
	require.JSONEq(t, `{"from":"\"Shop\" <no-reply@shop.example>","to":["ann@xn--bcher-kva.example"],"subject":"s","text":"t","html":"<b>",
		"reply_to":"a@shop.example","headers":{"X-A":"1","X-B":"2"},"tags":[{"name":"notifyq","value":"0199c0de-0000-7000-8000-000000000000"}],
		"attachments":[{"filename":"a.png","content":"aGk=","content_type":"image/png","content_id":"logo"}]}`, <-bodies)

	d.Payload = []byte(`{"subject":"s","text":"for SMTP","template":{"id":"welcome","variables":{"n":1}}}`)
	_, err = p.Deliver(t.Context(), d)
	require.NoError(t, err)
	require.JSONEq(t, `{"from":"\"Shop\" <no-reply@shop.example>","to":["ann@xn--bcher-kva.example"],"subject":"s",
		"template":{"id":"welcome","variables":{"n":1}},"tags":[{"name":"notifyq","value":"0199c0de-0000-7000-8000-000000000000"}]}`, <-bodies)
}

func TestTemplateVariablesAreStringsOrNumbers(t *testing.T) {
	t.Parallel()
	for _, c := range []struct {
		given, want string
		warns       bool
	}{
		{`{"z":1.50,"a":"true"}`, `{"z":1.50,"a":"true"}`, false},
		{`{"paid": true,"late":false,"note":null,"n":-1}`, `{"late":"false","n":-1,"paid":"true"}`, false},
		{`{"items":[1, "<a>"],"user":{"id":7}}`, `{"items":"[1,\"<a>\"]","user":"{\"id\":7}"}`, true},
	} {
		var body []byte
		p, err := New(Config{Key: "re_123", From: "a@shop.example", Transport: vendortest.Transport(func(_ http.ResponseWriter, r *http.Request) {
			body, _ = io.ReadAll(r.Body)
		})})
		require.NoError(t, err)
		receipt, err := p.Deliver(t.Context(), notifyq.Delivery{
			Recipient: "ann@example.test", Payload: []byte(`{"template":{"id":"welcome","variables":` + c.given + `}}`),
		})
		require.NoError(t, err)
		require.Contains(t, string(body), `"variables":`+c.want)
		require.Equal(t, c.warns, receipt.Warning != "", c.given)
	}
}

func TestSettings(t *testing.T) {
	t.Parallel()
	good := Config{Key: "canary", From: "a@shop.example"}
	_, err := New(good)
	require.NoError(t, err)
	for want, change := range map[string]func(*Config){
		"notifyq: invalid resend Key: is required":                                  func(c *Config) { c.Key = "" },
		"notifyq: invalid resend Key: must be printable ASCII without spaces":       func(c *Config) { c.Key = "canary\nx" },
		"notifyq: invalid resend From: must be one address, with or without a name": func(c *Config) { c.From = "canary" },
		"notifyq: invalid resend URL: must begin with https:// so that credentials are not sent in cleartext": func(c *Config) {
			c.URL = "http://canary.example"
		},
		"notifyq: invalid resend URL: must be an https:// URL with only a host and an optional path": func(c *Config) { c.URL = "https://canary@h" },
	} {
		cfg := good
		change(&cfg)
		_, err := New(cfg)
		require.EqualError(t, err, want)
		require.ErrorIs(t, err, notifyq.ErrInvalid)
	}
	require.NotContains(t, fmt.Sprintf("%v %+v %#v %s", good, good, &good, good), "canary")
	require.NoError(t, Check([]byte(`{"template":{"id":"a"}}`)))
	require.ErrorIs(t, Check([]byte(`{}`)), notifyq.ErrInvalid)
}

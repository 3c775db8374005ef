package sendgrid

import (
	"encoding/json"
	"fmt"
	"io"
	"net/http"
	"net/http/httptest"
	"strconv"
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

func open(url string) (notifyq.Provider, error) {
	return New(Config{Key: "SG." + notifyqtest.Canary, From: "Shop <no-reply@shop.example>", URL: url})
}

func notification(text string) notifyq.Delivery {
	payload, _ := json.Marshal(map[string]string{"subject": "Hi", "text": text})
	return notifyq.Delivery{Recipient: notifyqtest.Canary + "@example.test", Channel: notifyq.ChannelEmail, Payload: payload}
}

const failed = `{"errors":[{"message":"` + notifyqtest.Canary + `","field":"from","help":null}]}`

func TestContract(t *testing.T) {
	t.Parallel()
	notifyqtest.TestProvider(t, notifyqtest.HTTPService{
		Provider:     open,
		Notification: notification,
		Request: func(_ *http.Request, body []byte) notifyqtest.Request {
			var m requestBody
			_ = json.Unmarshal(body, &m)
			person := m.Personalizations[0]

			e := &message.Email{From: m.From, Cc: person.Cc, Bcc: person.Bcc, Subject: m.Subject, Headers: m.Headers}
			if m.ReplyTo != nil {
				e.ReplyTo = []message.Address{*m.ReplyTo}
			}
			for _, body := range m.Content {
				switch body.Type {
				case "text/plain":
					e.Text = body.Value
				case "text/html":
					e.HTML = body.Value
				}
			}
			for _, a := range m.Attachments {
				e.Attachments = append(e.Attachments, message.Attachment{Name: a.Filename, Content: a.Content, ContentID: a.ContentID})
			}
			if m.TemplateID != "" {
				e.Template = &message.Template{ID: m.TemplateID}
			}
			return notifyqtest.Request{Key: person.CustomArgs["notifyq"], Recipient: person.To[0].Email, Text: e.Text, Email: e}
		},
		Answers: map[notifyqtest.Behaviour]notifyqtest.HTTPAnswer{
			notifyqtest.Accepts: {Status: 202},
			notifyqtest.Rejects: {Status: 400, Body: failed},
			notifyqtest.Defers:  {Status: 429, Body: failed},
			notifyqtest.Bars:    {Status: 403, Body: failed},
		},
	}.Open)
}

func TestResponses(t *testing.T) {
	t.Parallel()
	vendortest.Responses(t, vendorapi.New("sendgrid", responses, parseResponse), open, notification("Hi"), []vendortest.Recorded{
		{Status: 202, Header: http.Header{"X-Message-Id": {"14c5d75ce93"}}, Outcome: vendorapi.Accepted, Want: "14c5d75ce93"},
		{Status: 401, Body: failed, Outcome: vendorapi.Misconfigured, Scope: notifyq.ScopeProvider, Want: "401 Unauthorized"},
		{Status: 403, Body: failed, Outcome: vendorapi.Misconfigured, Want: "403 Forbidden"},
		{Status: 451, Outcome: vendorapi.Misconfigured, Scope: notifyq.ScopeProvider, Want: "451 Unavailable For Legal Reasons"},
		{Status: 404, Outcome: vendorapi.Misconfigured, Want: "404 Not Found"},
		{Status: 408, Outcome: vendorapi.Retried, Want: "408 Request Timeout"},
		{
			Status: 429, Header: http.Header{"Retry-After": {"3"}}, Wait: 3 * time.Second,
			Outcome: vendorapi.Throttled, Scope: notifyq.ScopeProvider, Want: "429 Too Many Requests",
		},
		{Status: 400, Body: failed, Outcome: vendorapi.Permanent, Want: "400 Bad Request"},
		{
			Status:  400,
			Body:    `{"errors":[{"message":"Does not contain a valid address.","field":"personalizations.0.cc.1.email"}]}`,
			Outcome: vendorapi.Permanent,
			Want:    "400 Bad Request: Does not contain a valid address; see personalizations.0.cc.1.email",
		},
		{Status: 413, Outcome: vendorapi.Permanent, Want: "413 Request Entity Too Large"},
		{Status: 503, Outcome: vendorapi.ServerError, Scope: notifyq.ScopeProvider, Want: "503 Service Unavailable"},
		{Status: 500, Outcome: vendorapi.Ambiguous, Want: "500 Internal Server Error"},
		{Status: 600, Outcome: vendorapi.Ambiguous, Want: "600"},
		{
			Status: 401, Body: `{"errors":[{"message":"Maximum credits exceeded","field":null}]}`,
			Outcome: vendorapi.Misconfigured, Scope: notifyq.ScopeProvider, Code: "401",
			Want: "401 Unauthorized: account: Maximum credits exceeded",
		},
		{
			Status: 403, Body: `{"errors":[{"message":"You have exceeded your messaging limits","field":null}]}`,
			Outcome: vendorapi.Misconfigured, Scope: notifyq.ScopeProvider, Code: "403",
			Want: "403 Forbidden: account: You have exceeded your messaging limits",
		},
		{
			Status: 400, Body: `{"errors":[{"message":"The from email does not contain a valid address.","field":null}]}`,
			Outcome: vendorapi.Misconfigured, Code: "400",
			Want: "400 Bad Request: sender: The from email does not contain a valid address.",
		},
	})
	vendortest.Documented(t, "sendgrid.md", "SendGrid", responses)
}

func TestRetryDelayLastsUntilRateLimitReset(t *testing.T) {
	t.Parallel()
	now := time.Unix(1_700_000_000, 0)
	for _, c := range []struct {
		remaining, reset string
		want             time.Duration
	}{
		{"0", "1700000030", 30 * time.Second},
		{"12", "1700000030", 0},
		{"0", "1600000000", 0},
		{"0", "soon", 0},
		{"0", "", 0},
		{"0", strconv.Itoa(1 << 60), 24 * time.Hour},
	} {
		header := http.Header{}
		header.Set("X-RateLimit-Remaining", c.remaining)
		header.Set("X-RateLimit-Reset", c.reset)
		require.Equal(t, c.want, retryDelay(header, now), "%+v", c)
	}
}

func TestRequest(t *testing.T) {
	t.Parallel()
	const from = `"from":{"email":"no-reply@shop.example","name":"Shop"},`
	const person = `"to":[{"email":"ann@example.test"}],"custom_args":{"notifyq":"0199c0de-0000-7000-8000-000000000000"}`
	seen := make(chan [3]string, 1)
	server := httptest.NewServer(http.HandlerFunc(func(_ http.ResponseWriter, r *http.Request) {
		body, _ := io.ReadAll(r.Body)
		seen <- [3]string{r.URL.Path, r.Header.Get("Authorization"), string(body)}
	}))
	defer server.Close()
	p, err := New(Config{Key: "SG.s3cret", From: "Shop <no-reply@shop.example>", URL: server.URL})
	require.NoError(t, err)
	defer p.CloseIdleConnections()
	for payload, want := range map[string]string{
		`{"subject":"s","html":"<b>","text":"t","replyTo":"a@shop.example","headers":{"X-A":"1"},
		"attachments":[{"name":"a.png","type":"image/png","content":"aGk=","contentId":"logo"},{"name":"a.pdf","content":"aGk="}]}`: `{` + from +
			`"personalizations":[{` + person + `}],"reply_to":{"email":"a@shop.example"},"subject":"s","headers":{"X-A":"1"},
			"content":[{"type":"text/plain","value":"t"},{"type":"text/html","value":"<b>"}],"attachments":[
			{"content":"aGk=","type":"image/png","filename":"a.png","disposition":"inline","content_id":"logo"},
			{"content":"aGk=","type":"application/pdf","filename":"a.pdf","disposition":"attachment"}]}`,
		`{"subject":"s","text":"for SMTP","template":{"id":"d-1","variables":{"n":1}}}`: `{` + from +
			`"personalizations":[{` + person + `,"dynamic_template_data":{"n":1}}],"template_id":"d-1"}`,
		`{"template":{"id":"d-1"},"replyTo":["a@shop.example","b@shop.example","A@shop.example"]}`: `{` + from +
			`"personalizations":[{` + person + `,"dynamic_template_data":{}}],"template_id":"d-1",
			"reply_to_list":[{"email":"a@shop.example"},{"email":"b@shop.example"}]}`,
	} {
		_, err := p.Deliver(t.Context(), notifyq.Delivery{
			Key: uuid.MustParse("0199c0de-0000-7000-8000-000000000000"), Recipient: "ann@example.test", Payload: []byte(payload),
		})
		require.NoError(t, err)
		got := <-seen
		require.Equal(t, []string{"/v3/mail/send", "Bearer SG.s3cret"}, got[:2])
		require.JSONEq(t, want, got[2])
	}
}

func TestSettings(t *testing.T) {
	t.Parallel()
	good := Config{Key: "canary", From: "a@shop.example"}
	for field, change := range map[string]func(*Config){
		"Key":  func(c *Config) { c.Key = "" },
		"From": func(c *Config) { c.From = "canary" },
		"URL":  func(c *Config) { c.URL = "http://canary.example" },
	} {
		cfg := good
		change(&cfg)
		_, err := New(cfg)
		require.ErrorContains(t, err, "invalid sendgrid "+field+": ")
		require.NotContains(t, err.Error(), "canary")
	}
	require.NotContains(t, fmt.Sprintf("%v %+v %#v %s", good, good, &good, good), "canary")
	require.ErrorIs(t, Check([]byte(`{}`)), notifyq.ErrInvalid)
}

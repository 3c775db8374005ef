package mailgun

import (
	"bytes"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"mime"
	"mime/multipart"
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

func open(url string) (notifyq.Provider, error) {
	return New(Config{Key: notifyqtest.Canary, Domain: "mg.shop.example", From: "Shop <no-reply@shop.example>", URL: url})
}

func notification(text string) notifyq.Delivery {
	payload, _ := json.Marshal(map[string]string{"subject": "Hi", "text": text})
	return notifyq.Delivery{Recipient: notifyqtest.Canary + "@example.test", Channel: notifyq.ChannelEmail, Payload: payload}
}

// parts are the fields of a form, and its files with their names and types.
func parts(r *http.Request, body []byte) map[string]string {
	_, params, _ := mime.ParseMediaType(r.Header.Get("Content-Type"))
	form := multipart.NewReader(bytes.NewReader(body), params["boundary"])
	found := map[string]string{}
	for {
		part, err := form.NextPart()
		if errors.Is(err, io.EOF) {
			return found
		}
		if err != nil {
			return nil
		}
		value, _ := io.ReadAll(part)
		name := part.FormName()
		if file := part.FileName(); file != "" {
			name += " " + file + " " + part.Header.Get("Content-Type")
		}
		found[name] += string(value)
	}
}

const failed = `{"message":"` + notifyqtest.Canary + `"}`

func TestContract(t *testing.T) {
	t.Parallel()
	notifyqtest.TestProvider(t, notifyqtest.HTTPService{
		Provider:     open,
		Notification: notification,
		Request: func(r *http.Request, body []byte) notifyqtest.Request {
			form := parts(r, body)

			from, _ := message.ParseAddress(form["from"])
			to, _ := message.ParseAddress(form["to"])
			e := &message.Email{
				From:    from,
				Cc:      []message.Address{{Email: form["cc"]}},
				Bcc:     []message.Address{{Email: form["bcc"]}},
				ReplyTo: []message.Address{{Email: form["h:Reply-To"]}},
				Subject: form["subject"],
				HTML:    form["html"],
				Headers: map[string]string{},
			}
			for field, value := range form {
				if name, ok := strings.CutPrefix(field, "h:"); ok {
					e.Headers[name] = value
				}
				switch file := strings.Fields(field); file[0] {
				case "attachment":
					e.Attachments = append(e.Attachments, message.Attachment{Name: file[1], Content: []byte(value)})
				case "inline":
					e.Attachments = append(e.Attachments, message.Attachment{ContentID: file[1], Content: []byte(value)})
				}
			}
			if form["template"] != "" {
				e.Template = &message.Template{ID: form["template"]}
			}
			return notifyqtest.Request{Key: form["v:notifyq"], Recipient: to.Email, Text: form["text"], Email: e}
		},
		Answers: map[notifyqtest.Behaviour]notifyqtest.HTTPAnswer{
			notifyqtest.Accepts: {Status: 200, Body: `{"id":"<1@mg.shop.example>","message":"Queued. Thank you."}`},
			notifyqtest.Rejects: {Status: 400, Body: failed},
			notifyqtest.Defers:  {Status: 429, Body: failed},
			notifyqtest.Bars:    {Status: 401, Body: "Forbidden"},
		},
	}.Open)
}

func TestResponses(t *testing.T) {
	t.Parallel()
	vendortest.Responses(t, vendorapi.New("mailgun", responses, parseResponse), open, notification("Hi"), []vendortest.Recorded{
		{
			Status: 200, Body: `{"id":"<20111114174239.25659.5817@samples.mailgun.org>","message":"Queued. Thank you."}`,
			Outcome: vendorapi.Accepted, Want: "20111114174239.25659.5817@samples.mailgun.org",
		},
		{Status: 401, Body: "Forbidden", Outcome: vendorapi.Misconfigured, Scope: notifyq.ScopeProvider, Want: "401 Unauthorized: Forbidden"},
		{Status: 403, Body: failed, Outcome: vendorapi.Misconfigured, Want: "403 Forbidden"},
		{Status: 404, Body: failed, Outcome: vendorapi.Misconfigured, Want: "404 Not Found"},
		{Status: 405, Outcome: vendorapi.Misconfigured, Want: "405 Method Not Allowed"},
		{Status: 408, Outcome: vendorapi.Retried, Want: "408 Request Timeout"},
		{
			Status: 429, Header: http.Header{"Retry-After": {"3"}}, Wait: 3 * time.Second,
			Outcome: vendorapi.Throttled, Scope: notifyq.ScopeProvider, Want: "429 Too Many Requests",
		},
		{
			Status: 400, Body: `{"message":"to parameter is not a valid address. please check documentation"}`, Outcome: vendorapi.Permanent,
			Want: "400 Bad Request: to parameter is not a valid address. please check documentation",
		},
		{Status: 413, Outcome: vendorapi.Permanent, Want: "413 Request Entity Too Large"},
		{Status: 500, Outcome: vendorapi.Ambiguous, Want: "500 Internal Server Error"},
		{Status: 600, Outcome: vendorapi.Ambiguous, Want: "600"},
		{
			Status: 429, Header: http.Header{"Date": {"Tue, 14 Nov 2023 22:13:20 GMT"}, "X-Ratelimit-Reset": {"1700000030000"}},
			Outcome: vendorapi.Throttled, Scope: notifyq.ScopeProvider, Wait: 30 * time.Second, Want: "429 Too Many Requests",
		},
		{
			Status: 420, Body: `{"message":"Domain x is not allowed to send: recipient limit (26) exceeded, try again after 30 seconds"}`,
			Outcome: vendorapi.Throttled, Scope: notifyq.ScopeProvider, Wait: 30 * time.Second, Code: "420",
			Want: "420: limit: Domain x is not allowed to send: recipient limit (26) exceeded, try again after 30 seconds",
		},
		{
			Status: 403, Body: `{"message":"Your account is on probation. Account will be enabled in 341 seconds"}`,
			Outcome: vendorapi.Throttled, Scope: notifyq.ScopeProvider, Wait: 341 * time.Second, Code: "403",
			Want: "403 Forbidden: limit: Your account is on probation. Account will be enabled in 341 seconds",
		},
		{
			Status: 400, Body: `{"message":"Sandbox subdomains are for test purposes only."}`,
			Outcome: vendorapi.Misconfigured, Code: "400",
			Want: "400 Bad Request: account: Sandbox subdomains are for test purposes only.",
		},
		{
			Status: 400, Body: `{"message":"'from' parameter is not a valid address."}`,
			Outcome: vendorapi.Misconfigured, Code: "400",
			Want: "400 Bad Request: sender: 'from' parameter is not a valid address.",
		},
		{
			Status: 400, Body: `{"message":"Message size limit exceeded"}`,
			Outcome: vendorapi.Permanent, Code: "400",
			Want: "400 Bad Request: Message size limit exceeded",
		},
	})
	vendortest.Documented(t, "mailgun.md", "Mailgun", responses)
}

func TestWaitUntilTheDateInTheMessage(t *testing.T) {
	t.Parallel()
	body := []byte(`{"message":"recipient limit exceeded, try again after Mon, 25 Aug 2025 07:00:31 UTC"}`)
	now := time.Date(2025, 8, 25, 7, 0, 2, 0, time.UTC)
	require.Equal(t, 29*time.Second, waitInBody(body, now))
	require.Zero(t, waitInBody(body, now.Add(time.Hour)))
}

func TestRequest(t *testing.T) {
	t.Parallel()
	forms := make(chan map[string]string, 1)
	server := httptest.NewServer(http.HandlerFunc(func(_ http.ResponseWriter, r *http.Request) {
		body, _ := io.ReadAll(r.Body)
		form := parts(r, body)
		user, password, _ := r.BasicAuth()
		form["sent to"] = user + ":" + password + r.URL.Path
		forms <- form
	}))
	defer server.Close()
	p, err := New(Config{Key: "s3cret", Domain: "mg.größe.example", From: "Größe <no-reply@shop.example>", URL: server.URL})
	require.NoError(t, err)
	defer p.CloseIdleConnections()
	for payload, want := range map[string]map[string]string{
		`{"subject":"s","html":"<b>","text":"t","replyTo":"a@shop.example","headers":{"X-A":"1"},
		"attachments":[{"name":"a.png","type":"image/png","content":"aGk=","contentId":"logo"},{"name":"ü.pdf","content":"aGk="}]}`: {
			"subject": "s", "html": "<b>", "text": "t", "h:Reply-To": "a@shop.example", "h:X-A": "1",
			"inline logo image/png": "hi", "attachment ü.pdf application/pdf": "hi",
		},
		`{"text":"for SMTP","template":{"id":"welcome","variables":{"n":1}}}`: {"template": "welcome", "t:variables": `{"n":1}`},
		`{"subject":"s","template":{"id":"welcome"}}`:                         {"subject": "s", "template": "welcome", "t:variables": `{}`},
	} {
		_, err := p.Deliver(t.Context(), notifyq.Delivery{
			Key: uuid.MustParse("0199c0de-0000-7000-8000-000000000000"), Recipient: "ann@example.test", Payload: []byte(payload),
		})
		require.NoError(t, err)
		want["sent to"] = "api:s3cret/v3/mg.xn--gre-6ka8i.example/messages"
		want["from"] = "=?utf-8?q?Gr=C3=B6=C3=9Fe?= <no-reply@shop.example>"
		want["to"] = "ann@example.test"
		want["v:notifyq"] = "0199c0de-0000-7000-8000-000000000000"
		require.Equal(t, want, <-forms)
	}
}

func TestSettings(t *testing.T) {
	t.Parallel()
	good := Config{Key: "canary", Domain: "mg.shop.example", From: "a@shop.example"}
	for field, change := range map[string]func(*Config){
		"Key":    func(c *Config) { c.Key = "" },
		"Domain": func(c *Config) { c.Domain = "canary/../x" },
		"From":   func(c *Config) { c.From = "canary" },
		"URL":    func(c *Config) { c.URL = "http://canary.example" },
	} {
		cfg := good
		change(&cfg)
		_, err := New(cfg)
		require.ErrorContains(t, err, "invalid mailgun "+field+": ")
		require.NotContains(t, err.Error(), "canary")
	}
	require.NotContains(t, fmt.Sprintf("%v %+v %#v %s", good, good, &good, good), "canary")
	require.ErrorIs(t, Check([]byte(`{}`)), notifyq.ErrInvalid)
}

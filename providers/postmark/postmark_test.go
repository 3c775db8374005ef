package postmark

import (
	"encoding/json"
	"fmt"
	"io"
	"net/http"
	"net/http/httptest"
	"strings"
	"testing"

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
	return New(Config{Token: notifyqtest.Canary, From: "Shop <no-reply@shop.example>", URL: url, BatchSize: 100})
}

func notification(text string) notifyq.Delivery {
	payload, _ := json.Marshal(map[string]string{"subject": "Hi", "text": text})
	return notifyq.Delivery{Recipient: notifyqtest.Canary + "@example.test", Channel: notifyq.ChannelEmail, Payload: payload}
}

func failed(code int) string {
	return fmt.Sprintf(`{"ErrorCode":%d,"Message":%q}`, code, notifyqtest.Canary)
}

func TestContract(t *testing.T) {
	t.Parallel()
	notifyqtest.TestProvider(t, notifyqtest.HTTPService{
		Provider:     open,
		Notification: notification,
		Request: func(_ *http.Request, body []byte) notifyqtest.Request {
			var m requestBody
			_ = json.Unmarshal(body, &m)

			from, _ := message.ParseAddress(m.From)
			to, _ := message.ParseAddress(m.To)
			e := &message.Email{
				From:    from,
				Cc:      []message.Address{{Email: m.Cc}},
				Bcc:     []message.Address{{Email: m.Bcc}},
				ReplyTo: []message.Address{{Email: m.ReplyTo}},
				Subject: m.Subject,
				HTML:    m.HTMLBody,
				Headers: map[string]string{},
			}
			for _, h := range m.Headers {
				e.Headers[h.Name] = h.Value
			}
			for _, a := range m.Attachments {
				id := strings.TrimPrefix(a.ContentID, "cid:")
				e.Attachments = append(e.Attachments, message.Attachment{Name: a.Name, Content: a.Content, ContentID: id})
			}
			if m.TemplateAlias != "" {
				e.Template = &message.Template{ID: m.TemplateAlias}
			}
			return notifyqtest.Request{Key: m.Metadata["notifyq"], Recipient: to.Email, Text: m.TextBody, Email: e}
		},
		Batch: func(_ *http.Request, body []byte) (items []notifyqtest.Request, _ notifyqtest.HTTPAnswer) {
			var batch []requestBody
			var results []string
			_ = json.Unmarshal(body, &batch)
			for _, m := range batch {
				items = append(items, notifyqtest.Request{Key: m.Metadata["notifyq"], Recipient: m.To, Text: m.TextBody})
				results = append(results, `{"MessageID":"`+m.Metadata["notifyq"]+`"}`)
			}
			return items, notifyqtest.HTTPAnswer{Status: 200, Body: "[" + strings.Join(results, ",") + "]"}
		},
		Answers: map[notifyqtest.Behaviour]notifyqtest.HTTPAnswer{
			notifyqtest.Accepts: {Status: 200, Body: `{"ErrorCode":0,"MessageID":"b7bc2f4a"}`},
			notifyqtest.Rejects: {Status: 422, Body: failed(406)},
			notifyqtest.Defers:  {Status: 429, Body: failed(429)},
			notifyqtest.Bars:    {Status: 401, Body: failed(10)},
		},
	}.Open)
}

func TestResponses(t *testing.T) {
	t.Parallel()
	vendortest.Responses(t, vendorapi.New("postmark", responses, parseResponse), open, notification("Hi"), []vendortest.Recorded{
		{
			Status: 200, Body: `{"To":"a@example.test","MessageID":"b7bc2f4a-e38e-4336-af7d-e6c392c2f817","ErrorCode":0,"Message":"OK"}`,
			Outcome: vendorapi.Accepted, Want: "b7bc2f4a-e38e-4336-af7d-e6c392c2f817",
		},
		{Status: 401, Body: failed(10), Outcome: vendorapi.Misconfigured, Scope: notifyq.ScopeProvider, Want: "401 Unauthorized: 10"},
		{Status: 422, Body: failed(400), Outcome: vendorapi.Misconfigured, Want: "422 Unprocessable Entity: 400"},
		{Status: 422, Body: failed(412), Outcome: vendorapi.Misconfigured, Want: "422 Unprocessable Entity: 412"},
		{Status: 422, Body: failed(1235), Outcome: vendorapi.Misconfigured, Want: "422 Unprocessable Entity: 1235"},
		{Status: 200, Body: failed(1101), Outcome: vendorapi.Unreadable, Want: "200 OK: 1101"},
		{Status: 503, Body: failed(100), Outcome: vendorapi.ServerError, Scope: notifyq.ScopeProvider, Want: "503 Service Unavailable: 100"},
		{Status: 422, Body: failed(429), Outcome: vendorapi.Throttled, Scope: notifyq.ScopeProvider, Want: "422 Unprocessable Entity: 429"},
		{Status: 422, Body: failed(300), Outcome: vendorapi.Permanent, Want: "422 Unprocessable Entity: 300"},
		{Status: 200, Body: failed(406), Outcome: vendorapi.Permanent, Suppress: "bounce", Want: "200 OK: 406"},
		{Status: 403, Body: `<html>`, Outcome: vendorapi.Misconfigured, Want: "403 Forbidden"},
		{Status: 404, Outcome: vendorapi.Misconfigured, Want: "404 Not Found"},
		{Status: 408, Outcome: vendorapi.Retried, Want: "408 Request Timeout"},
		{Status: 429, Outcome: vendorapi.Throttled, Scope: notifyq.ScopeProvider, Want: "429 Too Many Requests"},
		{Status: 422, Body: failed(1101), Outcome: vendorapi.Permanent, Want: "422 Unprocessable Entity: 1101"},
		{Status: 503, Outcome: vendorapi.ServerError, Scope: notifyq.ScopeProvider, Want: "503 Service Unavailable"},
		{Status: 500, Outcome: vendorapi.Ambiguous, Want: "500 Internal Server Error"},
		{Status: 600, Outcome: vendorapi.Ambiguous, Want: "600"},
		{Status: 422, Body: failed(405), Outcome: vendorapi.Misconfigured, Scope: notifyq.ScopeProvider, Want: "422 Unprocessable Entity: 405"},
		{Status: 401, Outcome: vendorapi.Misconfigured, Scope: notifyq.ScopeProvider, Want: "401 Unauthorized"},
		{Status: 200, Body: `{"MessageID":"b7bc","Message":"Message accepted, but delivery may be delayed."}`, Outcome: vendorapi.Accepted, Want: "b7bc"},
		{
			Status: 422, Body: `{"ErrorCode":300,"Message":"Invalid 'From' address."}`,
			Outcome: vendorapi.Misconfigured,
			Want:    "422 Unprocessable Entity: 300.Sender: Invalid 'From' address.",
		},
		{
			Status: 422, Body: `{"ErrorCode":300,"Message":"Error parsing 'From': Illegal domain."}`,
			Outcome: vendorapi.Misconfigured,
			Want:    "422 Unprocessable Entity: 300.Sender: Error parsing 'From': Illegal domain.",
		},
		{
			Status: 422, Body: `{"ErrorCode":300,"Message":"Invalid 'To' address."}`,
			Outcome: vendorapi.Permanent,
			Want:    "422 Unprocessable Entity: 300: Invalid 'To' address.",
		},
		{
			Status: 422, Body: `{"ErrorCode":1480,"Message":""}`,
			Outcome: vendorapi.Misconfigured, Scope: notifyq.ScopeProvider,
			Want: "422 Unprocessable Entity: 1480",
		},
		{
			Status: 422, Body: `{"ErrorCode":422,"Message":""}`,
			Outcome: vendorapi.Misconfigured, Scope: notifyq.ScopeProvider,
			Want: "422 Unprocessable Entity: 422",
		},
		{
			Status: 422, Body: `{"ErrorCode":101,"Message":""}`,
			Outcome: vendorapi.Ambiguous,
			Want:    "422 Unprocessable Entity: 101",
		},
	})
	vendortest.Documented(t, "postmark.md", "Postmark", responses)
}

func TestRequest(t *testing.T) {
	t.Parallel()
	const from = `"From":"\"Shop\" <no-reply@shop.example>","To":"ann@example.test",
		"Metadata":{"notifyq":"0199c0de-0000-7000-8000-000000000000"},"MessageStream":"offers",`
	seen := make(chan [3]string, 1)
	server := httptest.NewServer(http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		body, _ := io.ReadAll(r.Body)
		_, _ = io.WriteString(w, `{"ErrorCode":0}`)
		seen <- [3]string{r.URL.Path, r.Header.Get("X-Postmark-Server-Token"), string(body)}
	}))
	defer server.Close()
	p, err := New(Config{Token: "s3cret", From: "Shop <no-reply@shop.example>", Stream: "offers", URL: server.URL})
	require.NoError(t, err)
	defer p.CloseIdleConnections()
	for _, c := range []struct{ payload, path, want string }{
		{
			`{"subject":"s","text":"t","html":"<b>","replyTo":"a@shop.example","headers":{"X-B":"2","X-A":"1"},
			"attachments":[{"name":"a.png","type":"image/png","content":"aGk=","contentId":"logo"},{"name":"a.pdf","content":"aGk="}]}`,
			"/email",
			`{` + from + `"Subject":"s","TextBody":"t","HtmlBody":"<b>","ReplyTo":"a@shop.example",
			"Headers":[{"Name":"X-A","Value":"1"},{"Name":"X-B","Value":"2"}],"Attachments":[
			{"Name":"a.png","Content":"aGk=","ContentType":"image/png","ContentID":"cid:logo"},
			{"Name":"a.pdf","Content":"aGk=","ContentType":"application/pdf"}]}`,
		},
		{`{"template":{"id":"welcome","variables":{"n":1}}}`, "/email/withTemplate", `{` + from + `"TemplateAlias":"welcome","TemplateModel":{"n":1}}`},
		{`{"subject":"s","text":"for SMTP","template":{"id":"1234"}}`, "/email/withTemplate", `{` + from + `"TemplateId":1234,"TemplateModel":{}}`},
	} {
		_, err := p.Deliver(t.Context(), notifyq.Delivery{
			Key: uuid.MustParse("0199c0de-0000-7000-8000-000000000000"), Recipient: "ann@example.test", Payload: []byte(c.payload),
		})
		require.NoError(t, err)
		got := <-seen
		require.Equal(t, []string{c.path, "s3cret"}, got[:2])
		require.JSONEq(t, c.want, got[2])
	}
}

func TestSettings(t *testing.T) {
	t.Parallel()
	good := Config{Token: "canary", From: "a@shop.example"}
	for field, change := range map[string]func(*Config){
		"Token": func(c *Config) { c.Token = "" },
		"From":  func(c *Config) { c.From = "canary" },
		"URL":   func(c *Config) { c.URL = "http://canary.example" },
	} {
		cfg := good
		change(&cfg)
		_, err := New(cfg)
		require.ErrorContains(t, err, "invalid postmark "+field+": ")
		require.NotContains(t, err.Error(), "canary")
	}
	require.NotContains(t, fmt.Sprintf("%v %+v %#v %s", good, good, &good, good), "canary")
	require.ErrorIs(t, Check([]byte(`{}`)), notifyq.ErrInvalid)
}

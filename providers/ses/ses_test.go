package ses

import (
	"context"
	"encoding/json"
	"fmt"
	"io"
	"net/http"
	"net/http/httptest"
	"slices"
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

func key(context.Context) (id, secret, session string, err error) {
	return "AKIDEXAMPLE", notifyqtest.Canary, notifyqtest.Canary, nil
}

func open(url string) (notifyq.Provider, error) {
	return New(Config{Region: "eu-central-1", Credentials: key, From: "Shop <no-reply@shop.example>", URL: url})
}

func notification(text string) notifyq.Delivery {
	payload, _ := json.Marshal(map[string]string{"subject": "Hi", "text": text})
	return notifyq.Delivery{Recipient: notifyqtest.Canary + "@example.test", Channel: notifyq.ChannelEmail, Payload: payload}
}

func refused(code string) http.Header { return http.Header{"X-Amzn-Errortype": {code}} }

const failed = `{"message":"` + notifyqtest.Canary + `"}`

func TestContract(t *testing.T) {
	t.Parallel()
	notifyqtest.TestProvider(t, notifyqtest.HTTPService{
		Provider:     open,
		Notification: notification,
		Request: func(_ *http.Request, body []byte) notifyqtest.Request {
			var m requestBody
			_ = json.Unmarshal(body, &m)

			var envelope []string
			for _, named := range slices.Concat(m.Destination.ToAddresses, m.Destination.CcAddresses, m.Destination.BccAddresses) {
				address, _ := message.ParseAddress(named) // SES allows names here
				envelope = append(envelope, address.Email)
			}

			if stored := m.Content.Template; stored != nil {
				return notifyqtest.Request{Email: &message.Email{Template: &message.Template{ID: stored.TemplateName}}}
			}

			received, err := notifyqtest.ReadMIME(m.Content.Raw.Data, envelope)
			if err != nil {
				return notifyqtest.Request{}
			}
			received.Key = m.EmailTags[0].Value
			return received
		},
		Answers: map[notifyqtest.Behaviour]notifyqtest.HTTPAnswer{
			notifyqtest.Accepts: {Status: 200, Body: `{"MessageId":"1"}`},
			notifyqtest.Rejects: {Status: 400, Header: refused("MessageRejected"), Body: failed},
			notifyqtest.Defers:  {Status: 429, Header: refused("TooManyRequestsException"), Body: failed},
			notifyqtest.Bars:    {Status: 403, Header: refused("UnrecognizedClientException"), Body: failed},
		},
	}.Open)
}

func TestResponses(t *testing.T) {
	t.Parallel()
	vendortest.Responses(t, vendorapi.New("ses", responses, parseResponse), open, notification("Hi"), []vendortest.Recorded{
		{Status: 200, Body: `{"MessageId":"010701852f"}`, Outcome: vendorapi.Accepted, Want: "010701852f"},
		{
			Status: 400, Header: refused("SendingPausedException"), Body: failed,
			Outcome: vendorapi.Misconfigured, Scope: notifyq.ScopeProvider, Want: "400 Bad Request: SendingPausedException",
		},
		{
			Status: 400, Header: refused("MessageRejected"), Outcome: vendorapi.Misconfigured,
			Want: "400 Bad Request: MessageRejected.NotVerified: Email address is not verified. The following identities failed the check in region EU-CENTRAL-1: …",
			Body: `{"message":"Email address is not verified. The following identities failed the check in region EU-CENTRAL-1: ` + notifyqtest.Canary + `"}`,
		},
		{
			Status: 400, Header: refused("AccessDeniedException:http://internal.amazon.com/coral/"), Body: failed,
			Outcome: vendorapi.Misconfigured, Want: "400 Bad Request: AccessDeniedException",
		},
		{
			Status: 400, Body: `{"__type":"com.amazonaws.sesv2#SendingPausedException","message":"` + notifyqtest.Canary + `"}`,
			Outcome: vendorapi.Misconfigured, Scope: notifyq.ScopeProvider, Want: "400 Bad Request: SendingPausedException",
		},
		{
			Status: 400, Body: `{"code":"AccessDeniedException","message":"` + notifyqtest.Canary + `"}`,
			Outcome: vendorapi.Misconfigured, Want: "400 Bad Request: AccessDeniedException",
		},
		{
			Status: 403, Header: refused("InvalidSignatureException"), Body: failed,
			Outcome: vendorapi.Misconfigured, Scope: notifyq.ScopeProvider, Want: "403 Forbidden: InvalidSignatureException",
		},
		{
			Status: 404, Header: refused("NotFoundException"), Body: failed,
			Outcome: vendorapi.Misconfigured, Scope: notifyq.ScopeMessage, Want: "404 Not Found: NotFoundException",
		},
		{Status: 404, Outcome: vendorapi.Misconfigured, Want: "404 Not Found"},
		{Status: 408, Outcome: vendorapi.Retried, Want: "408 Request Timeout"},
		{
			Status: 400, Header: refused("ThrottlingException"), Body: failed,
			Outcome: vendorapi.Throttled, Scope: notifyq.ScopeProvider, Want: "400 Bad Request: ThrottlingException",
		},
		{
			Status: 400, Header: refused("LimitExceededException"), Body: failed,
			Outcome: vendorapi.Throttled, Scope: notifyq.ScopeProvider, Want: "400 Bad Request: LimitExceededException",
		},
		{
			Status: 429, Header: refused("TooManyRequestsException"), Body: `{"message":"Maximum sending rate exceeded."}`,
			Outcome: vendorapi.Throttled, Scope: notifyq.ScopeProvider, Want: "429 Too Many Requests: TooManyRequestsException: Maximum sending rate exceeded.",
		},
		{Status: 400, Header: refused("MessageRejected"), Body: failed, Outcome: vendorapi.Permanent, Want: "400 Bad Request: MessageRejected"},
		{Status: 400, Header: refused("BadRequestException"), Body: failed, Outcome: vendorapi.Permanent, Want: "400 Bad Request: BadRequestException"},
		{Status: 500, Header: refused("InternalFailure"), Body: failed, Outcome: vendorapi.Ambiguous, Want: "500 Internal Server Error: InternalFailure"},
		{Status: 600, Outcome: vendorapi.Ambiguous, Want: "600"},
		{Status: 400, Body: `{"code":"MailFromDomainNotVerifiedException"}`, Outcome: vendorapi.Misconfigured, Want: "400 Bad Request: MailFromDomainNotVerifiedException"},
		{Status: 403, Body: `{"code":"AccessDeniedException"}`, Outcome: vendorapi.Misconfigured, Want: "403 Forbidden: AccessDeniedException"},
		{
			Status: 404, Body: `{"code":"NotFoundException","message":"Configuration set <shop> does not exist."}`,
			Outcome: vendorapi.Misconfigured, Scope: notifyq.ScopeProvider, Want: "404 Not Found: NotFoundException.ConfigurationSet: Configuration set <shop> does not exist.",
		},
		{
			Status: 400, Body: `{"code":"MessageRejected","message":"Sending suspended for this account."}`,
			Outcome: vendorapi.Misconfigured, Scope: notifyq.ScopeProvider,
			Want: "400 Bad Request: MessageRejected.Suspended: Sending suspended for this account.",
		},
		{
			Status: 400, Body: `{"code":"MessageRejected","message":"Customer is suspended"}`,
			Outcome: vendorapi.Misconfigured, Scope: notifyq.ScopeProvider,
			Want: "400 Bad Request: MessageRejected.Suspended: Customer is suspended",
		},
		{
			Status: 400, Body: `{"code":"MessageRejected","message":"Daily message quota exceeded."}`,
			Outcome: vendorapi.Throttled, Scope: notifyq.ScopeProvider,
			Want: "400 Bad Request: MessageRejected.Quota: Daily message quota exceeded.",
		},
		{
			Status: 400, Body: `{"code":"BadRequestException","message":"Invalid configuration set name."}`,
			Outcome: vendorapi.Misconfigured, Scope: notifyq.ScopeProvider,
			Want: "400 Bad Request: BadRequestException.ConfigurationSet: Invalid configuration set name.",
		},
		{Status: 400, Header: refused("RequestTimeoutException"), Body: failed, Outcome: vendorapi.Retried, Want: "400 Bad Request: RequestTimeoutException"},
	})
	vendortest.Documented(t, "ses.md", "Amazon SES", responses)
}

func TestRequest(t *testing.T) {
	t.Parallel()
	requests, bodies := make(chan *http.Request, 1), make(chan string, 1)
	server := httptest.NewServer(http.HandlerFunc(func(_ http.ResponseWriter, r *http.Request) {
		body, _ := io.ReadAll(r.Body)
		requests <- r
		bodies <- string(body)
	}))
	defer server.Close()
	p, err := New(Config{Region: "eu-central-1", Credentials: key, From: "Größe <no-reply@shop.example>", ConfigurationSet: "shop", URL: server.URL})
	require.NoError(t, err)
	defer p.CloseIdleConnections()
	deliver := func(payload string) string {
		_, err := p.Deliver(t.Context(), notifyq.Delivery{
			Key: uuid.MustParse("0199c0de-0000-7000-8000-000000000000"), Recipient: "ann@example.test", Payload: []byte(payload),
		})
		require.NoError(t, err)
		r := <-requests
		require.Equal(t, "/v2/email/outbound-emails", r.URL.Path)
		require.Regexp(t, `^AWS4-HMAC-SHA256 Credential=AKIDEXAMPLE/\d{8}/eu-central-1/ses/aws4_request, `+
			`SignedHeaders=content-type;host;x-amz-date;x-amz-security-token, Signature=[0-9a-f]{64}$`, r.Header.Get("Authorization"))
		return <-bodies
	}
	const common = `"Destination":{"ToAddresses":["ann@example.test"]},"ConfigurationSetName":"shop",
		"EmailTags":[{"Name":"notifyq","Value":"0199c0de-0000-7000-8000-000000000000"}]`
	require.JSONEq(t, `{`+common+`,"FromEmailAddress":"=?utf-8?q?Gr=C3=B6=C3=9Fe?= <no-reply@shop.example>","ReplyToAddresses":["a@shop.example"],
		"Content":{"Template":{"TemplateName":"welcome","TemplateData":"{\"n\":1}","Headers":[{"Name":"X-A","Value":"1"},{"Name":"X-B","Value":"2"}],
		"Attachments":[{"RawContent":"aGk=","FileName":"a.png","ContentType":"image/png","ContentTransferEncoding":"BASE64","ContentDisposition":"INLINE","ContentId":"logo"},
		{"RawContent":"aGk=","FileName":"a.pdf","ContentType":"application/pdf","ContentTransferEncoding":"BASE64","ContentDisposition":"ATTACHMENT"}]}}}`,
		deliver(`{"subject":"for SMTP","template":{"id":"welcome","variables":{"n":1}},"replyTo":"a@shop.example","headers":{"X-B":"2","X-A":"1"},
		"attachments":[{"name":"a.png","type":"image/png","content":"aGk=","contentId":"logo"},{"name":"a.pdf","content":"aGk="}]}`))

	var m requestBody
	body := deliver(`{"subject":"Grüße","text":"t","replyTo":"a@shop.example","headers":{"X-A":"1"},"attachments":[{"name":"a.pdf","content":"aGk="}]}`)
	require.NoError(t, json.Unmarshal([]byte(body), &m))
	whole := string(m.Content.Raw.Data)
	for _, part := range []string{
		"Message-ID: <0199c0de-0000-7000-8000-000000000000@shop.example>\r\n", "To: <ann@example.test>\r\n", "Reply-To: <a@shop.example>\r\n",
		"X-A: 1\r\n", `filename="a.pdf"`, "\r\naGk=\r\n",
	} {
		require.Contains(t, whole, part)
	}
	m.Content.Raw = nil
	rest, err := json.Marshal(m)
	require.NoError(t, err)
	require.JSONEq(t, `{`+common+`,"Content":{}}`, string(rest))
}

func TestLocalPartMustBeASCII(t *testing.T) {
	t.Parallel()
	server := httptest.NewServer(http.HandlerFunc(func(http.ResponseWriter, *http.Request) { t.Error("unexpected request") }))
	defer server.Close()
	p, err := open(server.URL)
	require.NoError(t, err)
	d := notification("Hi")
	d.Recipient = "jürgen@example.test"
	_, err = p.Deliver(t.Context(), d)
	require.True(t, notifyq.IsPermanent(err))
	require.ErrorContains(t, err, "ses: recipient must be ASCII before the @")

	d = notification("Hi")
	d.Payload = []byte(`{"subject":"s","text":"t","replyTo":"jürgen@shop.example"}`)
	_, err = p.Deliver(t.Context(), d)
	require.True(t, notifyq.IsPermanent(err))
	require.ErrorContains(t, err, "replyTo must be ASCII before the @")
	require.ErrorContains(t, Check(d.Payload), "replyTo must be ASCII before the @")
	require.NoError(t, Check([]byte(`{"subject":"s","text":"t","replyTo":"a@größe.example"}`)))
}

func TestSettings(t *testing.T) {
	t.Parallel()
	good := Config{Region: "eu-central-1", Credentials: key, From: "a@shop.example"}
	for field, change := range map[string]func(*Config){
		"Region": func(c *Config) { c.Region = "canary.example/" },
		"From":   func(c *Config) { c.From = "canary" },
		"URL":    func(c *Config) { c.URL = "http://canary.example" },
	} {
		cfg := good
		change(&cfg)
		_, err := New(cfg)
		require.ErrorContains(t, err, "invalid ses "+field+": ")
		require.NotContains(t, err.Error(), "canary")
	}
	good.URL = "canary"
	require.NotContains(t, fmt.Sprintf("%v %+v %#v %s", good, good, &good, good), "canary")
	require.ErrorIs(t, Check([]byte(`{}`)), notifyq.ErrInvalid)
}

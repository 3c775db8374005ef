package sns

import (
	"context"
	"encoding/json"
	"fmt"
	"net/http"
	"net/http/httptest"
	"net/url"
	"strings"
	"testing"

	"github.com/google/uuid"
	"github.com/stretchr/testify/require"
	"go.uber.org/goleak"

	"github.com/notifyq/notifyq"
	"github.com/notifyq/notifyq/notifyqtest"
	"github.com/notifyq/notifyq/providers/internal/vendorapi"
	"github.com/notifyq/notifyq/providers/internal/vendorapi/vendortest"
)

func TestMain(m *testing.M) { goleak.VerifyTestMain(m) }

func key(context.Context) (id, secret, session string, err error) {
	return "AKIDEXAMPLE", notifyqtest.Canary, "", nil
}

func open(serviceURL string) (notifyq.Provider, error) {
	return New(Config{Region: "eu-central-1", Credentials: key, URL: serviceURL})
}

func notification(text string) notifyq.Delivery {
	payload, _ := json.Marshal(map[string]string{"text": text})
	return notifyq.Delivery{Recipient: "+15550100", Channel: notifyq.ChannelSMS, Payload: payload}
}

const accepted = `<PublishResponse xmlns="https://sns.amazonaws.com/doc/2010-03-31/"><PublishResult>
	<MessageId>567910cd-659e-55d4-8ccb-5aaf14679dc0</MessageId></PublishResult>
	<ResponseMetadata><RequestId>d74b8436-ae13-5ab4-a9ff-ce54dfea72a0</RequestId></ResponseMetadata></PublishResponse>`

func refused(code string) string {
	return `<ErrorResponse xmlns="http://sns.amazonaws.com/doc/2010-03-31/"><Error><Type>Sender</Type><Code>` + code + `</Code>
		<Message>` + notifyqtest.Canary + `</Message></Error><RequestId>1</RequestId></ErrorResponse>`
}

func TestContract(t *testing.T) {
	t.Parallel()
	notifyqtest.TestProvider(t, notifyqtest.HTTPService{
		Provider:     open,
		Notification: notification,
		Request: func(r *http.Request, body []byte) notifyqtest.Request {
			form, _ := url.ParseQuery(string(body))
			return notifyqtest.Request{Key: r.Header.Get("amz-sdk-invocation-id"), Recipient: form.Get("PhoneNumber"), Text: form.Get("Message")}
		},
		Answers: map[notifyqtest.Behaviour]notifyqtest.HTTPAnswer{
			notifyqtest.Accepts: {Status: 200, Body: accepted},
			notifyqtest.Rejects: {Status: 400, Body: refused("InvalidParameter")},
			notifyqtest.Defers:  {Status: 400, Body: refused("Throttling")},
			notifyqtest.Bars:    {Status: 403, Body: refused("AuthorizationError")},
		},
	}.Open)
}

func TestResponses(t *testing.T) {
	t.Parallel()
	vendortest.Responses(t, vendorapi.New("sns", responses, parseResponse), open, notification("Hi"), []vendortest.Recorded{
		{Status: 200, Body: accepted, Outcome: vendorapi.Accepted, Want: "567910cd-659e-55d4-8ccb-5aaf14679dc0"},
		{
			Status: 400, Body: refused("RequestExpired"),
			Outcome: vendorapi.Misconfigured, Scope: notifyq.ScopeProvider, Want: "400 Bad Request: RequestExpired",
		},
		{
			Status: 403, Body: refused("SignatureDoesNotMatch"),
			Outcome: vendorapi.Misconfigured, Scope: notifyq.ScopeProvider, Want: "403 Forbidden: SignatureDoesNotMatch",
		},
		{Status: 404, Body: refused("NotFound"), Outcome: vendorapi.Misconfigured, Want: "404 Not Found: NotFound"},
		{Status: 408, Outcome: vendorapi.Retried, Want: "408 Request Timeout"},
		{Status: 400, Body: refused("Throttling"), Outcome: vendorapi.Throttled, Scope: notifyq.ScopeProvider, Want: "400 Bad Request: Throttling"},
		{Status: 429, Body: refused("Throttled"), Outcome: vendorapi.Throttled, Scope: notifyq.ScopeProvider, Want: "429 Too Many Requests: Throttled"},
		{Status: 400, Body: refused("InvalidParameter"), Outcome: vendorapi.Permanent, Want: "400 Bad Request: InvalidParameter"},
		{Status: 500, Body: refused("InternalError"), Outcome: vendorapi.Ambiguous, Want: "500 Internal Server Error: InternalError"},
		{Status: 503, Body: "<html>", Outcome: vendorapi.Ambiguous, Want: "503 Service Unavailable"},
		{Status: 600, Outcome: vendorapi.Ambiguous, Want: "600"},
		{Status: 400, Body: refused("NotAuthorized"), Outcome: vendorapi.Misconfigured, Want: "400 Bad Request: NotAuthorized"},
		{Status: 403, Body: refused("AuthorizationError"), Outcome: vendorapi.Misconfigured, Want: "403 Forbidden: AuthorizationError"},
		{Status: 400, Body: refused("InvalidAction"), Outcome: vendorapi.Misconfigured, Scope: notifyq.ScopeProvider, Want: "400 Bad Request: InvalidAction"},
		{Status: 400, Body: refused("Throttled"), Outcome: vendorapi.Throttled, Scope: notifyq.ScopeProvider, Want: "400 Bad Request: Throttled"},
		{Status: 400, Body: strings.Replace(refused("InvalidParameter"), notifyqtest.Canary, "Invalid SenderID", 1), Outcome: vendorapi.Misconfigured, Want: "400 Bad Request: InvalidParameter.Sender: Invalid SenderID"},
		{Status: 400, Body: refused("ThrottledException"), Outcome: vendorapi.Throttled, Scope: notifyq.ScopeProvider, Want: "400 Bad Request: ThrottledException"},
		{Status: 400, Body: refused("RequestTimeTooSkewed"), Outcome: vendorapi.Misconfigured, Scope: notifyq.ScopeProvider, Want: "400 Bad Request: RequestTimeTooSkewed"},
		{Status: 400, Body: refused("AccessDenied"), Outcome: vendorapi.Misconfigured, Want: "400 Bad Request: AccessDenied"},
		{Status: 400, Body: refused("RequestTimeout"), Outcome: vendorapi.Retried, Want: "400 Bad Request: RequestTimeout"},
	})
	vendortest.Documented(t, "sns.md", "Amazon SNS", responses)
}

func TestRequest(t *testing.T) {
	t.Parallel()
	requests := make(chan *http.Request, 1)
	server := httptest.NewServer(http.HandlerFunc(func(_ http.ResponseWriter, r *http.Request) {
		_ = r.ParseForm()
		requests <- r
	}))
	defer server.Close()
	d := notification("a&b=c+d é")
	d.Key = uuid.MustParse("0199c0de-0000-7000-8000-000000000000")
	for _, c := range []struct {
		from, kind string
		attributes []string // names and values
	}{
		{},
		{"Shop", Transactional, []string{"AWS.SNS.SMS.SenderID", "Shop", "AWS.SNS.SMS.SMSType", "Transactional"}},
		{"+15550199", "", []string{"AWS.MM.SMS.OriginationNumber", "+15550199"}},
		{"", Promotional, []string{"AWS.SNS.SMS.SMSType", "Promotional"}},
	} {
		p, err := New(Config{Region: "eu-central-1", Credentials: key, From: c.from, Type: c.kind, URL: server.URL})
		require.NoError(t, err)
		_, err = p.Deliver(t.Context(), d)
		require.NoError(t, err)
		p.CloseIdleConnections()
		r := <-requests
		want := url.Values{"Action": {"Publish"}, "Version": {"2010-03-31"}, "PhoneNumber": {"+15550100"}, "Message": {"a&b=c+d é"}}
		for i := 0; i < len(c.attributes); i += 2 {
			entry := fmt.Sprintf("MessageAttributes.entry.%d", i/2+1)
			want[entry+".Name"] = c.attributes[i : i+1]
			want[entry+".Value.DataType"] = []string{"String"}
			want[entry+".Value.StringValue"] = c.attributes[i+1 : i+2]
		}
		require.Equal(t, want, r.PostForm)
		require.Equal(t, "/", r.URL.Path)
		require.Regexp(t, `^AWS4-HMAC-SHA256 Credential=AKIDEXAMPLE/\d{8}/eu-central-1/sns/aws4_request, `+
			`SignedHeaders=content-type;host;x-amz-date, Signature=[0-9a-f]{64}$`, r.Header.Get("Authorization"))
	}
}

func TestSettings(t *testing.T) {
	t.Parallel()
	good := Config{Region: "eu-central-1", Credentials: key, From: "+15550199"}
	for field, change := range map[string]func(*Config){
		"Region": func(c *Config) { c.Region = "" },
		"From":   func(c *Config) { c.From = "canary canary" },
		"Type":   func(c *Config) { c.Type = "canary" },
		"URL":    func(c *Config) { c.URL = "http://canary.example" },
	} {
		cfg := good
		change(&cfg)
		_, err := New(cfg)
		require.ErrorContains(t, err, "invalid sns "+field+": ")
		require.NotContains(t, err.Error(), "canary")
	}
	good.URL = "canary"
	require.NotContains(t, fmt.Sprintf("%v %+v %#v %s", good, good, &good, good), "canary")
}

func TestHighPriorityIsTransactionalByDefault(t *testing.T) {
	t.Setenv("AWS_IGNORE_CONFIGURED_ENDPOINT_URLS", "true")
	var got string
	transport := vendortest.Transport(func(_ http.ResponseWriter, r *http.Request) {
		got = r.Host + " " + r.FormValue("MessageAttributes.entry.1.Value.StringValue")
	})
	d := notification("Hi")
	d.Priority = notifyq.PriorityHigh
	for configured, want := range map[string]string{"": Transactional, Promotional: Promotional} {
		p, err := New(Config{Region: "eusc-de-east-1", Credentials: key, Type: configured, Transport: transport})
		require.NoError(t, err)
		_, err = p.Deliver(t.Context(), d)
		require.NoError(t, err)
		require.Equal(t, "sns.eusc-de-east-1.amazonaws.eu "+want, got)
	}
}

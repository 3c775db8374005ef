package twilio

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

var account = "AC" + strings.Repeat("0a", 16)

func open(serviceURL string) (notifyq.Provider, error) {
	return New(Config{
		Account: account, Secret: notifyqtest.Canary, From: "+15550199", URL: serviceURL,
		StatusURL: "https://shop.example/" + notifyqtest.Canary,
	})
}

func notification(text string) notifyq.Delivery {
	payload, _ := json.Marshal(map[string]string{"text": text})
	return notifyq.Delivery{Recipient: "+15550100", Channel: notifyq.ChannelSMS, Payload: payload}
}

func TestContract(t *testing.T) {
	t.Parallel()
	notifyqtest.TestProvider(t, notifyqtest.HTTPService{
		Provider:     open,
		Notification: notification,
		Request: func(_ *http.Request, body []byte) notifyqtest.Request {
			form, _ := url.ParseQuery(string(body))
			status, _ := url.Parse(form.Get("StatusCallback"))
			return notifyqtest.Request{Key: status.Query().Get("notifyq"), Recipient: form.Get("To"), Text: form.Get("Body")}
		},
		Answers: map[notifyqtest.Behaviour]notifyqtest.HTTPAnswer{
			notifyqtest.Accepts: {Status: 201, Body: `{"sid":"SM1","status":"queued"}`},
			notifyqtest.Rejects: {Status: 400, Body: `{"code":21211,"message":"` + notifyqtest.Canary + `","status":400}`},
			notifyqtest.Defers:  {Status: 429, Body: `{"code":20429,"message":"Too many requests","status":429}`},
			notifyqtest.Bars:    {Status: 401, Body: `{"code":20003,"message":"` + notifyqtest.Canary + `","status":401}`},
		},
	}.Open)
}

func TestResponses(t *testing.T) {
	t.Parallel()
	failed := func(code int) string { return fmt.Sprintf(`{"code":%d,"message":%q}`, code, notifyqtest.Canary) }
	vendortest.Responses(t, vendorapi.New("twilio", responses, parseResponse), open, notification("Hi"), []vendortest.Recorded{
		{Status: 201, Body: `{"sid":"SM0a1b","status":"queued","error_code":null}`, Outcome: vendorapi.Accepted, Want: "SM0a1b"},
		{Status: 401, Body: failed(20003), Outcome: vendorapi.Misconfigured, Scope: notifyq.ScopeProvider, Want: "401 Unauthorized: 20003"},
		{Status: 400, Body: failed(21606), Outcome: vendorapi.Misconfigured, Want: "400 Bad Request: 21606"},
		{Status: 400, Body: failed(21607), Outcome: vendorapi.Misconfigured, Want: "400 Bad Request: 21607"},
		{Status: 400, Body: failed(21661), Outcome: vendorapi.Misconfigured, Want: "400 Bad Request: 21661"},
		{Status: 400, Body: failed(21611), Outcome: vendorapi.Throttled, Want: "400 Bad Request: 21611"},
		{Status: 400, Body: failed(572002), Outcome: vendorapi.Misconfigured, Scope: notifyq.ScopeRecipient, Want: "400 Bad Request: 572002"},
		{Status: 400, Body: failed(572006), Outcome: vendorapi.Misconfigured, Want: "400 Bad Request: 572006"},
		{Status: 400, Body: failed(21608), Outcome: vendorapi.Misconfigured, Scope: notifyq.ScopeRecipient, Want: "400 Bad Request: 21608"},
		{Status: 400, Body: failed(21612), Outcome: vendorapi.Misconfigured, Scope: notifyq.ScopeRecipient, Want: "400 Bad Request: 21612"},
		{Status: 400, Body: failed(21730), Outcome: vendorapi.ServerError, Scope: notifyq.ScopeProvider, Want: "400 Bad Request: 21730"},
		{Status: 404, Body: failed(20404), Outcome: vendorapi.Misconfigured, Want: "404 Not Found: 20404"},
		{Status: 408, Outcome: vendorapi.Retried, Want: "408 Request Timeout"},
		{
			Status: 429, Body: failed(20429), Header: http.Header{"Retry-After": {"3"}}, Wait: 3 * time.Second,
			Outcome: vendorapi.Throttled, Scope: notifyq.ScopeProvider, Want: "429 Too Many Requests: 20429",
		},
		{Status: 400, Body: failed(21211), Outcome: vendorapi.Permanent, Suppress: "invalid", Want: "400 Bad Request: 21211"},
		{Status: 400, Body: failed(21610), Outcome: vendorapi.Permanent, Suppress: "stop", Want: "400 Bad Request: 21610"},
		{Status: 500, Body: failed(20500), Outcome: vendorapi.Ambiguous, Want: "500 Internal Server Error: 20500"},
		{Status: 600, Outcome: vendorapi.Ambiguous, Want: "600"},
		{Status: 403, Outcome: vendorapi.Misconfigured, Want: "403 Forbidden"},
		{Status: 400, Body: failed(21609), Outcome: vendorapi.Misconfigured, Scope: notifyq.ScopeProvider, Want: "400 Bad Request: 21609"},
		{Status: 400, Body: failed(21702), Outcome: vendorapi.Misconfigured, Scope: notifyq.ScopeProvider, Want: "400 Bad Request: 21702"},
		{Status: 400, Body: failed(21704), Outcome: vendorapi.Misconfigured, Scope: notifyq.ScopeProvider, Want: "400 Bad Request: 21704"},
		{Status: 400, Body: failed(21709), Outcome: vendorapi.Misconfigured, Want: "400 Bad Request: 21709"},
		{Status: 400, Body: failed(30002), Outcome: vendorapi.Misconfigured, Scope: notifyq.ScopeProvider, Want: "400 Bad Request: 30002"},
		{Status: 400, Body: failed(21408), Outcome: vendorapi.Misconfigured, Scope: notifyq.ScopeRecipient, Want: "400 Bad Request: 21408"},
		{Status: 400, Body: failed(63038), Outcome: vendorapi.Throttled, Scope: notifyq.ScopeProvider, Want: "400 Bad Request: 63038"},
		{Status: 400, Body: failed(63017), Outcome: vendorapi.Throttled, Scope: notifyq.ScopeProvider, Want: "400 Bad Request: 63017"},
		{Status: 400, Body: failed(60728), Outcome: vendorapi.Throttled, Scope: notifyq.ScopeProvider, Want: "400 Bad Request: 60728"},
		{Status: 400, Body: failed(10002), Outcome: vendorapi.Misconfigured, Scope: notifyq.ScopeProvider, Want: "400 Bad Request: 10002"},
		{Status: 400, Body: failed(21617), Outcome: vendorapi.Permanent, Want: "400 Bad Request: 21617"},
		{Status: 400, Body: failed(14107), Outcome: vendorapi.Throttled, Scope: notifyq.ScopeRecipient, Wait: 30 * time.Second, Want: "400 Bad Request: 14107"},
		{Status: 429, Body: "", Outcome: vendorapi.Throttled, Scope: notifyq.ScopeProvider, Want: "429 Too Many Requests"},
		{Status: 400, Body: `{"code":21211,"message":"Invalid To: +15550100"}`, Outcome: vendorapi.Permanent, Suppress: "invalid", Want: "400 Bad Request: 21211: Invalid To: …"},
		{Status: 400, Body: failed(20010), Outcome: vendorapi.Misconfigured, Scope: notifyq.ScopeProvider, Want: "400 Bad Request: 20010"},
		{Status: 400, Body: failed(20006), Outcome: vendorapi.Misconfigured, Want: "400 Bad Request: 20006"},
		{Status: 400, Body: failed(21402), Outcome: vendorapi.Misconfigured, Scope: notifyq.ScopeProvider, Want: "400 Bad Request: 21402"},
		{Status: 400, Body: failed(63051), Outcome: vendorapi.Misconfigured, Want: "400 Bad Request: 63051"},
		{Status: 400, Body: failed(30018), Outcome: vendorapi.Misconfigured, Want: "400 Bad Request: 30018"},
		{Status: 400, Body: failed(63018), Outcome: vendorapi.Throttled, Want: "400 Bad Request: 63018"},
	})
	vendortest.Documented(t, "twilio.md", "Twilio", responses)
}

func TestRequest(t *testing.T) {
	t.Parallel()
	requests := make(chan *http.Request, 1)
	server := httptest.NewServer(http.HandlerFunc(func(_ http.ResponseWriter, r *http.Request) {
		_ = r.ParseForm()
		requests <- r
	}))
	defer server.Close()
	service, key := "MG"+strings.Repeat("0", 32), "SK"+strings.Repeat("0", 32)
	d := notification("a&b=c+d é")
	d.Key = uuid.MustParse("0199c0de-0000-7000-8000-000000000000")
	for _, c := range []struct {
		change func(*Config)
		user   string
		form   url.Values
	}{
		{func(*Config) {}, account, url.Values{"From": {"Shop"}}},
		{func(c *Config) { c.From, c.KeySID = service, key }, key, url.Values{"MessagingServiceSid": {service}}},
		{func(c *Config) { c.StatusURL = "https://shop.example/t?a=%20b" }, account, url.Values{
			"From": {"Shop"}, "StatusCallback": {"https://shop.example/t?a=%20b&notifyq=0199c0de-0000-7000-8000-000000000000"},
		}},
	} {
		cfg := Config{Account: account, Secret: "s3cret", From: "Shop", URL: server.URL}
		c.change(&cfg)
		p, err := New(cfg)
		require.NoError(t, err)
		_, err = p.Deliver(t.Context(), d)
		require.NoError(t, err)
		p.CloseIdleConnections()
		r := <-requests
		user, password, _ := r.BasicAuth()
		require.Equal(t, []string{c.user, "s3cret"}, []string{user, password})
		require.Equal(t, "/2010-04-01/Accounts/"+account+"/Messages.json", r.URL.Path)
		c.form["To"], c.form["Body"] = []string{"+15550100"}, []string{"a&b=c+d é"}
		require.Equal(t, c.form, r.PostForm)
	}
}

func TestSettings(t *testing.T) {
	t.Parallel()
	good := Config{Account: account, Secret: "canary", From: "+15550199"}
	_, err := New(good)
	require.NoError(t, err)
	for field, change := range map[string]func(*Config){
		"Account":   func(c *Config) { c.Account = "AC/../canary" },
		"KeySID":    func(c *Config) { c.KeySID = account },
		"Secret":    func(c *Config) { c.Secret = "" },
		"From":      func(c *Config) { c.From = "" },
		"StatusURL": func(c *Config) { c.StatusURL = "canary" },
		"URL":       func(c *Config) { c.URL = "http://canary.example" },
	} {
		cfg := good
		change(&cfg)
		_, err := New(cfg)
		require.ErrorContains(t, err, "invalid twilio "+field+": ")
		require.NotContains(t, err.Error(), "canary")
	}
	require.NotContains(t, fmt.Sprintf("%v %+v %#v %s", good, good, &good, good), "canary")
}

func TestExpiryIsPassedOnWithinTheVendorsRange(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		var got string
		transport := vendortest.Transport(func(_ http.ResponseWriter, r *http.Request) { got = r.FormValue("ValidityPeriod") })
		p, err := New(Config{Account: account, Secret: "s3cret", From: "Shop", Transport: transport})
		require.NoError(t, err)
		for left, want := range map[time.Duration]string{5 * time.Minute: "300", -time.Second: "1", 1000 * time.Hour: "36000"} {
			d := notification("Hi")
			d.ExpiresAt = time.Now().Add(left)
			_, _ = p.Deliver(t.Context(), d)
			require.Equal(t, want, got)
		}
	})
}

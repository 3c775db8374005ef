package apns

import (
	"crypto/ecdsa"
	"crypto/elliptic"
	"crypto/rand"
	"crypto/tls"
	"crypto/x509"
	"encoding/base64"
	"encoding/json"
	"encoding/pem"
	"fmt"
	"io"
	"net/http"
	"net/http/httptest"
	"path"
	"strings"
	"sync"
	"sync/atomic"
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

var privateKey = sync.OnceValue(func() string {
	key, _ := ecdsa.GenerateKey(elliptic.P256(), rand.Reader)
	der, _ := x509.MarshalPKCS8PrivateKey(key)
	return string(pem.EncodeToMemory(&pem.Block{Type: "PRIVATE KEY", Bytes: der}))
})

func config(url string) Config {
	return Config{Key: privateKey(), KeyID: "ABC123DEFG", TeamID: "DEF123GHIJ", Topic: "example.shop.app", URL: url}
}

func open(url string) (notifyq.Provider, error) { return New(config(url)) }

var device = strings.Repeat("0a1B", 16)

func notification(text string) notifyq.Delivery {
	payload, _ := json.Marshal(map[string]string{"title": "Hi", "body": text})
	return notifyq.Delivery{Recipient: device, Channel: notifyq.ChannelPush, Payload: payload}
}

func TestContract(t *testing.T) {
	t.Parallel()
	failed := func(reason string) string { return `{"reason":"` + reason + `","canary":"` + notifyqtest.Canary + `"}` }
	notifyqtest.TestProvider(t, notifyqtest.HTTPService{
		Provider:     open,
		Notification: notification,
		Request: func(r *http.Request, body []byte) notifyqtest.Request {
			var sent struct {
				Aps struct{ Alert struct{ Body string } }
			}
			_ = json.Unmarshal(body, &sent)
			return notifyqtest.Request{Key: r.Header.Get("apns-id"), Recipient: path.Base(r.URL.Path), Text: sent.Aps.Alert.Body}
		},
		Answers: map[notifyqtest.Behaviour]notifyqtest.HTTPAnswer{
			notifyqtest.Accepts: {Status: 200},
			notifyqtest.Rejects: {Status: 410, Body: failed("Unregistered")},
			notifyqtest.Defers:  {Status: 429, Body: failed("TooManyRequests")},
			notifyqtest.Bars:    {Status: 403, Body: failed("InvalidProviderToken")},
		},
	}.Open)
}

func TestResponses(t *testing.T) {
	t.Parallel()
	failed := func(reason string) string { return `{"reason":"` + reason + `"}` }
	vendortest.Responses(t, vendorapi.New("apns", responses, parseResponse), open, notification("Hi"), []vendortest.Recorded{
		{Status: 200, Header: http.Header{"Apns-Id": {"eabeae54-14a8-11e5-b60b-1697f925ec7b"}}, Outcome: vendorapi.Accepted, Want: "eabeae54-14a8-11e5-b60b-1697f925ec7b"},
		{Status: 410, Body: `{"reason":"Unregistered","timestamp":1454948015990}`, Outcome: vendorapi.Permanent, Suppress: "invalid", Want: "410 Gone: Unregistered"},
		{Status: 410, Body: failed("ExpiredToken"), Outcome: vendorapi.Permanent, Suppress: "invalid", Want: "410 Gone: ExpiredToken"},
		{
			Status: 400, Body: failed("BadDeviceToken"),
			Outcome: vendorapi.Misconfigured, Scope: notifyq.ScopeRecipient, Want: "400 Bad Request: BadDeviceToken",
		},
		{Status: 400, Body: failed("IdleTimeout"), Outcome: vendorapi.Retried, Want: "400 Bad Request: IdleTimeout"},
		{Status: 400, Body: failed("PayloadEmpty"), Outcome: vendorapi.Permanent, Want: "400 Bad Request: PayloadEmpty"},
		{
			Status: 403, Body: failed("ExpiredProviderToken"),
			Outcome: vendorapi.Misconfigured, Scope: notifyq.ScopeProvider, Want: "403 Forbidden: ExpiredProviderToken",
		},
		{Status: 404, Body: failed("BadPath"), Outcome: vendorapi.Misconfigured, Want: "404 Not Found: BadPath"},
		{Status: 408, Outcome: vendorapi.Retried, Want: "408 Request Timeout"},
		{Status: 413, Body: failed("PayloadTooLarge"), Outcome: vendorapi.Permanent, Want: "413 Request Entity Too Large: PayloadTooLarge"},
		{
			Status: 429, Body: failed("TooManyRequests"),
			Outcome: vendorapi.Retried, Scope: notifyq.ScopeRecipient, Want: "429 Too Many Requests: TooManyRequests",
		},
		{
			Status: 429, Body: failed("TooManyProviderTokenUpdates"),
			Outcome: vendorapi.Throttled, Scope: notifyq.ScopeProvider, Want: "429 Too Many Requests: TooManyProviderTokenUpdates",
		},
		{Status: 500, Body: failed("InternalServerError"), Outcome: vendorapi.Ambiguous, Want: "500 Internal Server Error: InternalServerError"},
		{Status: 503, Body: failed("Shutdown"), Outcome: vendorapi.ServerError, Scope: notifyq.ScopeProvider, Want: "503 Service Unavailable: Shutdown"},
		{Status: 600, Outcome: vendorapi.Ambiguous, Want: "600"},
		{Status: 400, Body: failed("BadTopic"), Outcome: vendorapi.Misconfigured, Want: "400 Bad Request: BadTopic"},
		{Status: 429, Outcome: vendorapi.Throttled, Want: "429 Too Many Requests"},
		{Status: 400, Body: failed("InvalidPushType"), Outcome: vendorapi.Misconfigured, Want: "400 Bad Request: InvalidPushType"},
	})
	vendortest.Documented(t, "apns.md", "Apple", responses)
}

// overHTTP2 starts a server and makes a provider that trusts it.
func overHTTP2(t *testing.T, server *httptest.Server) *Provider {
	t.Helper()
	server.EnableHTTP2 = true
	server.StartTLS()
	t.Cleanup(server.Close)
	roots := x509.NewCertPool()
	roots.AddCert(server.Certificate())
	p, err := New(config(server.URL))
	require.NoError(t, err)
	t.Cleanup(p.CloseIdleConnections)
	p.api.Transport.TLSClientConfig = &tls.Config{MinVersion: tls.VersionTLS12, RootCAs: roots}
	return p
}

// Apple allows one stream per connection until it has seen a valid token, so the transport opens more connections.
func TestConcurrentDeliveriesWithOneStreamPerConnection(t *testing.T) {
	t.Parallel()
	var requests atomic.Int64
	server := httptest.NewUnstartedServer(http.HandlerFunc(func(_ http.ResponseWriter, r *http.Request) {
		_, _ = io.Copy(io.Discard, r.Body)
		requests.Add(1)
	}))
	server.Config.HTTP2 = &http.HTTP2Config{MaxConcurrentStreams: 1}
	p := overHTTP2(t, server)
	_, err := p.Deliver(t.Context(), notification("Hi"))
	require.NoError(t, err)
	var group sync.WaitGroup
	for range 20 {
		group.Go(func() {
			if _, err := p.Deliver(t.Context(), notification("Hi")); err != nil {
				t.Error(err)
			}
		})
	}
	group.Wait()
	require.EqualValues(t, 21, requests.Load())
}

// The transport retries some requests itself, but one attempt must be one request.
func TestLostResponseOverHTTP2(t *testing.T) {
	t.Parallel()
	var requests atomic.Int64
	server := httptest.NewUnstartedServer(http.HandlerFunc(func(_ http.ResponseWriter, r *http.Request) {
		_, _ = io.Copy(io.Discard, r.Body)
		if requests.Add(1) > 1 {
			panic(http.ErrAbortHandler)
		}
	}))
	p := overHTTP2(t, server)
	_, err := p.Deliver(t.Context(), notification("Hi"))
	require.NoError(t, err)
	_, err = p.Deliver(t.Context(), notification("Hi"))
	require.True(t, notifyq.IsAmbiguous(err), "%v", err)
	require.EqualValues(t, 2, requests.Load())
}

// Apple supports only HTTP/2.
func TestRequestOverHTTP2(t *testing.T) {
	t.Parallel()
	requests, bodies := make(chan *http.Request, 1), make(chan string, 1)
	server := httptest.NewUnstartedServer(http.HandlerFunc(func(_ http.ResponseWriter, r *http.Request) {
		body, _ := io.ReadAll(r.Body)
		requests <- r
		bodies <- string(body)
	}))
	p := overHTTP2(t, server)

	const key = "0199c0de-0000-7000-8000-000000000000"
	d := notifyq.Delivery{Key: uuid.MustParse(key), Recipient: device, Payload: []byte(
		`{"title":"t","body":"b","data":{"order":"17"},"collapseId":"c","ttl":60,"apns":{"aps":{"sound":"default","alert":{"subtitle":"s"}}}}`)}
	_, err := p.Deliver(t.Context(), d)
	require.NoError(t, err)
	r := <-requests
	require.Equal(t, 2, r.ProtoMajor)
	require.Equal(t, "/3/device/"+device, r.URL.Path)
	require.Equal(t, []string{"example.shop.app", "alert", key, "c", ""}, []string{
		r.Header.Get("apns-topic"), r.Header.Get("apns-push-type"), r.Header.Get("apns-id"), r.Header.Get("apns-collapse-id"), r.Header.Get("apns-priority"),
	})
	require.NotEmpty(t, r.Header.Get("apns-expiration"))
	require.True(t, strings.HasPrefix(r.Header.Get("authorization"), "bearer "))
	require.JSONEq(t, `{"aps":{"alert":{"title":"t","body":"b","subtitle":"s"},"sound":"default"},"order":"17","notifyq":"`+key+`"}`, <-bodies)

	d.Payload = []byte(`{"data":{"order":"17"}}`)
	_, err = p.Deliver(t.Context(), d)
	require.NoError(t, err)
	r = <-requests
	require.Equal(t, []string{"background", "5", key, ""}, []string{
		r.Header.Get("apns-push-type"), r.Header.Get("apns-priority"), r.Header.Get("apns-collapse-id"), r.Header.Get("apns-expiration"),
	})
	require.JSONEq(t, `{"aps":{"content-available":1},"order":"17","notifyq":"`+key+`"}`, <-bodies)

	d.Recipient = "../" + notifyqtest.Canary
	_, err = p.Deliver(t.Context(), d)
	require.True(t, notifyq.IsPermanent(err))
	require.EqualError(t, err, "apns: recipient must be a device token in hexadecimal")
}

// Two workers always have the same token, and it is between 5 and 35 minutes old.
func TestTokenIsSharedAndRenewed(t *testing.T) {
	t.Parallel()
	key, err := ecdsa.GenerateKey(elliptic.P256(), rand.Reader)
	require.NoError(t, err)
	one, other := &tokenCache{key: key, keyID: "K", teamID: "T"}, &tokenCache{key: key, keyID: "K", teamID: "T"}
	made := map[string]bool{}
	begin := time.Date(2026, 12, 20, 0, 0, 0, 0, time.UTC)
	for minute := range 24 * 60 {
		now := begin.Add(time.Duration(minute) * time.Minute)
		token, err := one.get(now)
		require.NoError(t, err)
		if minute%7 == 0 {
			same, err := other.get(now)
			require.NoError(t, err)
			require.Equal(t, token, same)
		}
		claims, err := base64.RawURLEncoding.DecodeString(strings.Split(token, ".")[1])
		require.NoError(t, err)
		var c struct {
			Iss string
			Iat int64
		}
		require.NoError(t, json.Unmarshal(claims, &c))
		age := now.Sub(time.Unix(c.Iat, 0))
		require.True(t, c.Iss == "T" && age >= 5*time.Minute && age < 35*time.Minute, "%v", age)
		made[token] = true
	}
	require.Len(t, made, 49)
}

func TestSettings(t *testing.T) {
	t.Parallel()
	for field, change := range map[string]func(*Config){
		"Key":    func(c *Config) { c.Key = "canary" },
		"KeyID":  func(c *Config) { c.KeyID = "canary" },
		"TeamID": func(c *Config) { c.TeamID = "" },
		"Topic":  func(c *Config) { c.Topic = "canary\n" },
		"Type":   func(c *Config) { c.Type = "canary" },
		"URL":    func(c *Config) { c.URL = "http://canary.example" },
	} {
		cfg := config("")
		change(&cfg)
		_, err := New(cfg)
		require.ErrorContains(t, err, "invalid apns "+field+": ")
		require.NotContains(t, err.Error(), "canary")
	}
	cfg := config("")
	require.Equal(t, "apns apns apns", fmt.Sprintf("%v %+v %#v", cfg, &cfg, cfg))
}

func TestSizes(t *testing.T) {
	t.Parallel()
	for size, types := range map[int][]string{3900: {Alert, VoIP}, 4900: {VoIP}, 5200: nil} {
		for _, kind := range []string{Alert, VoIP} {
			_, err := Config{Type: kind}.buildMessage(notification(strings.Repeat("a", size)))
			require.Equal(t, strings.Contains(strings.Join(types, " "), kind), err == nil, "%d %s: %v", size, kind, err)
		}
	}
	require.NoError(t, Check(notification(strings.Repeat("&", 3900)).Payload), "HTML's characters are not escaped")
	require.EqualError(t, Check([]byte(`{"apns":{"aps":7}}`)), "payload: apns must set aps to an object or omit it")
}

func TestPriorityAndExpiryArePassedOn(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) { // the clock is at 946684800
		var got string
		cfg := config("")
		cfg.Key = "\ufeff" + cfg.Key
		cfg.Transport = vendortest.Transport(func(_ http.ResponseWriter, r *http.Request) {
			got = r.Header.Get("apns-priority") + " " + r.Header.Get("apns-expiration")
		})
		p, err := New(cfg)
		require.NoError(t, err)
		for want, d := range map[string]notifyq.Delivery{
			"10 946685100": {Priority: notifyq.PriorityHigh, Payload: []byte(`{"body":"b"}`)},
			"5 946685100":  {Priority: notifyq.PriorityHigh, Payload: []byte(`{"data":{"a":"b"}}`)},
			"5 946685400":  {Priority: notifyq.PriorityLow, Payload: []byte(`{"body":"b","ttl":600}`)},
		} {
			d.Recipient, d.ExpiresAt = device, time.Now().Add(5*time.Minute)
			_, err := p.Deliver(t.Context(), d)
			require.NoError(t, err)
			require.Equal(t, want, got)
		}
	})
}

func TestKeyWithDamagedLineBreaksIsAccepted(t *testing.T) {
	t.Parallel()
	for _, lineBreak := range []string{" ", "", `\n`, `\r\n`, "\n    "} {
		cfg := config("http://127.0.0.1")
		cfg.Key = strings.ReplaceAll(cfg.Key, "\n", lineBreak)
		_, err := New(cfg)
		require.NoError(t, err, "%q", lineBreak)
	}
}

package webpush

import (
	"context"
	"crypto/ecdh"
	"crypto/ecdsa"
	"crypto/elliptic"
	"crypto/sha256"
	"encoding/base64"
	"encoding/json"
	"fmt"
	"io"
	"math/big"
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
	"github.com/notifyq/notifyq/internal/wire/httpclient"
	"github.com/notifyq/notifyq/notifyqtest"
	"github.com/notifyq/notifyq/providers/internal/vendorapi"
	"github.com/notifyq/notifyq/providers/internal/vendorapi/vendortest"
)

func TestMain(m *testing.M) { goleak.VerifyTestMain(m) }

// headBytes is the header size: salt, record size, key length and public key.
const headBytes = 16 + 4 + 1 + 65

// The example of RFC 8291, 5 and appendix A.
const (
	browserPublic  = "BCVxsr7N_eNgVRqvHtD0zTZsEc6-VV-JvLexhqUzORcxaOzi6-AYWXvTBHm4bjyPjs7Vd8pZGH6SRpkNtoIAiw4"
	browserPrivate = "q1dXpw3UpT5VOmu_cf_v6ih07Aems3njxI-JWgLcM94"
	browserAuth    = "BTBZMqHH6r4Tts7J_aSIgg"
	serverPrivate  = "yfWPiYE-n46HLnH0KqZOF1fJJU3MYrct3AELtAQ-oRw"
	exampleSalt    = "DGv6ra1nlYgDCS1FRnbzlw"
	exampleText    = "When I grow up, I want to be a watermelon"
	exampleBody    = "DGv6ra1nlYgDCS1FRnbzlwAAEABBBP4z9KsN6nGRTbVYI_c7VJSPQTBtkgcy27mlmlMoZIIgDll6e3vCYLocInmYWAmS6TlzAC8wEqKK6PBru3jl7A" +
		"_yl95bQpu6cVPTpK4Mqgkf1CXztLVBSt2Ks3oZwbuwXPXLWyouBWLVWGNWQexSgSxsj_Qulcy4a-fN"
)

func bytesOf(text string) []byte {
	raw, err := decodeBase64(text)
	if err != nil {
		panic(err)
	}
	return raw
}

func TestEncryptionMatchesRFCExample(t *testing.T) {
	t.Parallel()
	browser, err := ecdh.P256().NewPublicKey(bytesOf(browserPublic))
	require.NoError(t, err)
	own, err := ecdh.P256().NewPrivateKey(bytesOf(serverPrivate))
	require.NoError(t, err)
	body, err := seal([]byte(exampleText), browser, bytesOf(browserAuth), own, bytesOf(exampleSalt))
	require.NoError(t, err)
	require.Equal(t, exampleBody, base64.RawURLEncoding.EncodeToString(body))
	require.Equal(t, exampleText, string(decrypt(body)))

	one, err := encrypt([]byte(exampleText), browser, bytesOf(browserAuth))
	require.NoError(t, err)
	other, err := encrypt([]byte(exampleText), browser, bytesOf(browserAuth))
	require.NoError(t, err)
	require.NotEqual(t, one[:86], other[:86], "salt and key are new each time")
}

// decrypt does what the browser does.
func decrypt(body []byte) []byte {
	private, _ := ecdh.P256().NewPrivateKey(bytesOf(browserPrivate))
	if len(body) < headBytes {
		return nil
	}
	server, err := ecdh.P256().NewPublicKey(body[21:headBytes])
	if err != nil {
		return nil
	}
	shared, _ := private.ECDH(server)
	aead, nonce, _ := deriveCipher(shared, bytesOf(browserAuth), body[:16], bytesOf(browserPublic), server.Bytes())
	plain, err := aead.Open(nil, nonce, body[headBytes:], nil)
	if err != nil || plain[len(plain)-1] != lastRecord {
		return nil
	}
	return plain[:len(plain)-1]
}

func config() Config {
	return Config{Key: serverPrivate, Subject: "mailto:ops@shop.example", AllowCIDRs: []netip.Prefix{netip.MustParsePrefix("127.0.0.0/8")}}
}

func notification(text string) notifyq.Delivery {
	payload, _ := json.Marshal(map[string]any{
		"title": "Hi", "body": text, "subscription": map[string]any{"keys": map[string]string{"p256dh": browserPublic, "auth": browserAuth}},
	})
	return notifyq.Delivery{Channel: notifyq.ChannelPush, Payload: payload}
}

type shown struct {
	Title, Body string
	Data        map[string]string
}

func TestContract(t *testing.T) {
	t.Parallel()
	notifyqtest.TestProvider(t, func(t *testing.T) notifyqtest.ProviderHarness {
		t.Helper()
		var endpoint string
		return notifyqtest.HTTPService{
			Provider: func(url string) (notifyq.Provider, error) {
				endpoint = url + "/push"
				return New(config())
			},
			Notification: func(text string) notifyq.Delivery {
				d := notification(text)
				d.Recipient = endpoint
				return d
			},
			Request: func(r *http.Request, body []byte) notifyqtest.Request {
				var s shown
				_ = json.Unmarshal(decrypt(body), &s)
				return notifyqtest.Request{Key: s.Data["notifyq"], Recipient: "http://" + r.Host + r.URL.Path, Text: s.Body}
			},
			Answers: map[notifyqtest.Behaviour]notifyqtest.HTTPAnswer{
				notifyqtest.Accepts: {Status: 201},
				notifyqtest.Rejects: {Status: 410, Body: notifyqtest.Canary},
				notifyqtest.Defers:  {Status: 429, Body: notifyqtest.Canary},
				notifyqtest.Bars:    {Status: 403, Body: notifyqtest.Canary},
			},
		}.Open(t)
	})
}

func TestResponses(t *testing.T) {
	t.Parallel()
	open := func(url string) (notifyq.Provider, error) {
		p, err := New(config())
		return notifyq.ProviderFunc(func(ctx context.Context, d notifyq.Delivery) (notifyq.Receipt, error) {
			d.Recipient = url
			return p.Deliver(ctx, d)
		}), err
	}
	vendortest.Responses(t, vendorapi.New("webpush", responses, parseResponse), open, notification("Hi"), []vendortest.Recorded{
		{Status: 201, Header: http.Header{"Location": {"https://push.example/m/1"}}, Outcome: vendorapi.Accepted},
		{Status: 410, Body: `{"code":410,"errno":106,"error":"Gone","message":"` + notifyqtest.Canary + `"}`, Outcome: vendorapi.Permanent, Suppress: "invalid", Want: "410 Gone: 106"},
		{Status: 404, Body: `{"code":404,"errno":102}`, Outcome: vendorapi.Permanent, Suppress: "invalid", Want: "404 Not Found: 102"},
		{Status: 401, Body: `{"code":401,"errno":109}`, Outcome: vendorapi.Misconfigured, Scope: notifyq.ScopeDestination, Want: "401 Unauthorized: 109"},
		{Status: 403, Body: `{"reason":"BadJwtToken"}`, Outcome: vendorapi.Misconfigured, Scope: notifyq.ScopeDestination, Want: "403 Forbidden: BadJwtToken"},
		{Status: 301, Outcome: vendorapi.Misconfigured, Scope: notifyq.ScopeDestination, Want: "301 Moved Permanently: redirect not followed"},
		{Status: 408, Outcome: vendorapi.Retried, Scope: notifyq.ScopeDestination, Want: "408 Request Timeout"},
		{Status: 406, Outcome: vendorapi.Retried, Scope: notifyq.ScopeDestination, Want: "406 Not Acceptable"},
		{
			Status: 429, Header: http.Header{"Retry-After": {"30"}}, Wait: 30 * time.Second,
			Outcome: vendorapi.Retried, Scope: notifyq.ScopeDestination, Want: "429 Too Many Requests",
		},
		{Status: 413, Outcome: vendorapi.Permanent, Want: "413 Request Entity Too Large"},
		{Status: 503, Outcome: vendorapi.Retried, Scope: notifyq.ScopeDestination, Want: "503 Service Unavailable"},
		{Status: 500, Outcome: vendorapi.Ambiguous, Scope: notifyq.ScopeDestination, Want: "500 Internal Server Error"},
		{Status: 600, Outcome: vendorapi.Ambiguous, Scope: notifyq.ScopeDestination, Want: "600"},
		{
			Status: 429, Body: `{"reason":"TooManyRequests"}`,
			Outcome: vendorapi.Retried, Scope: notifyq.ScopeRecipient, Want: "429 Too Many Requests: TooManyRequests",
		},
		{Status: 400, Body: `{"reason":"VapidPkHashMismatch"}`, Outcome: vendorapi.Misconfigured, Scope: notifyq.ScopeRecipient, Want: "400 Bad Request: VapidPkHashMismatch"},
		{Status: 400, Body: `{"reason":"BadVapidPublicKey"}`, Outcome: vendorapi.Misconfigured, Scope: notifyq.ScopeDestination, Want: "400 Bad Request: BadVapidPublicKey"},
		{Status: 400, Body: `{"reason":"IdleTimeout"}`, Outcome: vendorapi.Retried, Scope: notifyq.ScopeDestination, Want: "400 Bad Request: IdleTimeout"},
	})
	vendortest.Documented(t, "webpush.md", "Push service", responses)
}

func TestRequest(t *testing.T) {
	t.Parallel()
	requests, bodies := make(chan *http.Request, 1), make(chan []byte, 1)
	server := httptest.NewServer(http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		body, _ := io.ReadAll(r.Body)
		w.WriteHeader(http.StatusCreated)
		requests <- r
		bodies <- body
	}))
	defer server.Close()
	p, err := New(config())
	require.NoError(t, err)
	defer p.CloseIdleConnections()
	d := notifyq.Delivery{Key: uuid.MustParse("0199c0de-0000-7000-8000-000000000000"), Recipient: "ann", Payload: []byte(
		`{"title":"t","body":"b","data":{"order":"17"},"webpush":{"icon":"/a.png"},
		"subscription":{"endpoint":"` + server.URL + `/push/1?x=y","expirationTime":null,"keys":{"p256dh":"` + browserPublic + `","auth":"` + browserAuth + `=="}}}`)}
	_, err = p.Deliver(t.Context(), d)
	require.NoError(t, err)
	r := <-requests
	require.Equal(t, "/push/1?x=y", r.URL.RequestURI())
	require.Equal(t, []string{"aes128gcm", "application/octet-stream", "2419200", "0199c0de000070008000000000000000"}, []string{
		r.Header.Get("Content-Encoding"), r.Header.Get("Content-Type"), r.Header.Get("TTL"), r.Header.Get("Topic"),
	})
	require.JSONEq(t, `{"title":"t","body":"b","icon":"/a.png","data":{"order":"17","notifyq":"0199c0de-0000-7000-8000-000000000000"}}`, string(decrypt(<-bodies)))

	token, public, ok := strings.Cut(strings.TrimPrefix(r.Header.Get("Authorization"), "vapid t="), ", k=")
	require.True(t, ok)
	require.Equal(t, p.PublicKey(), public)
	key, err := ecdsa.ParseUncompressedPublicKey(elliptic.P256(), bytesOf(public))
	require.NoError(t, err)
	parts := strings.Split(token, ".")
	digest, signature := sha256.Sum256([]byte(parts[0]+"."+parts[1])), bytesOf(parts[2])
	require.True(t, ecdsa.Verify(key, digest[:], new(big.Int).SetBytes(signature[:32]), new(big.Int).SetBytes(signature[32:])))
	var claims struct {
		Aud, Sub string
		Exp      int64
	}
	require.NoError(t, json.Unmarshal(bytesOf(parts[1]), &claims))
	require.Equal(t, []string{server.URL, "mailto:ops@shop.example"}, []string{claims.Aud, claims.Sub})
	require.WithinDuration(t, time.Now().Add(11*time.Hour), time.Unix(claims.Exp, 0), 61*time.Minute)

	d.Payload = []byte(strings.Replace(string(d.Payload), `{"title"`, `{"ttl":0,"collapseId":"order 17","title"`, 1))
	_, err = p.Deliver(t.Context(), d)
	require.NoError(t, err)
	r = <-requests
	<-bodies
	require.Equal(t, "0", r.Header.Get("TTL"))
	require.Equal(t, "no-cache", r.Header.Get("X-WNS-Cache-Policy"))
	require.Regexp(t, `^[A-Za-z0-9_-]{32}$`, r.Header.Get("Topic"))
}

// Endpoints are untrusted input: any client can claim to be a browser.
func TestEndpointsOutsideThePublicInternet(t *testing.T) {
	t.Parallel()
	server := httptest.NewServer(http.HandlerFunc(func(http.ResponseWriter, *http.Request) { t.Error("it was connected to") }))
	defer server.Close()
	cfg := config()
	cfg.AllowCIDRs = nil
	p, err := New(cfg)
	require.NoError(t, err)
	d := notification("Hi")
	d.Recipient = server.URL
	_, err = p.Deliver(t.Context(), d)
	require.True(t, notifyq.IsPermanent(err))
	require.EqualError(t, err, "webpush: the subscription's endpoint must point to the public internet, or to a range in AllowCIDRs")

	// The dialer also checks addresses, after DNS resolution.
	req, err := http.NewRequestWithContext(t.Context(), http.MethodPost, server.URL, http.NoBody)
	require.NoError(t, err)
	_, err = p.api.Transport.RoundTrip(req) //nolint:bodyclose // there is no response
	require.ErrorIs(t, err, httpclient.ErrAddress)
}

func TestEndpointInABlockedRangeIsRefused(t *testing.T) {
	t.Parallel()
	server := httptest.NewServer(http.HandlerFunc(func(http.ResponseWriter, *http.Request) { t.Error("it was connected to") }))
	defer server.Close()

	cfg := config()
	cfg.BlockCIDRs = []netip.Prefix{netip.MustParsePrefix("127.0.0.1/32")}
	p, err := New(cfg)
	require.NoError(t, err)

	d := notification("Hi")
	d.Recipient = server.URL
	_, err = p.Deliver(t.Context(), d)
	require.ErrorContains(t, err, "must point to the public internet")
}

func TestSettings(t *testing.T) {
	t.Parallel()
	for field, change := range map[string]func(*Config){
		"Key":        func(c *Config) { c.Key = "canary" },
		"Subject":    func(c *Config) { c.Subject = "canary" },
		"Subject:":   func(c *Config) { c.Subject = "mailto:<canary@shop.example>" },
		"AllowCIDRs": func(c *Config) { c.AllowCIDRs = []netip.Prefix{{}} },
	} {
		cfg := config()
		change(&cfg)
		_, err := New(cfg)
		require.ErrorContains(t, err, "invalid webpush "+field)
		require.NotContains(t, err.Error(), "canary")
	}
	cfg := config()
	require.Equal(t, "webpush webpush webpush", fmt.Sprintf("%v %+v %#v", cfg, &cfg, cfg))
}

func TestPayloads(t *testing.T) {
	t.Parallel()
	subscription := func(key, auth string) string {
		return `{"body":"a","subscription":{"endpoint":"https://canary.example","keys":{"p256dh":"` + key + `","auth":"` + auth + `"}}}`
	}
	require.NoError(t, Check([]byte(subscription(browserPublic, browserAuth))))
	require.NoError(t, Check(notification(strings.Repeat("&", 3000)).Payload), "HTML's characters are not escaped")
	for payload, want := range map[string]string{
		`{"body":"a"}`:                                                                  "payload: subscription is required",
		`{"body":"a","subscription":"canary"}`:                                          "payload: subscription must be a browser's PushSubscription in JSON",
		subscription("canary", browserAuth):                                             "payload: subscription must have a public key as keys.p256dh",
		subscription(browserAuth, browserAuth):                                          "payload: subscription must have a public key as keys.p256dh",
		subscription(browserPublic, "canary"):                                           "payload: subscription must have a 16-byte secret as keys.auth",
		string(notification(strings.Repeat("a", 4000)).Payload):                         "payload: must be at most 3993 bytes for the browser",
		strings.Replace(subscription(browserPublic, browserAuth), "https:", "ftp:", 1):  "payload: subscription.endpoint must begin with https:// or http://",
		strings.Replace(subscription(browserPublic, browserAuth), "https:", "http:", 1): "payload: subscription.endpoint must begin with https://",
	} {
		require.EqualError(t, Check([]byte(payload)), want)
	}
}

func TestTransportErrorIsScopedToThePushHost(t *testing.T) {
	t.Parallel()
	server := httptest.NewServer(http.HandlerFunc(func(http.ResponseWriter, *http.Request) { panic(http.ErrAbortHandler) }))
	defer server.Close()
	p, err := New(config())
	require.NoError(t, err)
	for recipient, want := range map[string]notifyq.Scope{
		server.URL:         notifyq.ScopeDestination,
		"ann@example.test": notifyq.ScopeRecipient, // the mail domain is not at fault
	} {
		payload := fmt.Appendf(nil, `{"title":"Hi","body":"Hi","subscription":{"endpoint":%q,"keys":{"p256dh":%q,"auth":%q}}}`,
			server.URL, browserPublic, browserAuth)
		_, err := p.Deliver(t.Context(), notifyq.Delivery{Recipient: recipient, Payload: payload})
		require.True(t, vendortest.Marked(err, notifyq.Ambiguous), "%v", err)
		require.Equal(t, want, notifyq.ScopeOf(err))
	}
}

func TestGoogleGetsATopicOnlyForACollapseID(t *testing.T) {
	t.Parallel()
	for _, c := range []struct {
		host, collapseID string
		topic            bool
	}{
		{"fcm.googleapis.com", "", false},
		{"FCM.googleapis.com:443", "", false},
		{"jmt17.google.com", "", false},
		{"fcm.googleapis.com", `"collapseId":"a",`, true},
		{"web.push.apple.com", "", true},
	} {
		p, err := New(config())
		require.NoError(t, err)
		req, err := p.api.Build(t.Context(), notifyq.Delivery{Recipient: "https://" + c.host + "/1", Payload: []byte(
			`{` + c.collapseID + `"body":"b","subscription":{"keys":{"p256dh":"` + browserPublic + `","auth":"` + browserAuth + `"}}}`)})
		require.NoError(t, err)
		require.Equal(t, c.topic, req.Header["Topic"] != nil, c)
	}
}

package provider

import (
	"cmp"
	"encoding/base64"
	"io"
	"maps"
	"net/http"
	"net/http/httptest"
	"strings"
	"sync/atomic"
	"testing"
	"time"

	"github.com/google/uuid"
	"github.com/stretchr/testify/require"

	"github.com/notifyq/notifyq"
	"github.com/notifyq/notifyq/cmd/internal/settings"
	"github.com/notifyq/notifyq/cmd/internal/vendors"
)

// fakes holds the success response and credential location of each vendor. A new vendor needs an entry.
var fakes = map[string]struct {
	response string
	secret   func(r *http.Request) string
	want     string
	id       string // expected message ID; empty means "told"
	// given overrides settings, which may need the server's address.
	given func(url string) map[string]string
	// recipient and payload override the channel's defaults for this vendor.
	recipient, payload string
}{
	"resend":   {response: `{"id":"told"}`, secret: header("Authorization"), want: "Bearer re_0123456789"},
	"postmark": {response: `{"ErrorCode":0,"MessageID":"told"}`, secret: header("X-Postmark-Server-Token"), want: "01234567-89ab-cdef-0123-456789abcdef"},
	"sendgrid": {response: ``, secret: header("Authorization"), want: "Bearer SG.0123456789"},
	"mailgun":  {response: `{"id":"<told>"}`, secret: basic, want: "api:key-0123456789"},
	"ses":      {response: `{"MessageId":"told"}`, secret: signer, want: "AWS4-HMAC-SHA256 Credential=AKIDEXAMPLE"},
	"sns": {
		response: `<PublishResponse><PublishResult><MessageId>told</MessageId></PublishResult></PublishResponse>`, secret: signer,
		want: "AWS4-HMAC-SHA256 Credential=AKIDEXAMPLE",
	},
	"twilio": {response: `{"sid":"told"}`, secret: basic, want: "AC0123456789abcdef0123456789abcdef:0123456789abcdef"},
	"slack":  {response: `{"ok":true,"channel":"C0","ts":"told"}`, secret: header("Authorization"), want: "Bearer xoxb-0123456789"},
	"telegram": {
		response: `{"ok":true,"result":{"message_id":7}}`, id: "7",
		secret: func(r *http.Request) string { return r.URL.Path }, want: "/bot123456:ABC-DEF0123456789/sendMessage",
	},
	"fcm": { // the token comes from the URL in the service account file
		response: `{"name":"told","access_token":"granted","expires_in":3600}`, secret: header("Authorization"), want: "Bearer granted",
		given: func(url string) map[string]string {
			account := vendors.Find("fcm").Settings[0].Valid()
			return map[string]string{"FCM_SERVICE_ACCOUNT": strings.Replace(account, "https://token.example", url, 1)}
		},
	},
	"apns": {
		secret: token("bearer "), want: `{"alg":"ES256","kid":"ABC123DEFG"}`, recipient: "00fc13adff785122b4ad28809a3420982341241421348097878e577c991de8f0",
	},
	"webpush": {
		secret: token("vapid t="), want: `{"alg":"ES256","typ":"JWT"}`, id: "none",
		given: func(string) map[string]string { return map[string]string{"WEBPUSH_ALLOW_CIDRS": "127.0.0.0/8"} },
		payload: `{"text":"y","subscription":{"keys":{"auth":"BTBZMqHH6r4Tts7J_aSIgg",` +
			`"p256dh":"BCVxsr7N_eNgVRqvHtD0zTZsEc6-VV-JvLexhqUzORcxaOzi6-AYWXvTBHm4bjyPjs7Vd8pZGH6SRpkNtoIAiw4"}}}`,
	},
	"chatwebhook": {
		secret: func(r *http.Request) string { return r.URL.Path }, want: "/secret", id: "none",
		given: func(string) map[string]string { return map[string]string{"CHATWEBHOOK_ALLOW_CIDRS": "127.0.0.0/8"} },
	},
	"vonage": {response: `{"messages":[{"status":"0","message-id":"told"}]}`, secret: basic, want: "01234567:0123456789abcdef"},
}

func header(name string) func(*http.Request) string {
	return func(r *http.Request) string { return r.Header.Get(name) }
}

func basic(r *http.Request) string {
	user, password, _ := r.BasicAuth()
	return user + ":" + password
}

func signer(r *http.Request) string {
	by, _, _ := strings.Cut(r.Header.Get("Authorization"), "/")
	return by
}

// token extracts a JWT's header.
func token(before string) func(*http.Request) string {
	return func(r *http.Request) string {
		signed, _ := strings.CutPrefix(r.Header.Get("Authorization"), before)
		head, _, _ := strings.Cut(signed, ".")
		text, _ := base64.RawURLEncoding.DecodeString(head)
		return string(text)
	}
}

func TestEveryVendorDeliversByItsSettings(t *testing.T) {
	t.Parallel()
	t.Run("direct", func(t *testing.T) { testEveryVendor(t, "", false) })
	t.Run("proxy", func(t *testing.T) { testEveryVendor(t, "other.example", true) })
	t.Run("exempt", func(t *testing.T) { testEveryVendor(t, "other.example, 127.0.0.1", false) })
}

// testEveryVendor also configures each fake server as the proxy, unless noProxy is empty.
func testEveryVendor(t *testing.T, noProxy string, wantProxy bool) {
	for _, v := range vendors.All() {
		fake, known := fakes[v.Name]
		require.True(t, known, "%s has no line in fakes, above", v.Name)
		var secret atomic.Value // of the latest request
		server := httptest.NewServer(http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
			_, _ = io.Copy(io.Discard, r.Body)
			if proxied := r.Header.Get("Proxy-Authorization") != ""; proxied != wantProxy {
				t.Errorf("%s: proxied = %t", v.Name, proxied)
			}
			secret.Store(fake.secret(r))
			w.Header().Set("X-Message-Id", "told")
			w.Header().Set("Apns-Id", "told")
			w.Header().Set("Content-Type", "application/json")
			_, _ = io.WriteString(w, fake.response)
		}))
		given := map[string]string{strings.ToUpper(v.Name) + "_URL": server.URL, "AWS_ACCESS_KEY_ID": "AKIDEXAMPLE", "AWS_SECRET_ACCESS_KEY": "s"}
		if fake.given != nil {
			maps.Copy(given, fake.given(server.URL))
		}
		environ := []string{"CHANNELS=" + string(v.Channel), "PROVIDER=" + v.Name}
		if noProxy != "" {
			environ = append(environ, "PROVIDER_NO_PROXY="+noProxy, "PROVIDER_PROXY_URL=http://u:p@"+server.Listener.Addr().String())
		}
		for _, s := range v.Settings {
			if value := given[s.Name]; value != "" {
				environ = append(environ, s.Name+"="+value)
			} else if !s.Optional {
				environ = append(environ, s.Name+"="+s.Valid())
			}
		}
		set, err := New(load(t, environ...), nil, nil)
		require.NoError(t, err, v.Name)
		require.Equal(t, []notifyq.Channel{v.Channel}, channelsOf(set), v.Name)
		d := notifyq.Delivery{
			Key: uuid.New(), Channel: v.Channel, Recipient: cmp.Or(fake.recipient, "+15550100"),
			Payload: []byte(cmp.Or(fake.payload, `{"subject":"x","text":"y"}`)),
		}
		switch {
		case v.Channel == notifyq.ChannelEmail:
			d.Recipient = "ann@example.test"
		case v.Name == "webpush":
			d.Recipient = server.URL
		case v.Name == "chatwebhook":
			d.Payload = []byte(`{"text":"y","subscription":{"url":"` + server.URL + `/secret"}}`)
		}
		receipt, err := set.Channels[v.Channel].Provider.Deliver(t.Context(), d)
		require.NoError(t, err, v.Name)
		require.Equal(t, cmp.Or(fake.id, "told"), cmp.Or(receipt.ProviderID, "none"), v.Name)
		require.Equal(t, fake.want, secret.Load(), v.Name)
		set.Close()
		server.Close()
	}
}

func TestBlockedRangesReachEveryVendorWithUntrustedURLs(t *testing.T) {
	t.Parallel()
	server := httptest.NewServer(http.HandlerFunc(func(http.ResponseWriter, *http.Request) { t.Error("it was connected to") }))
	defer server.Close()

	deliveries := map[string]notifyq.Delivery{
		"webpush":     {Recipient: server.URL, Payload: []byte(fakes["webpush"].payload)},
		"chatwebhook": {Recipient: "team", Payload: []byte(`{"text":"y","subscription":{"url":"` + server.URL + `"}}`)},
	}
	for name, d := range deliveries {
		for _, label := range []string{"", "eu_"} {
			v := vendors.Find(name)
			given := fakes[name].given(server.URL)
			environ := []string{"CHANNELS=" + string(v.Channel), "PROVIDER_" + string(v.Channel) + "=" + label + name, "BLOCK_CIDRS=127.0.0.1/32"}
			for _, s := range v.Settings {
				environ = append(environ, strings.ToUpper(label)+s.Name+"="+cmp.Or(given[s.Name], s.Valid()))
			}

			set, err := New(load(t, environ...), nil, nil)
			require.NoError(t, err, label+name)

			cfg := set.Channels[v.Channel]
			if cfg.Route != nil {
				cfg = cfg.Route.Failover[0]
			}

			d.Key = uuid.New()
			d.Channel = v.Channel
			_, err = cfg.Provider.Deliver(t.Context(), d)
			require.ErrorContains(t, err, "must point to the public internet", label+name)
			set.Close()
		}
	}
}

func TestPerChannelProviderSettings(t *testing.T) {
	t.Parallel()
	set, err := New(load(
		t, "CHANNELS=EMAIL,SMS,news.weekly,FAX", "PROVIDER=http", "PROVIDER_URL=http://127.0.0.1:1/", "PROVIDER_EMAIL=resend",
		"PROVIDER_NEWS_WEEKLY=resend", "PROVIDER_NEWS_WEEKLY_TIMEOUT_MS=2000", "PROVIDER_NEWS_WEEKLY_CONCURRENCY=2",
		"PROVIDER_NEWS_WEEKLY_RATE_PER_SECOND=0.5", "PROVIDER_NEWS_WEEKLY_RATE_SHARED=true", "PROVIDER_FAX_CONCURRENCY=1",
		"RESEND_API_KEY=re_0", "RESEND_FROM=a@b.example",
	), nil, nil)
	require.NoError(t, err)
	defer set.Close()
	resend, gateway := set.Channels["EMAIL"].Provider, set.Channels["SMS"].Provider
	require.NotEqual(t, resend, gateway)
	require.Equal(t, map[notifyq.Channel]notifyq.ProviderConfig{
		"EMAIL":       {Provider: resend, Timeout: time.Minute},
		"SMS":         {Provider: gateway, Timeout: time.Minute},
		"news.weekly": {Provider: resend, Timeout: 2 * time.Second, Concurrency: 2, RatePerSecond: 0.5, RateShared: true},
		"FAX":         {Provider: gateway, Timeout: time.Minute, Concurrency: 1},
	}, set.Channels)
}

// The API has the names of the providers, and none of their secrets.
func TestConfiguredProviderChecksPayloads(t *testing.T) {
	t.Parallel()
	s, err := settings.Load([]string{
		"DATABASE_URL=postgres://h/d", "CHANNELS=EMAIL,SMS,PUSH,FAX", "PROVIDER=http", "PROVIDER_EMAIL=ses", "PROVIDER_SMS=twilio", "PROVIDER_FAX=smtp",
	}, settings.Options{Role: settings.RoleAPI})
	require.NoError(t, err)
	checks := WithChecks(s, notifyq.ClientConfig{}).Payloads
	require.ErrorContains(t, checks["EMAIL"]([]byte(`{"text":"x"}`)), "subject")
	require.NoError(t, checks["SMS"]([]byte(`{"text":"x"}`)))
	require.Error(t, checks["FAX"]([]byte(`{"text":"x"}`)))
	require.Nil(t, checks[notifyq.ChannelPush], "a gateway takes anything")
	for _, v := range vendors.All() {
		require.Error(t, v.Payload([]byte(`[]`)), v.Name)
	}
}

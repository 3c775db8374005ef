package provider

import (
	"io"
	"net/http"
	"net/http/httptest"
	"testing"

	"github.com/stretchr/testify/require"

	"github.com/notifyq/notifyq"
	"github.com/notifyq/notifyq/cmd/internal/settings"
	"github.com/notifyq/notifyq/internal/core"
)

func TestConfiguredProviderChecksRecipients(t *testing.T) {
	t.Parallel()
	cfg := apiChecks(t, "CHANNELS=EMAIL,SMS,PUSH,WEB,FAX", "PROVIDER=http", "PROVIDER_EMAIL=smtp", "PROVIDER_SMS=twilio",
		"PROVIDER_PUSH=apns", "PROVIDER_WEB=webpush", "RECIPIENT_COUNTRY=GB")
	for channel, c := range map[notifyq.Channel]struct{ given, want, invalid string }{
		"EMAIL": {"Billing <billing@example.com>", "Billing <billing@example.com>", "billing@example,com"},
		"SMS":   {"020 7946 0123", "+442079460123", "7946"},
		"PUSH":  {"<00fc13ad ff785122>", "00fc13adff785122", "fcm:token"},
	} {
		got, err := cfg.Recipients[channel](c.given)
		require.NoError(t, err)
		require.Equal(t, c.want, got)
		_, err = cfg.Recipients[channel](c.invalid)
		require.ErrorContains(t, err, "invalid Recipient")
	}
	require.Nil(t, cfg.Recipients["FAX"], "a gateway accepts any recipient")

	n := notifyq.Notification{Channel: "WEB", Recipient: "https://push.example/1", Payload: []byte(fakes["webpush"].payload)}
	require.NoError(t, cfg.Validate(n))
	n.Recipient = "user-17"
	require.ErrorContains(t, cfg.Validate(n), "the subscription has no endpoint")
}

func TestRecipientThatAVendorCannotSendToIsRefused(t *testing.T) {
	t.Parallel()
	for providers, refused := range map[string]bool{"smtp": false, "ses": true, "resend": true, "postmark": true, "smtp,ses": true} {
		cfg := apiChecks(t, "CHANNELS=EMAIL", "PROVIDER_EMAIL="+providers)
		validate := cfg.Validate
		require.Equal(t, !refused, core.Of(&cfg).AcceptsRecipient("", "EMAIL", "jürgen@example.com"), "in a notice")
		require.NoError(t, validate(notifyq.Notification{Channel: "EMAIL", Recipient: "Jürgen <j@bücher.example>"}))
		err := validate(notifyq.Notification{Channel: "EMAIL", Recipient: "J <jürgen@example.com>"})
		if refused {
			require.ErrorContains(t, err, "invalid Recipient: must be ASCII before the @")
		} else {
			require.NoError(t, err)
		}
	}
}

func TestWorkerConvertsNationalNumbers(t *testing.T) {
	t.Parallel()
	to := make(chan string, 1)
	server := httptest.NewServer(http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		to <- r.FormValue("To")
		w.Header().Set("Content-Type", "application/json")
		_, _ = io.WriteString(w, `{"sid":"SM1"}`)
	}))
	defer server.Close()
	set, err := New(load(t, "PROVIDER=twilio", "RECIPIENT_COUNTRY=GB", "TWILIO_URL="+server.URL, "TWILIO_FROM=+15550100",
		"TWILIO_ACCOUNT_SID=AC0123456789abcdef0123456789abcdef", "TWILIO_SECRET=0123456789abcdef"), nil, nil)
	require.NoError(t, err)
	defer set.Close()
	sms, d := set.Channels["SMS"].Provider, notifyq.Delivery{Channel: "SMS", Recipient: "02079460123", Payload: []byte(`{"text":"x"}`)}
	_, err = sms.Deliver(t.Context(), d)
	require.NoError(t, err)
	require.Equal(t, "+442079460123", <-to)

	d.Legacy = true
	_, err = sms.Deliver(t.Context(), d)
	require.True(t, notifyq.IsPermanent(err), err)
}

func apiChecks(t *testing.T, environ ...string) notifyq.ClientConfig {
	t.Helper()
	s, err := settings.Load(append(environ, "DATABASE_URL=postgres://h/d"), settings.Options{Role: settings.RoleAPI})
	require.NoError(t, err)
	return WithChecks(s, notifyq.ClientConfig{})
}

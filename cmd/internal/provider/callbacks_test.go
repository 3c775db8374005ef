package provider

import (
	"net/http"
	"net/http/httptest"
	"strings"
	"testing"

	"github.com/google/uuid"
	"github.com/stretchr/testify/require"

	"github.com/notifyq/notifyq"
	"github.com/notifyq/notifyq/cmd/internal/settings"
	"github.com/notifyq/notifyq/cmd/internal/vendors"
)

func TestSMSProvidersRequestStatusCallbacks(t *testing.T) {
	t.Parallel()
	const token = "REPORTS_TWILIO_TOKEN=0123456789abcdef"
	key := uuid.New()
	ours := "https://shop.example/q/reports/twilio?notifyq=" + key.String() + "#rc=3&rp=all"
	for _, c := range []struct{ provider, environ, want string }{
		{"twilio", "", ""},
		{"twilio", token, ours},
		{"eu_twilio", token, ours},
		{"twilio", token + " TWILIO_STATUS_URL=https://own.example/", "https://own.example/?notifyq=" + key.String()},
		{"vonage", "VONAGE_STATUS_URL=https://own.example/", "https://own.example/"},
	} {
		kind, callback := settings.KindOf(c.provider), make(chan string, 1)
		server := httptest.NewServer(http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
			callback <- r.FormValue("StatusCallback") + r.FormValue("callback")
			_, _ = w.Write([]byte(fakes[kind].response))
		}))
		t.Cleanup(server.Close)
		environ := append(strings.Fields(c.environ), "DATABASE_URL=host=unused", "PUBLIC_URL=https://shop.example/q/", "CHANNELS=SMS",
			"PROVIDER_SMS="+c.provider, strings.ToUpper(c.provider)+"_URL="+server.URL)
		for _, setting := range vendors.Find(kind).Settings {
			if !setting.Optional {
				environ = append(environ, strings.ToUpper(strings.TrimSuffix(c.provider, kind))+setting.Name+"="+setting.Valid())
			}
		}
		s, err := settings.Load(environ, settings.Options{Role: settings.RoleWorker})
		require.NoError(t, err)
		p, err := newProvider(kind, s.Account(c.provider), nil, nil)
		require.NoError(t, err)
		_, err = p.Deliver(t.Context(), notifyq.Delivery{Key: key, Channel: notifyq.ChannelSMS, Recipient: "+12025550100", Payload: []byte(`{"text":"t"}`)})
		require.NoError(t, err)
		require.Equal(t, c.want, <-callback)
	}
}

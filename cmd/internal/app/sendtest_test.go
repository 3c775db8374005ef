package app_test

import (
	"io"
	"net/http"
	"net/http/httptest"
	"os"
	"path/filepath"
	"sync/atomic"
	"testing"

	"github.com/stretchr/testify/require"

	"github.com/notifyq/notifyq/cmd/internal/settings"
	"github.com/notifyq/notifyq/internal/test/level"
)

func TestSendTestPrintsTheResponseWithoutADatabase(t *testing.T) {
	t.Parallel()
	var requests atomic.Int64
	vendor := httptest.NewServer(http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		requests.Add(1)
		if _, password, _ := r.BasicAuth(); password != "canary" || r.FormValue("To") != "+442079460123" {
			http.Error(w, `{"code":20003,"message":"bad token `+password+`"}`, http.StatusUnauthorized)
			return
		}
		_, _ = io.WriteString(w, `{"sid":"SM1"}`)
	}))
	defer vendor.Close()
	file := filepath.Join(t.TempDir(), "payload.json")
	require.NoError(t, os.WriteFile(file, []byte("\ufeff"+`{"text":"Hi"}`+"\r\n"), 0o600))
	for _, c := range []struct {
		setting string
		args    []string
		code    int
		want    string
	}{
		{"PROVIDER_EMAIL=resend", []string{"sms", "020 7946 0123"}, 0, "Provider:    twilio\nOutcome:     accepted\nMessage ID:  SM1\n"},
		{"TWILIO_SECRET=canary-old", []string{"SMS", "+442079460123"}, 1, "401 Unauthorized: 20003: bad token …"},
		{"ALLOWED_RECIPIENTS=@shop.example", []string{"SMS", "+442079460123"}, 2, "not among the allowed recipients"},
		{"PROVIDER_SMS_ALLOWED_RECIPIENTS=+1", []string{"sms", "020 7946 0123"}, 2, "not among the allowed recipients of SMS"},
		{"", []string{"SMS", "ann"}, 2, "Recipient"},
		{"", []string{"SMS", "+442079460123", "{}"}, 2, "text is required"},
		{"", []string{"SMS", "+442079460123", "@" + file}, 0, "accepted"},
		{"", []string{"SMS", "+442079460123", "@" + file + ".old"}, 2, "PAYLOAD: open "},
		{"", []string{"SMS"}, 2, "send-test CHANNEL RECIPIENT"},
		{"", []string{"-help"}, 0, "PAYLOAD is JSON"},
		{"", []string{"EMAIL", "ann@example.test"}, 2, "PROVIDER_EMAIL: is required"},
		{"PROVIDER=mock", []string{"SMS", "+442079460123"}, 2, "sends nothing"},
	} {
		out, code := run(t, settings.RoleWorker, []string{
			c.setting, "PROVIDER=twilio", "RECIPIENT_COUNTRY=GB", "TWILIO_URL=" + vendor.URL, `TWILIO_SECRET="canary"`,
			"TWILIO_ACCOUNT_SID=AC0123456789abcdef0123456789abcdef", "TWILIO_FROM=Shop",
		}, append([]string{"send-test"}, c.args...)...)
		require.Equal(t, c.code, code, out)
		require.Contains(t, out, c.want)
		require.NotContains(t, out, "canary")
	}
	require.EqualValues(t, 3, requests.Load())
}

func TestSendTestUsesTheNamedProvider(t *testing.T) {
	level.Slow(t)
	t.Parallel()
	vendor := httptest.NewServer(http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		_, _ = io.WriteString(w, `{"id":"`+r.URL.Path+`"}`)
	}))
	defer vendor.Close()
	for name, want := range map[string]string{
		"":          "Message ID:  /first",
		"acme_http": "Provider:    acme_http\nOutcome:     accepted\nMessage ID:  /acme",
		"mock":      "sends nothing",
		"MOCK ":     "sends nothing",
		"ses":       "must be one of the providers of EMAIL: http, mock, acme_http",
	} {
		out, _ := run(t, settings.RoleWorker, []string{
			"PROVIDER_EMAIL=http,mock", "PROVIDER_EMAIL_TENANTS=acme=acme_http",
			"PROVIDER_URL=" + vendor.URL + "/first", "ACME_PROVIDER_URL=" + vendor.URL + "/acme",
		}, "send-test", "-provider", name, "EMAIL", "ann@example.test")
		require.Contains(t, out, want)
	}
}

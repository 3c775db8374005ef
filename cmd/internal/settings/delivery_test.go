package settings

import (
	"strings"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/notifyq/notifyq"
	"github.com/notifyq/notifyq/cmd/internal/vendors"
)

const resend = " RESEND_API_KEY=canary RESEND_FROM=a@b.example"

func TestEachChannelHasAProvider(t *testing.T) {
	t.Parallel()
	worker := Options{Role: RoleWorker}
	api := Options{Role: RoleAPI}
	dev := Options{Role: RoleAPI, Dev: true}
	for _, c := range []struct {
		environ string
		o       Options
		problem string // expected prefix, or empty
	}{
		{"PROVIDER=resend" + resend, worker, ""}, // SMS and PUSH are left to other workers, as with smtp
		{"PROVIDER=resend CHANNELS=SMS" + resend, worker, "CHANNELS: must include EMAIL with PROVIDER=resend"},
		{"CHANNELS=EMAIL PROVIDER_EMAIL=resend" + resend, worker, ""},
		{"CHANNELS=EMAIL,PUSH PROVIDER_EMAIL=resend" + resend, worker, "PROVIDER_PUSH: is required: CHANNELS includes PUSH"},
		{"CHANNELS=EMAIL,PUSH PROVIDER_EMAIL=resend" + resend, api, ""},
		{"CHANNELS=EMAIL,PUSH PROVIDER_EMAIL=resend" + resend, dev, ""}, // the mock serves the rest
		{"CHANNELS=EMAIL,PUSH PROVIDER=mock PROVIDER_EMAIL=resend" + resend, worker, ""},
		{"CHANNELS=EMAIL,x.fax PROVIDER=resend PROVIDER_EMAIL=mock" + resend, worker, "PROVIDER_X_FAX: is required"},
		{"CHANNELS=SMS PROVIDER_SMS=resend" + resend, worker, "PROVIDER_SMS: must not be resend, which serves EMAIL"},
		{"CHANNELS=NEWS PROVIDER_NEWS=resend" + resend, worker, ""},
		{"CHANNELS=EMAIL PROVIDER_EMAIL=canary", worker, "PROVIDER_EMAIL: must be mock, smtp"},
		{"CHANNELS=EMAIL PROVIDER_EMAIL=canary", api, "PROVIDER_EMAIL: must be mock, smtp"},
		{"CHANNELS=EMAIL PROVIDER_EMAIL=http", worker, "PROVIDER_URL: is required with PROVIDER_EMAIL=http"},
		{"CHANNELS=EMAIL PROVIDER_EMAIL=smtp SMTP_URL=smtp://h", worker, "SMTP_FROM: is required with PROVIDER_EMAIL=smtp"},
		{"CHANNELS=URL,TIMEOUT_MS PROVIDER=http PROVIDER_URL=http://h PROVIDER_TIMEOUT_MS=5", worker, ""},
		{"PROVIDER=mock PROVIDER_SMS_TIMEOUT_MS=3600001", worker, "PROVIDER_SMS_TIMEOUT_MS: must be at most 3600000"},
		{"PROVIDER=mock PROVIDER_SMS_TIMEOUT_MS=0", worker, "PROVIDER_SMS_TIMEOUT_MS: must be a whole number"},
		{"PROVIDER=mock PROVIDER_SMS_CONCURRENCY=11", worker, "PROVIDER_SMS_CONCURRENCY: must be at most WORKER_CONCURRENCY"},
		{"PROVIDER=mock PROVIDER_SMS_RATE_PER_SECOND=0", worker, "PROVIDER_SMS_RATE_PER_SECOND: must be a number from 0.001"},
		{"PROVIDER=mock PROVIDER_SMS_RATE_PER_SECOND=1e3", worker, "PROVIDER_SMS_RATE_PER_SECOND: must be a number from 0.001"},
		{"PROVIDER=mock PROVIDER_SMS_RATE_SHARED=true", worker, "PROVIDER_SMS_RATE_PER_SECOND: is required with PROVIDER_SMS_RATE_SHARED"},
	} {
		_, err := Load(append(strings.Fields(c.environ), databaseEnv), c.o)
		if c.problem == "" {
			require.NoError(t, err, c.environ)
			continue
		}
		require.ErrorContains(t, err, c.problem, c.environ)
		require.NotContains(t, err.Error(), "\n", c.environ)
		require.NotContains(t, err.Error(), "canary")
	}
}

func TestVendorSettingErrorsOmitTheValue(t *testing.T) {
	t.Parallel()
	for _, v := range vendors.All() {
		for _, s := range v.Settings {
			for value, wrong := range map[string]bool{"": !s.Optional || strings.Contains(s.Name, "_ACCESS_KEY"), "canary\nx": true} {
				environ := []string{databaseEnv, "PROVIDER=" + v.Name, "CHANNELS=" + string(v.Channel), s.Name + "=" + value}
				for _, other := range v.Settings {
					environ = append(environ, other.Name+"="+other.Valid())
				}
				got, err := Load(environ, Options{Role: RoleWorker})
				if !wrong {
					require.NoError(t, err)
					require.NotContains(t, got.Vendors, s.Name)
					continue
				}
				require.ErrorContains(t, err, s.Name+": ")
				require.NotContains(t, err.Error(), "\n", "one problem")
				require.NotContains(t, err.Error(), "canary")

				// Another program may use the same variable name.
				environ[1] = "PROVIDER=mock"
				got, err = Load(environ, Options{Role: RoleWorker})
				require.NoError(t, err)
				require.Empty(t, got.Vendors)
				require.Empty(t, got.Warnings)
				require.NotContains(t, got.String(), s.Name)
			}
		}
	}
}

func TestVendorsSecretsAreNotPrinted(t *testing.T) {
	t.Parallel()
	for _, v := range vendors.All() {
		environ := []string{databaseEnv, "PROVIDER=" + v.Name, "CHANNELS=" + string(v.Channel)}
		for _, s := range v.Settings {
			environ = append(environ, s.Name+"="+s.Valid())
		}
		got, err := Load(environ, Options{Role: RoleWorker})
		require.NoError(t, err)
		for _, s := range v.Settings {
			shown := s.Valid()
			if s.Secret {
				shown = "[set]"
				require.NotContains(t, got.String(), "="+s.Valid())
			}
			require.Contains(t, got.String(), s.Name+"="+shown)
		}
	}
}

// Email gets a longer timeout than SMS, whichever one PROVIDER names.
func TestTimeoutSuitsTheProviderOfTheChannel(t *testing.T) {
	t.Parallel()
	mail := []string{databaseEnv, "CHANNELS=EMAIL,SMS", "SMTP_URL=smtp://h", "SMTP_FROM=a@b.example"}
	for environ, want := range map[string][2]time.Duration{
		"PROVIDER=smtp PROVIDER_SMS=mock": {10 * time.Minute, time.Minute},
		"PROVIDER=mock PROVIDER_SMS=twilio TWILIO_ACCOUNT_SID=AC0123456789abcdef0123456789abcdef TWILIO_SECRET=0123456789abcdef TWILIO_FROM=+15550100": {time.Minute, time.Minute},
		"PROVIDER=mock PROVIDER_EMAIL=smtp":                             {10 * time.Minute, time.Minute},
		"PROVIDER=mock PROVIDER_EMAIL=smtp PROVIDER_TIMEOUT_MS=5000":    {5 * time.Second, 5 * time.Second},
		"PROVIDER=mock PROVIDER_EMAIL=smtp PROVIDER_SMS_TIMEOUT_MS=100": {10 * time.Minute, 100 * time.Millisecond},
	} {
		s, err := Load(append(strings.Fields(environ), mail...), Options{Role: RoleWorker})
		require.NoError(t, err)
		require.Equal(t, want, [2]time.Duration{s.TimeoutOf(notifyq.ChannelEmail), s.TimeoutOf(notifyq.ChannelSMS)}, environ)
	}
}

func TestAChatWebhookKeepsTheShortTimeout(t *testing.T) {
	t.Parallel()
	for channel, provider := range map[notifyq.Channel]string{"CHAT": "PROVIDER=chatwebhook", "DISCORD": "PROVIDER_DISCORD=chatwebhook"} {
		s, err := Load([]string{databaseEnv, "CHANNELS=" + string(channel), provider}, Options{Role: RoleWorker})
		require.NoError(t, err)
		require.Equal(t, 10*time.Second, s.TimeoutOf(channel), provider)
	}
}

// Workers with different CHANNELS may share an environment.
func TestProviderForUnservedChannelIsAllowed(t *testing.T) {
	t.Parallel()
	s, err := Load([]string{
		databaseEnv, "CHANNELS=EMAIL", "PROVIDER_EMAIL=mock", "PROVIDER_SMS=twilio", "PROVIDER_SMS_TIMEOUT_MS=5", "PROVIDER_EMIAL=ses",
		"PROVIDER_FAX=ses", "AWS_REGION=x", "RESEND_FORM=x",
	}, Options{Role: RoleWorker})
	require.NoError(t, err)
	require.Equal(t, []string{
		"unknown environment variable PROVIDER_EMIAL; did you mean PROVIDER_EMAIL?", "unknown environment variable PROVIDER_FAX; per-channel settings apply only to channels listed in CHANNELS",
	}, s.Warnings)
}

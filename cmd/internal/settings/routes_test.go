package settings

import (
	"strings"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/notifyq/notifyq/cmd/internal/vendors"
)

func loadRoute(role Role, environ string, more ...string) (Settings, error) {
	return Load(append(strings.Fields(environ+resend+" PROVIDER=mock "+databaseEnv), more...), Options{Role: role})
}

func TestRouteErrorsNameTheVariable(t *testing.T) {
	t.Parallel()
	const two = "PROVIDER_EMAIL=resend,mock "
	for environ, want := range map[string]string{
		"PROVIDER_EMAIL=resend,":                         "PROVIDER_EMAIL: must be mock, smtp",
		"PROVIDER_EMAIL=resend,resend":                   "PROVIDER_EMAIL: must not repeat",
		"PROVIDER_EMAIL=canary!_resend":                  "PROVIDER_EMAIL: must have a label",
		"PROVIDER_EMAIL=eu_mock":                         "PROVIDER_EMAIL: must not give mock a label",
		"PROVIDER_EMAIL=resend,eu_twilio":                "PROVIDER_EMAIL: must not be eu_twilio",
		"PROVIDER_PUSH=webpush,apns":                     "PROVIDER_PUSH: must not fail over from webpush to apns",
		"PROVIDER_EMAIL=resend,eu_resend":                "EU_RESEND_API_KEY: is required with PROVIDER_EMAIL=eu_resend",
		"PROVIDER_EMAIL=resend,smtp":                     "SMTP_URL: is required",
		"PROVIDER_EMAIL=eu_smtp EU_SMTP_URL=canary":      "EU_SMTP_URL: must",
		"PROVIDER_EMAIL=eu_smtp EU_SMTP_URL_FILE=canary": "EU_SMTP_URL_FILE: ",
		"PROVIDER_EMAIL_TENANTS=canary=eu_http":          "EU_PROVIDER_URL: is required with PROVIDER_EMAIL_TENANTS",
		"PROVIDER_EMAIL_TENANTS=canary":                  "PROVIDER_EMAIL_TENANTS: entry 1 must have the form",
		"PROVIDER_EMAIL_TENANTS=a=canary":                "PROVIDER_EMAIL_TENANTS: the provider in entry 1 must be",
		"PROVIDER_EMAIL_TENANTS=a=mock,a=resend":         "PROVIDER_EMAIL_TENANTS: entry 2 must not repeat",
		two + "PROVIDER_EMAIL_MOCK_CONCURRENCY=11":       "PROVIDER_EMAIL_MOCK_CONCURRENCY: must be at most",
		two + "PROVIDER_EMAIL_MOCK_RATE_SHARED=1":        "PROVIDER_EMAIL_MOCK_RATE_PER_SECOND: is required",
	} {
		_, err := loadRoute(RoleWorker, environ)
		require.ErrorContains(t, err, want, environ)
		require.NotContains(t, err.Error(), "canary")
	}
}

func TestEveryVendorCanHaveALabelledAccount(t *testing.T) {
	t.Parallel()
	for _, v := range vendors.All() {
		route := "CHANNELS=NEWS PROVIDER_NEWS=b_" + v.Name
		_, err := loadRoute(RoleAPI, route)
		require.NoError(t, err, "the API needs no credentials")
		var environ, printed []string
		for _, s := range v.Settings {
			given, shown := "="+s.Valid(), "="+s.Valid()
			if s.Secret {
				given, shown = "_FILE="+secretFile(t, s.Valid()), "=[set]"
			}
			environ, printed = append(environ, "B_"+s.Name+given), append(printed, "B_"+s.Name+shown)
		}
		s, err := loadRoute(RoleWorker, route, environ...)
		require.NoError(t, err)
		require.Empty(t, s.Warnings)
		require.Len(t, s.Account("b_"+v.Name).Vendors, len(v.Settings))
		require.Contains(t, s.String(), strings.Join(printed, " "))
	}
}

func TestProviderLimitsOverrideTheChannel(t *testing.T) {
	t.Parallel()
	for environ, timeout := range map[string]time.Duration{
		"": 10 * time.Minute, "PROVIDER_TIMEOUT_MS=2000": 2 * time.Second, "PROVIDER_EMAIL_TIMEOUT_MS=3000": 3 * time.Second,
	} {
		s, err := loadRoute(RoleAPI, environ, "PROVIDER_EMAIL=ses, eu_smtp", "PROVIDER_EMAIL_SES_TIMEOUT_MS=1000",
			"PROVIDER_EMAIL_SES_CONCURRENCY=2", "PROVIDER_EMAIL_EU_SMTP_RATE_PER_SECOND=3", "PROVIDER_EMAIL_EU_SMTP_RATE_SHARED=1")
		require.NoError(t, err)
		require.Equal(t, map[string]Limits{
			"ses": {Timeout: time.Second, Concurrency: 2}, "eu_smtp": {Timeout: timeout, RatePerSecond: 3, RateShared: true},
		}, s.Routes["EMAIL"])
	}
}

func TestMistypedRouteSettingsCauseWarnings(t *testing.T) {
	t.Parallel()
	s, err := loadRoute(RoleAPI, "CHANNELS=EMAIL PROVIDER_EMAIL=ses,eu_smtp EU_SMTP_FORM=x EU_SMTP_URL_FILE=x",
		"PROVIDER_EMAIL_RESEND_CONCURRENCY=1", "PROVIDER_SMS_TWILIO_CONCURRENCY=1", "PROVIDER_SMS_TENANTS_FILE=x")
	require.NoError(t, err)
	require.Len(t, s.Warnings, 2)
	require.Contains(t, s.Warnings[0], "did you mean EU_SMTP_FROM?")
	require.Contains(t, s.Warnings[1], "PROVIDER_EMAIL_RESEND_CONCURRENCY; per-provider limits")
}

func TestTenantsAreReadFromAFileAndNotPrinted(t *testing.T) {
	t.Parallel()
	s, err := loadRoute(RoleAPI, "", "PROVIDER_EMAIL_TENANTS_FILE="+secretFile(t, "\ufeffcanary = ses,\r\n \r\n\"Café 1\"=eu_ses;\r\n"))
	require.NoError(t, err)
	require.Equal(t, map[string]string{"canary": "ses", "Café 1": "eu_ses"}, s.Own["EMAIL"].Tenants)
	require.NotContains(t, s.String(), "canary")
}

func TestCommentsInATenantsFileAreSkipped(t *testing.T) {
	t.Parallel()
	const file = "# Customers, by size; see a=b\r\n#\n####\n#more\n  # old=gone_smtp\nacme=ses # since May, b=ses\nTeam #1=ses, # last\n# end"
	s, err := loadRoute(RoleAPI, "", "PROVIDER_EMAIL_TENANTS_FILE="+secretFile(t, file))
	require.NoError(t, err)
	require.Equal(t, map[string]string{"acme": "ses", "Team #1": "ses"}, s.Own["EMAIL"].Tenants)
	require.Empty(t, s.Warnings)
}

func TestTenantMayStartWithAHash(t *testing.T) {
	t.Parallel()
	setting := "PROVIDER_EMAIL_TENANTS_FILE=" + secretFile(t, "#1=old_smtp\nacme=mock\n")
	s, err := loadRoute(RoleAPI, "", setting)
	require.NoError(t, err)
	require.Equal(t, "old_smtp", s.Own["EMAIL"].Tenants["#1"])
	require.Contains(t, strings.Join(s.Warnings, "\n"), commentRule)

	_, err = loadRoute(RoleWorker, "", setting)
	require.ErrorContains(t, err, "OLD_SMTP_URL")
	require.ErrorContains(t, err, commentRule)
}

func TestCommentsInAListOfSecretsAreSkipped(t *testing.T) {
	t.Parallel()
	key := strings.Repeat("k", 40) + ":*:read"
	load := func(name, file string) (Settings, error) {
		return loadRoute(RoleAPI, "", name+"_FILE="+secretFile(t, file))
	}

	s, err := load("API_KEYS", "# Support, since May\r\n"+key+"\r\n# old"+key+"\r\n")
	require.NoError(t, err)
	require.Len(t, s.APIKeys, 1)
	require.Empty(t, s.Warnings)

	s, err = load("REPORTS_GENERIC_TOKEN", "# This is no token for anybody\n"+strings.Repeat("t", 20))
	require.NoError(t, err)
	require.Equal(t, []string{strings.Repeat("t", 20)}, s.Reports.GenericTokens)

	_, err = load("API_KEYS", key+"\n#"+key)
	require.ErrorContains(t, err, "API_KEYS: has an entry that starts with #")

	_, err = load("API_KEYS", key+" # support")
	require.ErrorContains(t, err, commentRule)

	_, err = load("API_KEYS", "# none\n# at all")
	require.ErrorContains(t, err, "at least one key")
	require.ErrorContains(t, err, "it has only comments")

	_, err = loadRoute(RoleWorker, "", "ALLOWED_RECIPIENTS=# none\n# at all")
	require.ErrorContains(t, err, "ALLOWED_RECIPIENTS: ", "an empty list must not allow everybody")
}

func FuzzRoute(f *testing.F) {
	f.Add("ses, eu_resend", "acme=acme_smtp\nb=ses")
	f.Fuzz(func(t *testing.T, list, tenants string) {
		s, _ := loadRoute(RoleAPI, "", "PROVIDER_EMAIL="+list, "PROVIDER_EMAIL_TENANTS="+tenants)
		for _, name := range s.ProvidersOf("EMAIL") {
			require.Regexp(t, `^[a-z][a-z0-9_]{0,63}$`, name)
		}
	})
}

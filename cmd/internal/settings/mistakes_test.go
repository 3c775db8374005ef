package settings

import (
	"strings"
	"testing"

	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"

	"github.com/notifyq/notifyq"
)

// Providers for the tables below. The first entry for a name wins, so a row can override them.
const (
	viaGateway = " PROVIDER=http PROVIDER_URL=https://gateway.example CHANNELS=EMAIL,SMS,PUSH,CHAT"
	viaSMTP    = " PROVIDER=smtp SMTP_URL=smtp://localhost SMTP_FROM=a@shop.example"
	viaTwilio  = " PROVIDER=twilio TWILIO_ACCOUNT_SID=AC0123456789abcdef0123456789abcdef TWILIO_SECRET=0123456789abcdef0123456789abcdef TWILIO_FROM=+15550100"
	viaBot     = " CHANNELS=CHAT PROVIDER_CHAT=telegram TELEGRAM_TOKEN=123456:abcdefghijklmnopqrstuvwxyz012345678"
)

// said returns all that a binary reports about its settings at startup. Errors start with "error: ".
func said(role Role, fields string) string {
	environ := append(strings.Fields(fields+viaGateway), databaseEnv)
	s, err := Load(environ, Options{Role: role})
	if err != nil {
		return "error: " + err.Error()
	}
	if ignored := s.IgnoredBy(role, environ); len(ignored.Names) > 0 {
		s.Warnings = append(s.Warnings, strings.Join(ignored.Names, ", ")+" belongs on "+ignored.Reader.Binary())
	}
	return strings.Join(s.Warnings, "\n")
}

func TestAllowedRecipientsThatMatchNobodyGetAWarning(t *testing.T) {
	t.Parallel()
	const all, sms, email = "ALLOWED_RECIPIENTS=", "PROVIDER_SMS_ALLOWED_RECIPIENTS=", "PROVIDER_EMAIL_ALLOWED_RECIPIENTS="
	for want, lists := range map[string][]string{
		"entry 1 matches no phone number; write a country or a number with its plus sign, such as +1 or +49": {
			sms + "1", sms + "US,CA", sms + "de", sms + "USA", sms + "0049", sms + "12025550101", sms + "020-7946-0123", sms + "202.555.0101",
			sms + "1|44", sms + "@shop.example", sms + "ann@shop.example", sms + "Germany" + viaTwilio, sms + "shop.example" + viaTwilio,
			all + "1", all + "44,49,@shop.example", all + "US,CA", all + "0049,+44", all + "12025550101", all + "2025550101" + viaTwilio,
		},
		"entry 2 matches no phone number": {sms + "+44,49", sms + "+49,-49900"},
		"entry 1 matches no email address; write a domain such as @shop.example": {
			email + "+49", email + "shop" + viaSMTP, email + "https://shop.example", all + ".shop.example", all + "shop" + viaSMTP,
		},
		"entry 1 matches no recipient of this channel": {"PROVIDER_CHAT_ALLOWED_RECIPIENTS=+12025550101" + viaBot},
		"entry 1 has quotes, brackets or several recipients": {
			sms + "'+1','+44'", sms + "[+1]", sms + "US|CA", all + "“+49”,@shop.example", all + "a.example|b.example", all + "${STAFF}",
		},
		"to allow all recipients, remove the setting": {all + "all", sms + "false"},
		"entry 1 has a trunk prefix":                  {sms + "+4402079460123"},
		"PROVIDER_SMS_ALLOWED_RECIPIENTS does not apply to the channel TEXT; set PROVIDER_TEXT_ALLOWED_RECIPIENTS": {
			sms + "+49 CHANNELS=TEXT PROVIDER_TEXT=twilio" + viaTwilio,
		},
	} {
		for _, list := range lists {
			got := said(RoleWorker, list)
			assert.Contains(t, got, want, list)
			assert.NotRegexp(t, `error: |\n|5550101|ann@|Germany`, got, list)
		}
	}
	for _, list := range []string{
		sms + "+1,!+1876,+447700900*,+390212345678,+78125550101" + viaTwilio, sms + "+49,customer-7", email + "shop.example,*@mail.example" + viaSMTP,
		email + "u1,17,o'neil@shop.example", all + "@shop.example,+49,123456789,-1001234567890,C024BE91L,@alerts,auth0|5f7c,ann.lee,#ops",
		all + "1,2,3", all + "42,1001", all + "ExponentPushToken[abc],dQw4:APA91b-_x,https://push.example/a,!room:matrix.example",
		all + "@shop.example,+49,123456789" + viaSMTP, all + "@shop.example,+49,123456789" + viaTwilio, all + "@shop.example" + viaTwilio,
		"PROVIDER_PUSH_ALLOWED_RECIPIENTS=1,44,US", "PROVIDER_CHAT_ALLOWED_RECIPIENTS=1,@alerts,-100123" + viaBot, sms + "+49" + viaSMTP,
	} {
		assert.Empty(t, said(RoleWorker, list), list)
	}
}

func TestMistakesWithSafeguardsNameTheRemedy(t *testing.T) {
	t.Parallel()
	aKey := strings.Repeat("A", 43)
	for role, mistakes := range map[Role]map[string]string{
		RoleWorker: {
			"ALLOWED_RECIPIENTS=+1;+44":        "error: ALLOWED_RECIPIENTS: must have only domains such as",
			"SMS_ALLOWED_COUNTRIES=+1":         "use ALLOWED_RECIPIENTS or PROVIDER_<CHANNEL>_ALLOWED_RECIPIENTS",
			"RECIPIENT_ALLOWLIST=+1":           "use ALLOWED_RECIPIENTS or",
			"SMS_DAILY_BUDGET=1000":            "notifyq budgets set CHANNEL -daily NUMBER",
			"PROVIDER_SMS_DAILY_LIMIT=1000":    "notifyq budgets set",
			"RATE_LIMIT_MAX=5/h":               "error: RATE_LIMIT_MAX: must be a whole number",
			"RATE_LIMIT_WINDOW=3600":           "did you mean RATE_LIMIT_WINDOW_SECONDS?",
			"RATE_LIMIT_WINDOW_SECONDS=60":     "is ignored because RATE_LIMIT_MAX is not set",
			"PROVIDER_SMS_RATE_LIMIT=5":        "use RATE_LIMIT_MAX for each recipient, or PROVIDER_<CHANNEL>_RATE_PER_SECOND",
			"RATE_LIMIT_PER_HOUR=5":            "use RATE_LIMIT_MAX",
			"TENANT_RATE_LIMIT=50":             "notifyq limits set -defaults",
			"JOB_TTL_SECONDS=600":              "notifyq policies set CATEGORY",
			"AUTO_SUPPRESS=yes":                "error: AUTO_SUPPRESS: must be true, false, 1 or 0",
			"AUTO_SUPPRESSION=true":            "did you mean AUTO_SUPPRESS?",
			"RETENTION_DAYS=90d":               "error: RETENTION_DAYS: must be a whole number",
			"DATA_RETENTION_DAYS=90":           "did you mean RETENTION_DAYS?",
			"ENCRYPTION_KEY=" + aKey:           "did you mean ENCRYPTION_KEYS?",
			"USERS_TOKEN_KEYS=" + aKey:         "USERS_TOKEN_KEYS belongs on notifyq-api",
			"REPORTS_SMTP_TOKEN=" + aKey:       "REPORTS_SMTP_TOKEN belongs on notifyq-api",
			"PUBLIC_URL=http://api:3000":       "does not begin with https://",
			"PUBLIC_URL=notify.shop.example":   "error: PUBLIC_URL: must be an ASCII URL such as https://",
			"PUBLIC_URL=https://h/unsubscribe": "PUBLIC_URL ends in /unsubscribe",
		},
		RoleAPI: {
			"ALLOWED_RECIPIENTS=+1":                       "ALLOWED_RECIPIENTS belongs on notifyq-worker",
			"AUTO_SUPPRESS=false":                         "AUTO_SUPPRESS belongs on notifyq-worker",
			"RETENTION_DAYS=90":                           "RETENTION_DAYS belongs on notifyq-worker",
			"ENCRYPTION_KEYS=" + strings.Repeat("ab", 32): "generate one with: openssl rand -base64 32",
			"TOKEN_KEYS=" + aKey:                          "did you mean USERS_TOKEN_KEYS?",
			"USERS_TOKEN_KEYS=" + aKey:                    "is ignored because USERS is not true",
			"RESEND_WEBHOOK_SECRET=x":                     "did you mean REPORTS_RESEND_SECRET?",
			"MAILGUN_WEBHOOK_SIGNING_KEY=x":               "did you mean REPORTS_MAILGUN_KEY?",
			"REPORTS_POSTMARK_SECRET_FILE=x":              "did you mean REPORTS_POSTMARK_TOKEN_FILE?",
			"REPORTS_RESEND_SECRET=re_0123456789":         "whsec_",
			"PUBLIC_URL=https://h/reports/twilio":         "PUBLIC_URL ends in /reports/twilio",
			"API_KEY=" + aKey:                             "did you mean API_KEYS?",
			"API_KEYS=" + aKey:                            "must have the form key:tenant:scope+scope",
			"API_KEYS=" + aKey + ":shop:write":            "must list one or more of the scopes",
		},
	} {
		for mistake, want := range mistakes {
			got := said(role, mistake)
			assert.Contains(t, got, want, mistake)
			assert.Equal(t, strings.HasPrefix(got, "error: "), strings.Contains(got, "must "), "only an invalid value stops the program: %s", got)
		}
		assert.Empty(t, said(role, "STRIPE_WEBHOOK_SECRET=x CACHE_TTL=1 LOG_RETENTION=1 ERROR_BUDGET=1 ALLOWED_HOSTS=x PUBLIC_URL=https://h/notify"))
	}
}

func TestSendTestWarnsOnlyOfItsOwnChannel(t *testing.T) {
	t.Parallel()
	s, err := Load(strings.Fields("PROVIDER_SMS_ALLOWED_RECIPIENTS=1 PROVIDER_EMAIL_ALLOWED_RECIPIENTS=+1 PROVIDER_CHAT=mock"+viaGateway),
		Options{Role: RoleWorker, Channel: "sms"})
	require.NoError(t, err)
	require.Len(t, s.Warnings, 1)
	require.Contains(t, s.Warnings[0], "PROVIDER_SMS_ALLOWED_RECIPIENTS: entry 1")
}

func TestSendTestKnowsTheAccountsOfOtherChannels(t *testing.T) {
	t.Parallel()
	environ := []string{"CHANNELS=EMAIL,NEWS", "PROVIDER_EMAIL=eu_smtp", "PROVIDER_NEWS=us_smtp,eu_smtp", "PROVIDER_NEWS_TENANTS=acme=ch_smtp"}
	for _, label := range []string{"EU", "US", "CH"} {
		environ = append(environ, label+"_SMTP_URL=smtp://localhost", label+"_SMTP_FROM=a@shop.example")
	}
	s, err := Load(append(environ, "EU_SMTP_FORM=b@shop.example"), Options{Role: RoleWorker, Channel: "EMAIL"})
	require.NoError(t, err)
	require.Equal(t, []string{"unknown environment variable EU_SMTP_FORM; did you mean EU_SMTP_FROM?"}, s.Warnings)
}

func TestChannelsWithoutAProviderAreUnchecked(t *testing.T) {
	t.Parallel()
	for fields, want := range map[string][]notifyq.Channel{
		"": {"EMAIL", "SMS", "PUSH"}, "PROVIDER=smtp": {"SMS", "PUSH"}, "PROVIDER_EMAIL=ses PROVIDER_SMS=http": {"PUSH"},
		"PROVIDER=smtp CHANNELS=EMAIL": nil, "PROVIDER=http": nil, "PROVIDER=mock": nil, "PROVIDER=http PROVIDER_EMAIL=smtp": nil,
	} {
		environ := append(strings.Fields(fields), databaseEnv)
		s, err := Load(environ, Options{Role: RoleAPI})
		require.NoError(t, err)
		assert.Equal(t, want, s.Unchecked(environ), fields)
	}
}

func TestIgnoredProxyGetsAWarning(t *testing.T) {
	t.Parallel()
	const proxy, twilio = "HTTPS_PROXY=http://proxy.example", viaTwilio + " CHANNELS=SMS"
	for fields, warned := range map[string]bool{
		proxy + twilio: true, strings.ToLower(proxy) + twilio: true, twilio: false, proxy: false, proxy + viaSMTP: false,
		proxy + twilio + " NO_PROXY=*": false, proxy + twilio + " PROVIDER_PROXY_URL=http://proxy.example": false,
	} {
		assert.Equal(t, warned, strings.Contains(said(RoleWorker, fields), "HTTPS_PROXY is ignored"), fields)
	}
}

func TestMicrosoftsRefreshTokenGetsAWarning(t *testing.T) {
	t.Parallel()
	const (
		client    = "PROVIDER=smtp CHANNELS=EMAIL SMTP_URL=smtp://u@h SMTP_FROM=a@shop.example SMTP_CLIENT_ID=a SMTP_CLIENT_SECRET=canary0123456789"
		refresh   = " SMTP_REFRESH_TOKEN=canary0123456789"
		microsoft = " SMTP_TOKEN_URL=https://login.microsoftonline.com/a/oauth2/v2.0/token"
	)
	assert.Contains(t, said(RoleWorker, client+microsoft+refresh), "client credentials")
	assert.Empty(t, said(RoleWorker, client+microsoft))
	assert.Empty(t, said(RoleWorker, client+refresh+" SMTP_TOKEN_URL=https://oauth2.googleapis.com/token"))
}

package settings

import (
	"log/slog"
	"net/netip"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/notifyq/notifyq"
)

const (
	databaseEnv = "DATABASE_URL=postgres://u:canary@h/db"
	secret      = "whsec_Y2FuYXJ5LWNhbmFyeS1jYW5hcnktY2FuYXJ5LTEyMzQ="
	other       = "whsec_b3RoZXItb3RoZXItb3RoZXItb3RoZXItb3RoZXItMTI="
	key         = "canary-0123456789:acme:schedule+read"
)

func TestDefaultsAreTheContract(t *testing.T) {
	t.Parallel()
	for _, role := range []Role{RoleAPI, RoleWorker} {
		s, err := Load([]string{databaseEnv, "PORT=", "UNRELATED=x", "PROVIDER=mock"}, Options{Role: role})
		require.NoError(t, err)
		require.Equal(t, Settings{
			DatabaseURL: "postgres://u:canary@h/db", DatabaseSchema: "notifyq", DatabaseHints: notifyq.HintsAuto, DatabasePoolMax: 10,
			Host: "127.0.0.1", Port: 3000, LogLevel: slog.LevelInfo, Docs: true, Console: true,
			APIMemoryMB: 128, APIMaxConnections: 4096, TenantWebhookRetentionDays: 30, TenantWebhookBody: "envelope", UsersRetentionDays: 90,
			Channels:   []notifyq.Channel{notifyq.ChannelEmail, notifyq.ChannelSMS, notifyq.ChannelPush},
			MaxRetries: 999, AmbiguousPolicy: notifyq.AmbiguousRetry, RecipientForms: FormsApart,
			WorkerConcurrency: 10, WorkerPayloadMemoryMB: 32, WorkerPollInterval: time.Second, WorkerShutdownTimeout: 10 * time.Second,
			VisibilityTimeout: 5 * time.Minute, RecoveryInterval: 30 * time.Second,
			BaseRetryDelay: time.Second, MaxRetryDelay: time.Hour, GiveUpAfter: 24 * time.Hour, RateLimitWindow: time.Hour,
			MaxUnansweredCalls: 5,
			AutoSuppress:       true,
			Provider:           ProviderMock, ProviderTimeout: time.Minute,
			WebhookPollInterval: time.Second, WebhookTimeout: 15 * time.Second, WebhookMaxAttempts: 10,
		}, s)
	}
}

func TestEverySettingReachesItsField(t *testing.T) {
	t.Parallel()
	s, err := Load([]string{
		"DATABASE_URL=host=h user=u password=canary", "DATABASE_READ_URL=host=r", "DATABASE_SCHEMA=s1", "DATABASE_GRANT_TO=a b", "DATABASE_HINTS=off", "DATABASE_POOL_MAX=2", "HOST=0.0.0.0", "PORT=0",
		"LOG_LEVEL=DEBUG", "API_KEYS=" + key, "API_REQUIRE_REASON=1", "API_MEMORY_MB=20", "API_MAX_CONNECTIONS=21", "DOCS=0", "CONSOLE=0", "DEMO=1", "CHANNELS=EMAIL,x.y-z_1", "MAX_RETRIES=0", "AMBIGUOUS_POLICY=park",
		"RECIPIENT_FORMS=aliases", "RECIPIENT_COUNTRY=GB",
		"USERS=true", "USERS_SHOW_KEYS=true", "USERS_RETENTION_DAYS=23", "USERS_ALLOWED_ORIGINS=https://App.example/, http://localhost:5173", "PUBLIC_URL=https://n.example",
		"PUBLIC_NAME=Tracker",
		"WORKER_CONCURRENCY=3", "WORKER_PAYLOAD_MEMORY_MB=48", "WORKER_BATCH_SIZE=4", "WORKER_POLL_INTERVAL_MS=50", "WORKER_SHUTDOWN_TIMEOUT_MS=60",
		"JOB_VISIBILITY_TIMEOUT_SECONDS=7", "RECOVERY_INTERVAL_MS=800", "BASE_RETRY_DELAY_MS=9", "MAX_RETRY_DELAY_MS=10", "GIVE_UP_AFTER_HOURS=19",
		"LOW_PRIORITY_SHARE=0.25", "RATE_LIMIT_MAX=11", "RATE_LIMIT_RESERVE=10", "RATE_LIMIT_WINDOW_SECONDS=12", "PROVIDER=http", "PROVIDER_TIMEOUT_MS=13",
		"MOCK_FAILURE_RATE=1", "SMTP_URL=smtp://localhost", "SMTP_FROM=a@b.example", "PROVIDER_URL=http://h/p",
		"MAX_UNANSWERED_CALLS=3", "REPORT_WAIT_MS=0", "REPORT_EVENTS=true", "RESTORE_EVENTS=true", "REQUEST_EVENTS=true", "DISABLE_HIGH_PRIORITY_SLOT=true", "PROVIDER_URL_DEDUPLICATES=true",
		"SMTP_TOKEN_URL=https://h/token", "SMTP_CLIENT_ID=a-b.c", "SMTP_CLIENT_SECRET=0123456789abcde~", "SMTP_TOKEN_SCOPE=https://h/.default x",
		"SMTP_REFRESH_TOKEN=1//0123456789abc",
		"WEBHOOK_URL=http://10.1.2.3/w", "WEBHOOK_SECRET=" + secret + "," + other, "WEBHOOK_POLL_INTERVAL_MS=14",
		"WEBHOOK_TIMEOUT_MS=15", "WEBHOOK_MAX_ATTEMPTS=16", "WEBHOOK_JOB_BACKOFF=true", "WEBHOOK_ALLOW_CIDRS=10.0.0.0/8,fd00::/8", "RETENTION_DAYS=17",
		"EVENT_RETENTION_DAYS=18", "PARKED_EVENT_RETENTION_DAYS=19", "TENANT_WEBHOOK_RETENTION_DAYS=22", "TENANT_WEBHOOK_ALLOW_CIDRS=192.168.0.0/16",
		"TENANT_WEBHOOK_BODY=data",
	}, Options{Role: RoleWorker})
	require.NoError(t, err)
	require.Len(t, s.APIKeys, 1)
	s.APIKeys = nil
	require.Equal(t, Settings{
		DatabaseURL: "host=h user=u password=canary", DatabaseReadURL: "host=r", DatabaseSchema: "s1", DatabaseGrantTo: "a b", DatabaseHints: notifyq.HintsOff, DatabasePoolMax: 2,
		Host: "0.0.0.0", Port: 0, LogLevel: slog.LevelDebug, Demo: true, APIRequireReason: true, APIMemoryMB: 20, APIMaxConnections: 21,
		Channels: []notifyq.Channel{"EMAIL", "x.y-z_1"}, MaxRetries: 0, AmbiguousPolicy: notifyq.AmbiguousPark,
		RecipientForms: FormsAliases, RecipientCountry: "GB",
		Users: true, UsersShowKeys: true, UsersRetentionDays: 23, UsersOrigins: []string{"https://app.example", "http://localhost:5173"}, PublicURL: "https://n.example",
		SenderNames:       map[string]string{"": "Tracker"},
		WorkerConcurrency: 3, WorkerPayloadMemoryMB: 48, WorkerBatchSize: 4, WorkerPollInterval: 50 * time.Millisecond,
		WorkerShutdownTimeout: 60 * time.Millisecond, VisibilityTimeout: 7 * time.Second, RecoveryInterval: 800 * time.Millisecond,
		BaseRetryDelay: 9 * time.Millisecond, MaxRetryDelay: 10 * time.Millisecond, GiveUpAfter: 19 * time.Hour, LowPriorityShare: 0.25,
		MaxUnansweredCalls: 3, AutoSuppress: true, ReportWait: -1, ReportEvents: true, RestoreEvents: true, RequestEvents: true, DisableHighPrioritySlot: true, ProviderURLDeduplicates: true,
		RateLimitMax: 11, RateLimitReserve: 10, RateLimitWindow: 12 * time.Second, Provider: ProviderHTTP, ProviderTimeout: 13 * time.Millisecond,
		MockFailureRate: 1, SMTPURL: "smtp://localhost", SMTPFrom: "a@b.example", ProviderURL: "http://h/p",
		SMTPTokenURL: "https://h/token", SMTPClientID: "a-b.c", SMTPClientSecret: "0123456789abcde~", SMTPTokenScope: "https://h/.default x",
		SMTPRefreshToken: "1//0123456789abc",
		WebhookURL:       "http://10.1.2.3/w", WebhookSecrets: []string{secret, other}, WebhookPollInterval: 14 * time.Millisecond,
		WebhookTimeout: 15 * time.Millisecond, WebhookMaxAttempts: 16, WebhookJobBackoff: true,
		WebhookAllowCIDRs: []netip.Prefix{netip.MustParsePrefix("10.0.0.0/8"), netip.MustParsePrefix("fd00::/8")},
		RetentionDays:     17, EventRetentionDays: 18, ParkedEventRetentionDays: 19,
		TenantWebhookBody: "data", TenantWebhookRetentionDays: 22, TenantWebhookAllowCIDRs: []netip.Prefix{netip.MustParsePrefix("192.168.0.0/16")},
	}, s)
}

func TestInvalidValueErrorNamesSettingButNotValue(t *testing.T) {
	t.Parallel()
	for name, values := range map[string][]string{
		"DATABASE_URL":      {"canary", " ", "postgres://u:canary@h:port/x", "mysql://canary@h/x", "host=h sslmode=canary"},
		"DATABASE_READ_URL": {"canary", "mysql://canary@h/x"},
		"DATABASE_SCHEMA":   {"Canary", "a b", `x"; drop`, "pg_canary", "1a", strings.Repeat("x", 64), "information_schema"},
		"DATABASE_GRANT_TO": {"canary\n", `"canary"`, strings.Repeat("x", 64)},
		"DATABASE_HINTS":    {"canary", "o ff", "0"},
		"DATABASE_POOL_MAX": {
			"0", "-1", "+5", " ", "1 0", "5.0", "1e2", "0x10", "1_000", "1001", "999999999999999999999999", "five", "٥", "५",
		},
		"HOST":                           {"can ary", "127.0.0.1:80", "[::1]", "http://canary", "-canary", "canary/"},
		"WORKER_PAYLOAD_MEMORY_MB":       {"0", "2001"},
		"PORT":                           {"-1", "65536", "http", "80,81"},
		"LOG_LEVEL":                      {"loud", "info+1", "2", "warning"},
		"API_KEYS":                       {"canary", "canary-0123456789:t:everything", key + "," + key, ",", " "},
		"API_REQUIRE_REASON":             {"canary"},
		"API_MEMORY_MB":                  {"15", "1048577", "128MB"},
		"API_MAX_CONNECTIONS":            {"0", "15", "1048577"},
		"DOCS":                           {"yes", "T", "2", " "},
		"CONSOLE":                        {"yes", "on"},
		"USERS":                          {"yes"},
		"USERS_RETENTION_DAYS":           {"0", "3651"},
		"USERS_ALLOWED_ORIGINS":          {"canary.example", "https://canary.example/app", "https://*.canary.example", "https://canary.example,"},
		"USERS_TOKEN_KEYS":               {"canary"},
		"AUDIT_RETENTION_DAYS":           {"3651"},
		"USERS_SHOW_KEYS":                {"canary"},
		"DEMO":                           {"on"},
		"CHANNELS":                       {",", "EMAIL,", "EMAIL, SMS", "EMAIL,EMAIL", "1A", "canary!", strings.Repeat("x", 65)},
		"MAX_RETRIES":                    {"-1", "1000"},
		"AMBIGUOUS_POLICY":               {"canary", "retry,park"},
		"RECIPIENT_FORMS":                {"canary", "true"},
		"EMAIL_SENDERS":                  {"*", "shop.example,acme=acme.example"},
		"RECIPIENT_COUNTRY":              {"canary", "gb", "UK", "GB "},
		"TEMPLATES_LOCALE":               {"canary.UTF-8", "de,canary"},
		"TEMPLATES_URL_SCHEMES":          {"canary/x", "shop,javascript"},
		"WORKER_CONCURRENCY":             {"0", "10001"},
		"WORKER_BATCH_SIZE":              {"0", "10001"},
		"WORKER_POLL_INTERVAL_MS":        {"0", "9", "1s", "3600001"},
		"WORKER_SHUTDOWN_TIMEOUT_MS":     {"-1", "0", "3600001"},
		"JOB_VISIBILITY_TIMEOUT_SECONDS": {"0", "86401", "9223372036854775807"},
		"RECOVERY_INTERVAL_MS":           {"99"},
		"PROVIDER_TIMEOUT_MS":            {"0"},
		"BASE_RETRY_DELAY_MS":            {"0", "86400001"},
		"MAX_RETRY_DELAY_MS":             {"0", "86400001"},
		"GIVE_UP_AFTER_HOURS":            {"0", "8761"},
		"REPORT_WAIT_MS":                 {"-1", "3600001", "15s"},
		"RESTORE_EVENTS":                 {"maybe"},
		"REPORT_EVENTS":                  {"maybe"},
		"MAX_UNANSWERED_CALLS":           {"0", "1001"},
		"DISABLE_HIGH_PRIORITY_SLOT":     {"canary"},
		"PROVIDER_URL_DEDUPLICATES":      {"canary"},
		"PROVIDER_URL_RAW_BODY":          {"canary"},
		"EMAIL_ANY_SENDER_NAME":          {"canary"},
		"LOW_PRIORITY_SHARE":             {"0.91", "-0", "NaN", "Inf", "1e-1", "0x1p-2", ".5", "0.", "0,5", "0 .5"},
		"RATE_LIMIT_MAX":                 {"-1", "10001"},
		"RATE_LIMIT_RESERVE":             {"-1", "10000", "1"},
		"REQUEST_EVENTS":                 {"maybe"},
		"RATE_LIMIT_WINDOW_SECONDS":      {"0", "2678401"},
		"PROVIDER":                       {"canary", "smtp mock"},
		"MOCK_FAILURE_RATE":              {"1.1", "2", "50%", "nan"},
		"SMTP_URL":                       {"canary", "http://canary", "smtp://canary:canary@h?x=canary", "smtp://u:canary%zz@h", "smtp://h?helo=canary..h", "smtp://h?messageIdDomain=-canary"},
		"SMTP_FROM":                      {"can\nary", "canary", "canary@", "canary@h,canary@h", "Canary <canary>"},
		"SMTP_TOKEN_URL":                 {"canary", "http://canary.example/", "https://canary:canary@h/", "https://h/#canary"},
		"SMTP_CLIENT_ID":                 {"can ary", "<canary>", strings.Repeat("x", 256)},
		"SMTP_CLIENT_SECRET":             {"canary", "canary canary canary"},
		"SMTP_TOKEN_SCOPE":               {"canary  canary", "\"canary"},
		"PROVIDER_PROXY_URL":             {"canary:3128", "ftp://canary", "http://", "http://canary:99999", "http://canary/path"},
		"SMTP_REFRESH_TOKEN":             {"canary", "canary\u00fccanarycanary"},
		"PROVIDER_URL":                   {"canary", "ftp://canary", "http://canary:canary@h/"},
		"WEBHOOK_URL":                    {"http://h/\x00canary", "canary", "ftp://canary", "http://", "http://u:canary@h/"},
		"WEBHOOK_SECRET":                 {"canary", "whsec_canary", secret + ",", "whsec_Y2FuYXJ5"},
		"WEBHOOK_POLL_INTERVAL_MS":       {"9"},
		"WEBHOOK_TIMEOUT_MS":             {"0"},
		"WEBHOOK_MAX_ATTEMPTS":           {"0", "1001"},
		"PORTAL_APP_URL":                 {"canary", "http://canary.example", "https://u:canary@h"},
		"PORTAL_LOGO_URL":                {"canary", "data:canary"},
		"PORTAL_COLOR":                   {"canary"},
		"TENANT_WEBHOOK_BODY":            {"canary"},
		"TENANT_WEBHOOK_HEADERS":         {"canary", "A: {{canary}}", "Host: canary"},
		"TENANT_WEBHOOK_TOPICS":          {"canary,", "canary.*", "can ary", "canary;x", "@canary", "canary,notification.sent", "notifyq.canary"},
		"WEBHOOK_JOB_BACKOFF":            {"perhaps"},
		"BLOCK_CIDRS":                    {"canary", "10.0.0.1/8", strings.Repeat("10.0.0.0/8,", 1000) + "10.0.0.0/8"},
		"WEBHOOK_TOPICS":                 {"https://canary", "<canary", ",,"},
		"WEBHOOK_ALLOW_CIDRS":            {"canary", "10.0.0.1/8", "10.0.0.0", "10.0.0.0/8, 11.0.0.0/8", "::ffff:10.0.0.0/104"},
		"RETENTION_DAYS":                 {"-1", "3651"},
		"EVENT_RETENTION_DAYS":           {"3651"},
		"PARKED_EVENT_RETENTION_DAYS":    {"3651"},
	} {
		for _, value := range values {
			environ := []string{name + "=" + value}
			if name != "DATABASE_URL" {
				environ = append(environ, databaseEnv)
			}
			s, err := Load(environ, Options{Role: RoleAPI})
			require.Error(t, err, "%s=%q", name, value)
			require.Empty(t, s)
			require.True(t, strings.HasPrefix(err.Error(), name+": "), err.Error())
			require.NotContains(t, err.Error(), "\n", "one problem")
			require.NotContains(t, strings.ToLower(err.Error()), "canary")
		}
	}
	names := map[string]bool{}
	for _, row := range table(&Settings{}) {
		require.False(t, names[row.name], row.name)
		names[row.name] = true
	}
	require.Len(t, names, 108)
}

func TestKeywordsAndNumbersIgnoreCaseAndSpaces(t *testing.T) {
	t.Parallel()
	fixed := []string{
		databaseEnv, "PUBLIC_URL=https://n.example", "RESEND_API_KEY=re_1", "RESEND_FROM=a@b.example", "EU_PROVIDER_URL=http://h/p",
		"EU_SMTP_URL=smtp://h", "EU_SMTP_FROM=a@b.example",
	}
	plain := []string{
		"USERS=true", "PROVIDER=mock", "AMBIGUOUS_POLICY=park", "REPORT_WAIT_MS=20", "METRICS_PORT=9090", "WORKER_BATCH_SIZE=50",
		"PROVIDER_EMAIL=resend, eu_smtp", "PROVIDER_EMAIL_ALLOW_DUPLICATES=true", "PROVIDER_EMAIL_MAX_PAYLOAD_BYTES=70000",
		"PROVIDER_EMAIL_EU_SMTP_RATE_PER_SECOND=0.5", "PROVIDER_EMAIL_EU_SMTP_RATE_SHARED=true", "RESEND_BATCH_SIZE=10",
		"PROVIDER_SMS=eu_http", "EU_PROVIDER_URL_DEDUPLICATES=true",
	}

	// Every default is a keyword or a number, except for these names.
	for _, row := range table(&Settings{}) {
		if row.defaultText != "" && !slices.Contains([]string{"DATABASE_SCHEMA", "HOST", "CHANNELS"}, row.name) {
			plain = append(plain, row.name+"="+row.defaultText)
		}
	}

	for _, spell := range []func(string) string{
		strings.ToUpper,
		func(value string) string { return " " + value + " " },
		func(value string) string { return "\t" + strings.ToUpper(value[:1]) + value[1:] + "\u00a0\r\n" },
		func(value string) string { return `"` + strings.ToUpper(value) + `" ` },
	} {
		usual := append(slices.Concat(fixed, plain), "PROVIDER_PUSH_TENANTS=Acme=eu_http")
		unusual := append(slices.Clone(fixed), "PROVIDER_PUSH_TENANTS=Acme="+spell("eu_http"))
		for _, entry := range plain {
			name, value, _ := strings.Cut(entry, "=")
			unusual = append(unusual, name+"="+spell(value))
		}

		for _, o := range []Options{{Role: RoleAPI}, {Role: RoleWorker}, {Role: RoleWorker, Channel: "SMS"}} {
			want, err := Load(usual, o)
			require.NoError(t, err)
			got, err := Load(unusual, o)
			require.NoError(t, err)

			require.Equal(t, want.Warnings, got.Warnings)
			require.Equal(t, want.String(), got.String())
			require.Equal(t, want.Compared(o.Role), got.Compared(o.Role))
			require.Equal(t, want.IgnoredBy(o.Role, usual), got.IgnoredBy(o.Role, unusual))
			require.Equal(t, want, got)

			if o.Channel == "" {
				require.Equal(t, map[string]string{"Acme": "eu_http"}, got.Own["PUSH"].Tenants, "a tenant's name keeps its case")
			}
		}
	}
}

// A setting that this role ignores may be used later, and is logged at startup.
func TestEverySettingIsCheckedInEveryRole(t *testing.T) {
	t.Parallel()
	for _, row := range table(&Settings{}) {
		for _, o := range []Options{{Role: RoleAPI}, {Role: RoleWorker}, {Role: RoleAPI, Dev: true}} {
			for _, garbage := range []string{"canary!,", "<canary", "canary\u202e"} {
				isFilter := row.name == "OUTBOX_BROKER_TOPICS" || row.name == "WEBHOOK_TOPICS"
				if isFilter && garbage == "canary!," { // a valid list
					continue
				}

				_, err := Load([]string{row.name + "=" + garbage, databaseEnv}, o)
				require.ErrorContains(t, err, row.name+": ", "%s=%q", row.name, garbage)
				require.NotContains(t, err.Error(), "canary")
			}
		}
	}
}

func TestAllProblemsAreReportedTogether(t *testing.T) {
	t.Parallel()
	environ := []string{"PORT=canary", "DEMO=canary", "PROVIDER=smtp", "CHANNELS=SMS", "WEBHOOK_SECRET=canary"}
	_, err := Load(environ, Options{Role: RoleWorker})
	var named []string
	for line := range strings.SplitSeq(err.Error(), "\n") {
		name, _, _ := strings.Cut(line, ":")
		named = append(named, name)
	}
	require.Equal(t, []string{
		"PORT", "DEMO", "WEBHOOK_SECRET", "DATABASE_URL", "SMTP_URL", "SMTP_FROM", "CHANNELS", "WEBHOOK_URL",
	}, named)
}

// Raising one of two related settings must not violate their constraint while the other has its default.
func TestDefaultsDependOnOtherSettings(t *testing.T) {
	t.Parallel()
	for environ, want := range map[string][4]int{
		"WORKER_CONCURRENCY=500":                    {500, 0, 1000, 3_600_000},
		"WORKER_CONCURRENCY=50":                     {50, 0, 1000, 3_600_000},
		"WORKER_BATCH_SIZE=5":                       {5, 5, 1000, 3_600_000},
		"WORKER_BATCH_SIZE=50":                      {10, 50, 1000, 3_600_000},
		"BASE_RETRY_DELAY_MS=7200000":               {10, 0, 7_200_000, 7_200_000},
		"MAX_RETRY_DELAY_MS=500":                    {10, 0, 500, 500},
		"BASE_RETRY_DELAY_MS=1 MAX_RETRY_DELAY_MS=": {10, 0, 1, 3_600_000},
	} {
		s, err := Load(append(strings.Fields(environ), databaseEnv, "PROVIDER=mock"), Options{Role: RoleWorker})
		require.NoError(t, err, environ)
		require.Equal(t, want, [4]int{
			s.WorkerConcurrency, s.WorkerBatchSize, int(s.BaseRetryDelay.Milliseconds()), int(s.MaxRetryDelay.Milliseconds()),
		}, environ)
	}
}

// A mail that times out before the server replies is sent again.
func TestSMTPGetsALongerDefaultTimeout(t *testing.T) {
	t.Parallel()
	mail := []string{databaseEnv, "PROVIDER=smtp", "SMTP_URL=smtp://h", "SMTP_FROM=a@b.example", "JOB_VISIBILITY_TIMEOUT_SECONDS=5"}
	s, err := Load(mail, Options{Role: RoleWorker})
	require.NoError(t, err)
	require.Equal(t, 10*time.Minute, s.ProviderTimeout)
	s, err = Load(append(mail, "PROVIDER_TIMEOUT_MS=10000"), Options{Role: RoleWorker})
	require.NoError(t, err)
	require.Equal(t, 10*time.Second, s.ProviderTimeout)
}

func TestFirstValueOfRepeatedNameWins(t *testing.T) {
	t.Parallel()
	s, err := Load([]string{databaseEnv, "PORT=1", "PORT=2", "PROVIDER=mock"}, Options{Role: RoleWorker})
	require.NoError(t, err)
	require.Equal(t, 1, s.Port)
}

package settings

import (
	"strings"
	"testing"

	"github.com/stretchr/testify/require"
)

// The mock would mark real mail as SENT.
func TestWorkerNeverDefaultsToMockProvider(t *testing.T) {
	t.Parallel()
	_, err := Load([]string{databaseEnv}, Options{Role: RoleWorker})
	require.EqualError(t, err, "PROVIDER: is required: use smtp, http, a vendor that notifyq-worker help settings lists, or mock (which sends nothing)")
	for _, o := range []Options{{Role: RoleAPI}, {Role: RoleAPI, Dev: true}} {
		s, err := Load([]string{databaseEnv}, o)
		require.NoError(t, err)
		require.Equal(t, ProviderMock, s.Provider)
	}
}

// oauth is SMTP OAuth 2 settings without SMTP_URL.
const oauth = " PROVIDER=smtp SMTP_FROM=a@b.example SMTP_TOKEN_URL=https://h/token SMTP_CLIENT_ID=canary SMTP_CLIENT_SECRET=canary0123456789"

func TestSettingCombinations(t *testing.T) {
	t.Parallel()
	worker := Options{Role: RoleWorker}
	api := Options{Role: RoleAPI}
	dev := Options{Role: RoleAPI, Dev: true}
	for _, c := range []struct {
		environ string
		o       Options
		problem string // expected prefix, or empty
	}{
		{"", worker, "DATABASE_URL: is required"},
		{"", api, "DATABASE_URL: is required"},
		{"", dev, ""},
		{"DATABASE_URL=canary", dev, "DATABASE_URL: must be"},
		{databaseEnv + " PROVIDER_TIMEOUT_MS=3600000 JOB_VISIBILITY_TIMEOUT_SECONDS=5", worker, ""}, // the claim is renewed
		{databaseEnv + " PROVIDER_TIMEOUT_MS=3600001 JOB_VISIBILITY_TIMEOUT_SECONDS=5", worker, "PROVIDER_TIMEOUT_MS: must be at most 3600000"},
		{databaseEnv + " PROVIDER_TIMEOUT_MS=7199900 JOB_VISIBILITY_TIMEOUT_SECONDS=7200", worker, ""},
		{databaseEnv + " PROVIDER_TIMEOUT_MS=7199901 JOB_VISIBILITY_TIMEOUT_SECONDS=7200", api, "PROVIDER_TIMEOUT_MS"},
		{databaseEnv + " WORKER_CONCURRENCY=20 WORKER_BATCH_SIZE=19", worker, "WORKER_BATCH_SIZE: must be at least WORKER_CONCURRENCY; leave it unset to adapt to throughput"},
		{databaseEnv + " BASE_RETRY_DELAY_MS=2 MAX_RETRY_DELAY_MS=1", worker, "MAX_RETRY_DELAY_MS: must be at least"},
		{databaseEnv + " PROVIDER=http", worker, "PROVIDER_URL: is required"},
		{databaseEnv + " PROVIDER=http", api, ""}, // the API needs no worker secrets
		{"PROVIDER=http", dev, "PROVIDER_URL: is required"},
		{databaseEnv + " PROVIDER=mock RATE_LIMIT_MAX=5 RATE_LIMIT_RESERVE=4", worker, ""},
		{databaseEnv + " PROVIDER=mock RATE_LIMIT_MAX=5 RATE_LIMIT_RESERVE=5", worker, "RATE_LIMIT_RESERVE: must be less than RATE_LIMIT_MAX"},
		{databaseEnv + " PROVIDER=mock REQUEST_EVENTS=true", worker, "REQUEST_EVENTS: requires WEBHOOK_URL"},
		{databaseEnv + " PROVIDER=smtp SMTP_FROM=a@b.example", worker, "SMTP_URL: is required"},
		{databaseEnv + " PROVIDER=smtp SMTP_URL=smtp://h", worker, "SMTP_FROM: is required"},
		{databaseEnv + " PROVIDER=smtp SMTP_URL=smtp://h SMTP_FROM=canary", worker, "SMTP_FROM: must be one address"},
		{databaseEnv + " PROVIDER=smtp SMTP_URL=smtp://h SMTP_FROM=a@b.example", worker, ""},
		{databaseEnv + " PROVIDER=smtp SMTP_URL=smtp://h SMTP_FROM=a@b.example CHANNELS=SMS", worker, "CHANNELS: must include EMAIL"},
		{databaseEnv + oauth + " SMTP_URL=smtp://u@h", worker, ""},
		{databaseEnv + oauth + " SMTP_URL=smtp://u@h SMTP_REFRESH_TOKEN=canary0123456789", worker, ""},
		{databaseEnv + oauth + " SMTP_URL=smtp://u:canary@h", worker, "SMTP_URL: must have a user and no password"},
		{databaseEnv + oauth + " SMTP_URL=smtp://h", worker, "SMTP_URL: must have a user and no password"},
		{databaseEnv + " PROVIDER=smtp SMTP_FROM=a@b.example SMTP_URL=smtp://canary@h", worker, "SMTP_URL: must include a password for the user"},
		{databaseEnv + strings.Replace(oauth, "SMTP_CLIENT_ID", "X", 1) + " SMTP_URL=smtp://u@h", worker, "SMTP_CLIENT_ID: is required"},
		{databaseEnv + strings.Replace(oauth, "SMTP_CLIENT_SECRET", "X", 1) + " SMTP_URL=smtp://u@h", worker, "SMTP_CLIENT_SECRET: is required"},
		{databaseEnv + strings.Replace(oauth, "SMTP_TOKEN_URL", "X", 1) + " SMTP_URL=smtp://u:p@h", worker, "SMTP_TOKEN_URL: is required with SMTP_CLIENT_ID"},
		{databaseEnv + " WEBHOOK_URL=https://h.example", worker, "WEBHOOK_SECRET: is required"},
		{databaseEnv + " WEBHOOK_URL=https://h.example", api, ""},
		{databaseEnv + " WEBHOOK_SECRET=" + secret, worker, "WEBHOOK_URL: is required"},
		{databaseEnv + " WEBHOOK_SECRET=" + secret, api, ""}, // the demo receiver's
		{"WEBHOOK_SECRET=" + secret, dev, ""},
		{databaseEnv + " WEBHOOK_SECRET=" + secret + " WEBHOOK_URL=http://127.0.0.1/canary", worker, "WEBHOOK_URL: must point to the public internet, or to a range in WEBHOOK_ALLOW_CIDRS"},
		{databaseEnv + " WEBHOOK_SECRET=" + secret + " WEBHOOK_URL=http://127.0.0.1/canary WEBHOOK_ALLOW_CIDRS=127.0.0.0/8", worker, ""},
		{databaseEnv + " WEBHOOK_SECRET=" + secret + " WEBHOOK_URL=http://127.0.0.1/canary WEBHOOK_ALLOW_CIDRS=127.0.0.0/8 BLOCK_CIDRS=127.0.0.1/32", worker, "WEBHOOK_URL: must point to"},
		{databaseEnv + " WEBHOOK_SECRET=" + secret + " WEBHOOK_URL=canary", worker, "WEBHOOK_URL: must begin with"},
		{databaseEnv + " HOST=0.0.0.0", worker, ""},
		{databaseEnv + " HOST=0.0.0.0", api, ""}, // the database may have keys
		{"HOST=0.0.0.0", dev, "HOST: must be a loopback address unless API_KEYS lists a key"},
		{databaseEnv + " HOST=0.0.0.0 API_KEYS=none", api, "HOST: must be a loopback address unless API_KEYS lists a key"},
		{databaseEnv + " HOST=0.0.0.0 API_KEYS=none", worker, ""},
		{databaseEnv + " HOST=::1 API_KEYS=None", api, ""},
		{databaseEnv + " API_KEYS=none," + key, api, "API_KEYS: key 1 must have the form"},
		{"HOST=example.com", dev, "HOST"},
		{"HOST=0.0.0.0 API_KEYS=" + key, dev, ""},
		{databaseEnv + " HOST=0.0.0.0 API_KEYS=" + key, api, ""},
		{databaseEnv + " HOST=::1", api, ""},
		{databaseEnv + " HOST=localhost", api, ""},
		{"", Options{Role: RoleWorker, Only: PartDatabase}, "DATABASE_URL: is required"},
		{databaseEnv + " PORT=canary PROVIDER=http", Options{Role: RoleWorker, Only: PartDatabase}, ""},
		{"DATABASE_SCHEMA=x", Options{Role: RoleWorker, Only: PartSchema}, ""},
		{"DATABASE_SCHEMA=X", Options{Role: RoleWorker, Only: PartSchema}, "DATABASE_SCHEMA"},
		{"HOST=0.0.0.0", Options{Role: RoleAPI, Only: PartHTTP}, ""},
	} {
		environ := strings.Fields(c.environ)
		if !strings.Contains(c.environ, "PROVIDER=") && c.o == worker {
			environ = append(environ, "PROVIDER=mock")
		}
		_, err := Load(environ, c.o)
		if c.problem == "" {
			require.NoError(t, err, c.environ)
			continue
		}
		require.ErrorContains(t, err, c.problem, c.environ)
		require.NotContains(t, err.Error(), "\n", c.environ)
		require.NotContains(t, err.Error(), "canary")
	}
}

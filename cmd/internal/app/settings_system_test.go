package app

import (
	"net/http"
	"regexp"
	"strings"
	"testing"

	"github.com/stretchr/testify/require"

	"github.com/notifyq/notifyq/cmd/internal/settings"
	"github.com/notifyq/notifyq/internal/test/dbtest"
	"github.com/notifyq/notifyq/internal/test/level"
)

func TestSystemMisplacedSettingsAreReported(t *testing.T) {
	level.Slow(t)
	t.Parallel()
	db := dbtest.New(t)
	api := launch(t, settings.RoleAPI, "DATABASE_URL="+db.URL, "DATABASE_SCHEMA="+db.Schema, "RETENTION_DAYS=7", "PROVIDER=",
		"ENCRYPTION_KEYS="+strings.Repeat("A", 43))
	require.Regexp(t, `WARN.*notifyq-api does not read RETENTION_DAYS; only notifyq-worker does`, api.stdout())
	require.Regexp(t, `WARN.*api.channels_unchecked.*"EMAIL","SMS","PUSH".*set PROVIDER`, api.stdout())
	launch(t, settings.RoleWorker, append(fast(db), "ENCRYPTION_KEYS="+strings.Repeat("A", 43))...)
	odd := launch(t, settings.RoleWorker, append(fast(db), "ENCRYPTION_KEYS="+strings.Repeat("Q", 43), "AMBIGUOUS_POLICY=park",
		"PROVIDER_SMS_TENANTS=acme=mock", "EMAIL_SENDERS=acme=acme.example", "CONCURRENCY=3", "PROVIDER_SMS_ALLOWED_RECIPIENTS=1")...)
	require.Equal(t, 1, strings.Count(odd.stdout(), "entry 1 matches no phone number"))
	require.Regexp(t, `WARN.*notifyq-worker does not read AMBIGUOUS_POLICY; only notifyq-api does`, odd.stdout())
	require.Regexp(t, `WARN.*CONCURRENCY; did you mean WORKER_CONCURRENCY`, odd.stdout())

	status := func(pattern string) {
		until(t, pattern, func() bool {
			_, body := api.get("/status")
			return regexp.MustCompile(pattern).MatchString(body)
		})
	}
	status(`AMBIGUOUS_POLICY differs.*EMAIL_SENDERS differs.*ENCRYPTION_KEYS .*PROVIDER_SMS_TENANTS differs`)
	require.Zero(t, odd.end())
	status(`"problems":\[\]`)
}

func TestSystemMetricsPortNeedsNoKey(t *testing.T) {
	level.Slow(t)
	t.Parallel()
	db := dbtest.New(t)
	const key = "operator-01234567"
	for role, onMainPort := range map[settings.Role]int{settings.RoleAPI: http.StatusUnauthorized, settings.RoleWorker: http.StatusNotFound} {
		p := launch(t, role, append(fast(db), "METRICS_PORT=0", "API_KEYS="+key+":*:read")...)
		code, _ := p.get("/metrics")
		require.Equal(t, onMainPort, code)
		if role == settings.RoleAPI { // notifyq status reads its counts there
			require.Equal(t, http.StatusOK, statusWith(t, key, "http://"+p.address+"/metrics"))
		}

		own := &running{t: t, address: regexp.MustCompile(`"metricsAddress":"(.*?)"`).FindStringSubmatch(p.stdout())[1]}
		code, body := own.get("/metrics")
		require.Equal(t, http.StatusOK, code)
		require.Contains(t, body, "notifyq_")
		code, _ = own.get("/status")
		require.Equal(t, http.StatusNotFound, code)
		require.Zero(t, p.end())
	}
}

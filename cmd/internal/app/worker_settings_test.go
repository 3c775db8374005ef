package app

import (
	"log/slog"
	"strings"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/notifyq/notifyq"
	"github.com/notifyq/notifyq/cmd/internal/settings"
	"github.com/notifyq/notifyq/internal/test/dbtest"
	"github.com/notifyq/notifyq/internal/test/level"
	"github.com/notifyq/notifyq/metrics"
)

func TestIsolationSettingsReachTheWorker(t *testing.T) {
	level.Slow(t)
	t.Parallel()
	db := dbtest.New(t)
	client, err := notifyq.NewClient(db.Pool, dbtest.WithMargins(notifyq.ClientConfig{Schema: db.Schema}))
	require.NoError(t, err)
	configOf := func(environ ...string) notifyq.WorkerConfig {
		environ = append(environ, "DATABASE_URL=postgres://localhost/unused", "DATABASE_SCHEMA="+db.Schema,
			"PROVIDER=http", "PROVIDER_URL=http://localhost/unused",
			"PROVIDER_EMAIL=smtp", "SMTP_URL=smtp://localhost", "SMTP_FROM=shop@example.test")
		s, err := settings.Load(environ, settings.Options{Role: settings.RoleWorker})
		require.NoError(t, err)
		collector, err := metrics.New(metrics.Config{Client: client})
		require.NoError(t, err)
		w, err := newWorker(s, db.Pool, client, func(*notifyq.WorkerConfig) {}, collector, slog.New(slog.DiscardHandler))
		require.NoError(t, err)
		return w.cfg
	}

	cfg := configOf()
	require.Equal(t, 5, cfg.MaxUnansweredCalls)
	require.False(t, cfg.DisableHighPrioritySlot)
	require.False(t, cfg.Providers[notifyq.ChannelSMS].Deduplicates)

	cfg = configOf("MAX_UNANSWERED_CALLS=2", "DISABLE_HIGH_PRIORITY_SLOT=true", "PROVIDER_URL_DEDUPLICATES=true")
	require.Equal(t, 2, cfg.MaxUnansweredCalls)
	require.True(t, cfg.DisableHighPrioritySlot)
	require.True(t, cfg.Providers[notifyq.ChannelSMS].Deduplicates)
	require.False(t, cfg.Providers[notifyq.ChannelEmail].Deduplicates, "the setting covers only the gateway")
}

func TestReserveAndRequestEventsReachTheWorker(t *testing.T) {
	t.Parallel()
	cfg := workerConfig(settings.Settings{RateLimitMax: 5, RateLimitReserve: 2, RateLimitWindow: time.Hour, RequestEvents: true})
	require.Equal(t, []notifyq.RateLimit{{Max: 5, Window: time.Hour, Reserve: 2}}, cfg.RateLimits)
	require.True(t, cfg.RequestEvents)
}

func TestWebhooksKeepTheirScheduleWhenTheJobsBackoffChanges(t *testing.T) {
	t.Parallel()
	for fields, replaced := range map[string]bool{
		"":                          false,
		"MAX_RETRY_DELAY_MS=600000": false,
		"BASE_RETRY_DELAY_MS=500":   false,
		"BASE_RETRY_DELAY_MS=500 WEBHOOK_JOB_BACKOFF=true": true,
	} {
		environ := append(strings.Fields(fields), "DATABASE_URL=postgres://localhost/unused", "PROVIDER=mock")
		s, err := settings.Load(environ, settings.Options{Role: settings.RoleWorker})
		require.NoError(t, err)
		require.Equal(t, replaced, webhookRelay(s).Retry.BaseDelay > 0, fields)
	}
}

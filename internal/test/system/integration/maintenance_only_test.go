package integration

import (
	"context"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/notifyq/notifyq"
	"github.com/notifyq/notifyq/internal/test/dbtest"
	"github.com/notifyq/notifyq/notifyqtest"
)

func TestMaintenanceRunsWithoutAProvider(t *testing.T) {
	t.Parallel()
	b := newBundle(t)
	crashed := b.schedule()
	b.crash(1)
	b.expireLeases(crashed)
	expired, due := b.schedule(), b.schedule()
	b.exec(`update @notification_queue set expires_at = now() where id = $1`, expired)
	cfg := b.config(accepting())
	cfg.MaintenanceOnly = true
	_, err := notifyq.NewWorker(b.Pool, cfg)
	require.ErrorContains(t, err, "must be empty when MaintenanceOnly is set")

	cfg.Providers = nil
	w := b.start(cfg)
	b.await(crashed, notifyq.StatusPending)
	b.await(expired, notifyq.StatusFailed)
	require.NoError(t, w.stop())
	require.Zero(t, b.job(due).AttemptCount)
}

func (b *bundle) outboxOnly() notifyq.WorkerConfig {
	cfg := b.config(nil)
	cfg.Providers = nil
	cfg.Publisher = acknowledging()
	cfg.Relay.Topics = "*"
	return cfg
}

func TestWorkerWithOnlyAPublisherPurges(t *testing.T) {
	t.Parallel()
	b := newBundle(t)
	cfg := b.outboxOnly()
	cfg.RecoveryInterval = time.Hour // so the purge must wake it
	b.start(cfg)
	b.awaitRegistered(1)
	b.awaitPublished(b.publish(2, orderedBy("a"), func(e *notifyq.Event) { e.Tenant = "dune" })...)

	_, err := b.client.PurgeTenant(t.Context(), "dune", operator)
	require.NoError(t, err)
	b.health(b.client)

	b.exec(`update @tenant_purges set started_at = now() - interval '1 minute'`)
	require.Eventually(t, func() bool { return b.count("@tenant_purges where finished_at is null") == 0 }, patience, poll)
	require.Zero(t, b.count("@outbox_events"))

	b.schedule()
	health, err := b.client.Health(t.Context(), notifyq.HealthParams{Timeout: patience})
	require.NoError(t, err)
	require.Equal(t, notifyq.HealthCritical, health.Level, "nobody delivers the job")
}

func TestRunDueWithOnlyAPublisherLeavesOtherTenantsJobs(t *testing.T) {
	t.Parallel()
	b := newBundle(t)
	crashed := b.schedule()
	purged := b.schedule(ownedBy("dune"))
	b.crash(2)
	b.expireLeases(crashed, purged)

	expired := b.schedule()
	b.exec(`update @notification_queue set expires_at = now() where id = $1`, expired)
	b.exec(`update @notifications n set expires_at = q.expires_at from @notification_queue q where q.id = n.id`)
	b.publish(2, orderedBy("a"))

	_, err := b.client.PurgeTenant(t.Context(), "dune", operator)
	require.NoError(t, err)
	b.exec(`update @tenant_purges set started_at = now() - interval '1 minute'`)

	ctx, cancel := context.WithTimeout(t.Context(), patience)
	defer cancel()
	require.NoError(t, notifyqtest.RunDue(ctx, b.Pool, dbtest.WithMargins(b.outboxOnly())))

	require.Equal(t, 2, b.count("@outbox_events where published_at is not null"))
	require.Equal(t, notifyq.StatusProcessing, b.job(crashed).Status)
	require.Equal(t, notifyq.StatusPending, b.job(expired).Status)

	left, err := b.Unpurged(t.Context(), "dune")
	require.NoError(t, err)
	require.Empty(t, left)
}

func TestForgottenProviderIsAnErrorDespiteAPublisher(t *testing.T) {
	t.Parallel()
	b := newBundle(t)
	for field, edit := range map[string]func(*notifyq.WorkerConfig){
		"Publisher": func(c *notifyq.WorkerConfig) {
			c.Publisher = nil
			c.Relay.Topics = ""
		},
		"Retention":     func(c *notifyq.WorkerConfig) { c.Retention = time.Hour },
		"RequestEvents": func(c *notifyq.WorkerConfig) { c.RequestEvents = true },
		"RateLimits":    func(c *notifyq.WorkerConfig) { c.RateLimits = []notifyq.RateLimit{{Max: 1, Window: time.Hour}} },
	} {
		cfg := b.outboxOnly()
		edit(&cfg)
		_, err := notifyq.NewWorker(b.Pool, cfg)
		require.ErrorContains(t, err, field)
	}

	require.NoError(t, notifyqtest.RunDue(t.Context(), b.Pool, dbtest.WithMargins(b.outboxOnly())))
	b.schedule()
	require.ErrorContains(t, notifyqtest.RunDue(t.Context(), b.Pool, dbtest.WithMargins(b.outboxOnly())), "jobs are due")
}

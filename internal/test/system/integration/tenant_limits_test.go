package integration

import (
	"errors"
	"math"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/notifyq/notifyq"
	"github.com/notifyq/notifyq/internal/test/dbtest"
	"github.com/notifyq/notifyq/notifyqtest"
	"github.com/notifyq/notifyq/notifyqtype"
)

func TestOnlyOperatorsChangeTenantLimits(t *testing.T) {
	t.Parallel()
	b := newBundle(t)
	limits, ctx := b.client.Limits(), t.Context()
	together(8, func(int) {
		if _, err := limits.Update(ctx, "acme", func(l *notifyq.TenantLimits) { l.Weight++ }, operator); err != nil {
			t.Error(err)
		}
	})
	requireInvalid(t, b.client.ForTenant("acme").Limits().Set(ctx, "acme", notifyq.TenantLimits{}, operator), "Tenant")
	requireInvalid(t, limits.Set(ctx, "", notifyq.TenantLimits{}, operator), "Tenant")
	requireInvalid(t, limits.Set(ctx, "bolt", notifyq.TenantLimits{RatePerSecond: math.NaN()}, operator), "RatePerSecond")
	stored, err := limits.Get(ctx, "acme")
	require.NoError(t, err)
	require.Equal(t, notifyq.TenantLimits{Weight: 8}, stored.TenantLimits)
	require.Equal(t, 8, b.count("@operations where what = 'set_limits' and tenant = 'acme'"))

	b.exec("insert into @tenant_limits (tenant, updated_at, weight) select i, '2000-01-01', 2 from generate_series(1, 100) i")
	_, next, err := limits.List(ctx, "")
	require.NoError(t, err)
	last, next, err := limits.List(ctx, next)
	require.NoError(t, err)
	require.Equal(t, []notifyq.StoredLimits{stored}, last)
	require.Empty(t, next)
}

func TestPausedTenantIsSkippedAndResumesInOrder(t *testing.T) {
	t.Parallel()
	b := newBundle(t)
	b.limitTenant("acme", notifyq.TenantLimits{Paused: true})
	ids := b.scheduleMany(200, ownedBy("acme"))
	b.exec("update @notification_queue set next_attempt_at = '2020-01-01'")
	sent := make(chan string, len(ids)+1)
	cfg := b.config(provider(func(d notifyq.Delivery) error {
		if d.Tenant == "acme" {
			sent <- d.Key.String()
		}
		return nil
	}))
	require.NoError(t, notifyqtest.RunDue(t.Context(), b.Pool, dbtest.WithMargins(cfg)))
	cfg.Concurrency = 1
	b.start(cfg)
	lastWrite := func() time.Time {
		for _, other := range []string{"", "bolt", "", "bolt"} {
			b.await(b.schedule(ownedBy(other)), notifyq.StatusSent)
		}
		return one[time.Time](b, "select max(updated_at) from @notification_queue")
	}
	before := lastWrite()
	ids = append(ids, b.schedule(ownedBy("acme")))
	require.Equal(t, b.job(ids[200]).CreatedAt, lastWrite().UTC())
	require.Equal(t, 1, b.count("@notification_queue where updated_at > $1", before), "no job is claimed again")
	require.Empty(t, sent)

	codes, cause := b.causes(ids[0], notifyqtype.CauseTenantPaused)
	require.NotContains(t, codes, notifyqtype.CauseNext)
	require.Equal(t, "notifyq limits resume acme", cause.Command)
	for _, c := range []*notifyq.Client{b.client, b.client.ForTenant("acme")} {
		stats, err := c.Stats(t.Context())
		require.NoError(t, err)
		require.Zero(t, stats.QueueLag)
		health, err := c.Health(t.Context(), notifyq.HealthParams{Timeout: patience})
		require.NoError(t, err)
		require.Zero(t, health.Channels[0].Lag)
	}

	b.limitTenant("acme", notifyq.TenantLimits{})
	b.awaitCount(notifyq.StatusSent, len(ids)+8)
	for _, id := range ids {
		require.Equal(t, id.String(), <-sent)
	}
	require.Equal(t, 1, b.job(ids[0]).AttemptCount)
}

func TestTenantPauseUsesNoRetryTime(t *testing.T) {
	t.Parallel()
	b := newBundle(t)
	byTime := func(n *notifyq.Notification) { n.MaxAttempts = notifyq.DefaultMaxAttempts }
	paused, other := b.schedule(ownedBy("acme"), byTime), b.schedule(ownedBy("bolt"), byTime)
	b.limitTenant("acme", notifyq.TenantLimits{Paused: true})
	b.exec("update @notification_queue set tried_since = now() - interval '49 hours', next_attempt_at = now() - interval '48 hours'")
	b.limitTenant("acme", notifyq.TenantLimits{})
	b.start(b.config(provider(func(d notifyq.Delivery) error {
		if d.Attempt <= 2 {
			return errors.New("unavailable")
		}
		return nil
	})))
	b.await(paused, notifyq.StatusSent)
	b.await(other, notifyq.StatusDeadLettered)
}

package integration

import (
	"context"
	"errors"
	"slices"
	"sync"
	"testing"
	"time"

	"github.com/google/uuid"
	"github.com/stretchr/testify/require"

	"github.com/notifyq/notifyq"
	"github.com/notifyq/notifyq/internal/store"
	"github.com/notifyq/notifyq/internal/test/level"
	"github.com/notifyq/notifyq/notifyqtype"
)

func (b *bundle) meter(rate float64, quota notifyq.Quota) {
	b.t.Helper()
	err := b.client.Limits().Set(b.t.Context(), "acme",
		notifyq.TenantLimits{RatePerSecond: rate, Quotas: map[notifyq.Channel]notifyq.Quota{"EMAIL": quota}}, operator)
	require.NoError(b.t, err)
}

func (b *bundle) usageOf(c *notifyq.Client, p notifyq.UsageParams) (all []notifyq.DailyUsage) {
	b.t.Helper()
	for {
		page, err := c.Usage(b.t.Context(), p)
		require.NoError(b.t, err)
		if all, p.Cursor = append(all, page.Items...), page.Next; p.Cursor == "" {
			return all
		}
	}
}

// awaitDelay waits until a job has the given cause, and returns its Until.
func (b *bundle) awaitDelay(id uuid.UUID, code notifyq.CauseCode) (until time.Time) {
	b.t.Helper()
	b.awaitJob(id, func(notifyq.Job) bool {
		why, err := b.client.Explain(b.t.Context(), id)
		require.NoError(b.t, err)
		return slices.ContainsFunc(why.Causes, func(c notifyq.Cause) bool { until = c.Until; return c.Code == code })
	})
	return until
}

func TestUsageSurvivesCompactionErasureAndRetention(t *testing.T) {
	t.Parallel()
	b, today := bundleAtMidnight(t)
	today = today.UTC()
	b.scheduleMany(3, addressed("a b", "ada@example.test"))
	b.scheduleMany(2, ownedBy("c"))
	b.schedule()
	b.exec(`insert into @tenant_usage values (7, $1::date - 1, 'c', 'SMS'), (10, $1::date, 'c', 'EMAIL')`, today)
	w := b.run(accepting())
	b.awaitCount(notifyq.StatusSent, 6)
	require.NoError(t, w.drain())
	want := []notifyq.DailyUsage{
		{Day: today.AddDate(0, 0, -1), Tenant: "c", Channel: "SMS", Sent: 7},
		{Day: today, Tenant: "a b", Channel: "EMAIL", Sent: 3},
		{Day: today, Tenant: "c", Channel: "EMAIL", Sent: 12},
	}
	require.Equal(t, want, b.usageOf(b.client, notifyq.UsageParams{Limit: 1}))

	b.erased(notifyq.EraseParams{Recipient: "ada@example.test"})
	_, err := b.store.PruneJobs(t.Context(), b.Pool, uuid.Nil, -time.Second, 10)
	require.NoError(t, err)
	_, err = b.store.CompactUsage(t.Context(), b.Pool, new(store.UsageCompaction), 10)
	require.NoError(t, err)
	require.Zero(t, b.count("@notifications")+b.count("@tenant_usage_log"))
	require.Equal(t, want, b.usageOf(b.client, notifyq.UsageParams{}))
	require.Equal(t, want[1:], b.usageOf(b.client, notifyq.UsageParams{From: today, To: today}))
	require.Equal(t, want[:1], b.usageOf(b.client, notifyq.UsageParams{Channel: "SMS"}))
	require.Equal(t, want[1:2], b.usageOf(b.client.ForTenant("a b"), notifyq.UsageParams{}))
	require.Empty(t, b.usageOf(b.client.ForTenant(""), notifyq.UsageParams{}))
	for field, p := range map[string]notifyq.UsageParams{
		"Tenant": {Tenant: "c"}, "Channel": {Channel: "\x00"}, "Limit": {Limit: 1001}, "Cursor": {Cursor: "x"},
		"From": {From: today.AddDate(9000, 0, 0)}, "To": {From: today, To: today.Add(-1)},
	} {
		_, err := b.client.ForTenant("a b").Usage(t.Context(), p)
		requireInvalid(t, err, field)
	}
}

func TestQuotaIsExactAcrossTenWorkers(t *testing.T) {
	t.Parallel()
	b, today := bundleAtMidnight(t)
	b.meter(0, notifyq.Quota{Daily: 100})
	b.scheduleMany(250, ownedBy("acme"))
	var mu sync.Mutex
	calls, delivered := 0, map[uuid.UUID]bool{}
	p := provider(func(d notifyq.Delivery) error {
		mu.Lock()
		defer mu.Unlock()
		calls++
		switch first := d.Attempt == 1; {
		case first && calls%20 == 0:
			return notifyq.Permanent(errors.New("rejected"))
		case first && calls%20 == 7:
			return errors.New("try again")
		case first && calls%20 == 14:
			delivered[d.Key] = true
			return notifyq.Ambiguous(errors.New("lost response"))
		}
		delivered[d.Key] = true
		return nil
	})
	var workers []*runningWorker
	for range 10 {
		workers = append(workers, b.run(p))
	}
	b.awaitCount(notifyq.StatusSent, 100)
	require.WithinDuration(t, today.Add(24*time.Hour), b.awaitDelay(b.schedule(ownedBy("acme")), notifyqtype.CauseTenantQuota), 0)
	b.await(b.schedule(ownedBy("other")), notifyq.StatusSent)
	b.meter(0, notifyq.Quota{Monthly: 150})
	b.awaitCount(notifyq.StatusSent, 151)
	for _, w := range workers {
		require.NoError(t, w.drain())
	}
	require.Len(t, delivered, 151)
	require.EqualValues(t, 150, b.usageOf(b.client, notifyq.UsageParams{Tenant: "acme"})[0].Sent)
}

func TestQuotaIsKeptForTheJobsOfACrashedWorker(t *testing.T) {
	t.Parallel()
	b, _ := bundleAtMidnight(t)
	b.meter(0, notifyq.Quota{Daily: 3})
	ids, called := b.scheduleMany(3, ownedBy("acme")), make(chan struct{}, 3)
	cfg := b.config(notifyq.ProviderFunc(func(ctx context.Context, _ notifyq.Delivery) (notifyq.Receipt, error) {
		called <- struct{}{}
		<-ctx.Done()
		return notifyq.Receipt{}, ctx.Err()
	}))
	cfg.ShutdownTimeout = time.Millisecond
	w := b.start(cfg)
	for range ids {
		<-called
	}
	require.ErrorIs(t, w.drain(), notifyq.ErrDrainTimeout)
	b.scheduleMany(500, ownedBy("acme"))
	b.scheduleMany(500, ownedBy("acme"), withPriority(notifyq.PriorityHigh))
	b.expireLeases(ids...)
	c := accepting()
	w = b.run(c)
	for _, id := range ids {
		b.await(id, notifyq.StatusSent)
	}
	require.NoError(t, w.drain())
	require.Len(t, c.all(), 3)
}

func TestQuotaAndRateAreNotUsedByDroppedJobs(t *testing.T) {
	t.Parallel()
	b, _ := bundleAtMidnight(t)
	b.setNews(newsPerHour(1, true))
	w := b.run(accepting())
	b.await(b.schedule(ownedBy("acme"), asNews), notifyq.StatusSent)
	require.NoError(t, w.drain())
	b.meter(0.001, notifyq.Quota{Daily: 2})
	b.scheduleMany(3, ownedBy("acme"), asNews)
	ids := b.scheduleMany(2, ownedBy("acme"))
	b.run(accepting())
	b.awaitCount(notifyq.StatusSent, 2)
	if b.job(ids[1]).Status == notifyq.StatusSent { // either can be first
		ids[0], ids[1] = ids[1], ids[0]
	}
	require.Equal(t, notifyq.StatusSent, b.job(ids[0]).Status)
	b.awaitDelay(ids[1], notifyqtype.CauseTenantQuota)
}

func TestTenantRateServesHighJobsFirst(t *testing.T) {
	level.Slow(t)
	t.Parallel()
	b, c := newBundle(t), accepting()
	b.meter(0.001, notifyq.Quota{})
	ids := b.scheduleMany(200, ownedBy("acme"))
	for range 3 {
		b.run(c)
	}
	b.awaitCount(notifyq.StatusSent, 1)
	require.Greater(t, time.Until(b.awaitDelay(ids[199], notifyqtype.CauseTenantRate)), 10*time.Minute)
	urgent := b.scheduleMany(30, ownedBy("acme"), withPriority(notifyq.PriorityHigh))
	raised := time.Now()
	b.meter(20, notifyq.Quota{})
	for _, id := range urgent {
		require.Equal(t, 1, b.await(id, notifyq.StatusSent).AttemptCount)
	}
	sent := c.all()
	require.LessOrEqual(t, float64(len(sent)), 12+20*time.Since(raised).Seconds())
	normal := slices.DeleteFunc(sent[:31], func(d notifyq.Delivery) bool { return d.Priority == notifyq.PriorityHigh })
	require.Less(t, len(normal), 16)
}

func TestNewQuotaAppliesToTheNextJob(t *testing.T) {
	t.Parallel()
	b, _ := bundleAtMidnight(t)
	b.meter(0, notifyq.Quota{})
	c := accepting()
	w := b.run(c)
	b.await(b.schedule(ownedBy("acme")), notifyq.StatusSent) // the worker has just cached the limits
	b.meter(0, notifyq.Quota{Daily: 3})
	b.scheduleMany(20, ownedBy("acme"))
	require.Eventually(t, func() bool { return len(c.all()) >= 3 }, patience, poll)
	b.await(b.schedule(ownedBy("other")), notifyq.StatusSent)
	require.NoError(t, w.drain())
	require.Len(t, c.all(), 4)
}

func TestLagUnderAQuotaStartsWithItsPeriod(t *testing.T) {
	t.Parallel()
	b, today := bundleAtMidnight(t)
	b.meter(5, notifyq.Quota{Daily: 3})
	b.schedule(ownedBy("acme"))
	b.exec("update @notification_queue set next_attempt_at = $1", today.Add(-12*time.Hour))
	stats, err := b.client.Stats(t.Context())
	require.NoError(t, err)
	require.Positive(t, stats.QueueLag, "limits that are not reached do not hide lag")
	require.Less(t, stats.QueueLag, time.Hour)
}

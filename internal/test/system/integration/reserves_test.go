package integration

import (
	"fmt"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/notifyq/notifyq"
	"github.com/notifyq/notifyq/internal/test/dbtest"
	"github.com/notifyq/notifyq/notifyqtest"
	"github.com/notifyq/notifyq/notifyqtype"
)

func TestReserveKeepsARecipientsSlotsForLoginCodes(t *testing.T) {
	t.Parallel()
	b, c := newBundle(t), accepting()
	cfg := b.config(c)
	cfg.RateLimits = []notifyq.RateLimit{{Max: 5, Window: time.Hour, Reserve: 2}}
	b.start(cfg)
	ada := addressed("", "ada@example.test")
	await := func(sent, booked int) {
		t.Helper()
		require.Eventually(t, func() bool { return b.count("@rate_limit_reservations where booked") == booked }, patience, poll)
		b.awaitCount(notifyq.StatusSent, sent)
	}
	b.scheduleMany(5, ada)
	await(3, 2)
	b.scheduleMany(3, ada, withPriority(notifyq.PriorityHigh))
	await(5, 3)
	for _, d := range c.all()[3:] {
		require.Equal(t, notifyq.PriorityHigh, d.Priority)
	}
}

func TestReserveKeepsPartOfAQuota(t *testing.T) {
	t.Parallel()
	b, _ := bundleAtMidnight(t)
	b.meter(0, notifyq.Quota{Daily: 5, Reserve: 2})
	b.scheduleMany(20, ownedBy("acme"))
	c := accepting()
	w := b.run(c)
	b.awaitCount(notifyq.StatusSent, 3)
	b.awaitDelay(b.schedule(ownedBy("acme")), notifyqtype.CauseTenantQuota)
	b.await(b.schedule(ownedBy("acme"), withPriority(notifyq.PriorityHigh)), notifyq.StatusSent)
	require.NoError(t, w.drain())

	lag := func() time.Duration {
		stats, err := b.client.Stats(t.Context())
		require.NoError(t, err)
		return stats.QueueLag
	}
	require.Zero(t, lag(), "the ordinary jobs wait for the quota")
	b.scheduleMany(3, ownedBy("acme"), withPriority(notifyq.PriorityHigh))
	require.Positive(t, lag(), "a HIGH job waits only for a worker")
	w = b.run(c)
	b.awaitCount(notifyq.StatusSent, 5)
	b.awaitDelay(b.schedule(ownedBy("acme"), withPriority(notifyq.PriorityHigh)), notifyqtype.CauseTenantQuota)
	require.NoError(t, w.drain())
	require.Len(t, c.all(), 5)
	require.Equal(t, notifyq.PriorityHigh, c.all()[4].Priority)
}

func TestRunDueSendsHighJobsFromAQuotasReserve(t *testing.T) {
	t.Parallel()
	b, _ := bundleAtMidnight(t)
	b.meter(0, notifyq.Quota{Daily: 2, Reserve: 1})
	c := accepting()
	for i, priority := range []notifyq.Priority{notifyq.PriorityNormal, notifyq.PriorityHigh} {
		b.scheduleMany(2, ownedBy("acme"), withPriority(priority))
		require.NoError(t, notifyqtest.RunDue(t.Context(), b.Pool, dbtest.WithMargins(b.config(c))))
		require.Len(t, c.all(), i+1)
	}
}

func TestReserveKeepsPartOfABacklogOnEveryPath(t *testing.T) {
	t.Parallel()
	b := newBundle(t)
	for tenant, schedule := range b.schedulingPaths() {
		expect := func(key string, priority notifyq.Priority, want string) {
			t.Helper()
			n := tenantJob(tenant, key)
			n.Priority = priority
			require.Equal(t, want, schedule(n), "%s: %s", tenant, key)
		}
		b.limitTenant(tenant, notifyq.TenantLimits{Backlog: 3, BacklogReserve: 2})
		expect("first", notifyq.PriorityLow, "stored")
		expect("second", notifyq.PriorityNormal, "backlog_full")
		expect("code 1", notifyq.PriorityHigh, "stored")
		expect("code 2", notifyq.PriorityHigh, "stored")
		expect("code 3", notifyq.PriorityHigh, "backlog_full")
		expect("first", notifyq.PriorityLow, "replayed")
	}
}

func TestReserveOfABacklogHoldsWithinOneStatement(t *testing.T) {
	t.Parallel()
	b := newBundle(t)
	requests := []struct {
		key, want      string
		high, fallback bool
	}{
		{key: "a", want: "stored"},
		{key: "a", want: "replayed"},
		{key: "b", want: "backlog_full", fallback: true},
		{key: "c", want: "stored"},
		{key: "d", want: "backlog_full"},
		{key: "e", want: "stored", high: true},
		{key: "f", want: "backlog_full"},
		{key: "g", want: "stored", high: true},
		{key: "h", want: "backlog_full", high: true},
	}
	var batch []notifyq.Notification
	var bodies []map[string]any
	var want, fromGo []string
	for _, r := range requests {
		n := tenantJob("go", r.key)
		body := map[string]any{"tenant": "sql", "idempotencyKey": r.key, "channel": n.Channel, "recipient": n.Recipient, "payload": n.Payload}
		if r.high {
			n.Priority, body["priority"] = notifyq.PriorityHigh, "HIGH"
		}
		if r.fallback {
			n.Fallback = &notifyq.Fallback{Channel: "PUSH", Recipient: "device", Payload: n.Payload}
			body["fallback"] = map[string]any{"channel": "PUSH", "recipient": "device", "payload": n.Payload}
		}
		batch = append(batch, n)
		bodies = append(bodies, body)
		want = append(want, r.want)
	}
	b.limitTenant("go", notifyq.TenantLimits{Backlog: 4, BacklogReserve: 2})
	b.limitTenant("sql", notifyq.TenantLimits{Backlog: 4, BacklogReserve: 2})
	results, err := b.client.ScheduleMany(t.Context(), batch)
	require.NoError(t, err)
	for _, s := range results {
		fromGo = append(fromGo, schedulingResult(s))
	}
	require.Equal(t, want, fromGo)
	require.Equal(t, want, one[[]string](b, `select array(`+schedulingResultSQL+`jsonb_array_elements($1) r, @try_schedule_json(r))`, bodies))
}

// Release 0.3.0 writes the limit and leaves the reserve's column unchanged.
func TestReserveIsIgnoredAboveALoweredBacklog(t *testing.T) {
	t.Parallel()
	b := newBundle(t)
	for tenant, schedule := range b.schedulingPaths() {
		b.limitTenant(tenant, notifyq.TenantLimits{Backlog: 10, BacklogReserve: 2, Horizon: time.Hour})
		for i, backlog := range []int{2, 0} {
			b.exec("update @tenant_limits set backlog = $2 where tenant = $1", tenant, backlog)
			require.Equal(t, "stored", schedule(tenantJob(tenant, fmt.Sprint(i))), tenant)
		}
		stored, err := b.client.Limits().Update(t.Context(), tenant, func(l *notifyq.TenantLimits) { l.Backlog = 10 }, operator)
		require.NoError(t, err)
		require.Zero(t, stored.BacklogReserve)
	}
}

func TestReserveMustBeBelowItsLimit(t *testing.T) {
	t.Parallel()
	b := newBundle(t)
	limits := b.client.Limits()
	for _, l := range []notifyq.TenantLimits{{BacklogReserve: 1}, {Backlog: 2, BacklogReserve: 2}, {Backlog: 2, BacklogReserve: -1}} {
		requireInvalid(t, limits.Set(t.Context(), "acme", l, operator), "BacklogReserve")
	}
	type quotas = map[notifyq.Channel]notifyq.Quota
	for _, q := range []notifyq.Quota{{Reserve: 1}, {Daily: 2, Reserve: -1}, {Daily: 2, Monthly: 9, Reserve: 2}, {Monthly: 2, Reserve: 2}} {
		requireInvalid(t, limits.Set(t.Context(), "acme", notifyq.TenantLimits{Quotas: quotas{"SMS": q}}, operator), "Quotas")
	}

	want := notifyq.TenantLimits{Backlog: 2, BacklogReserve: 1, Quotas: quotas{"SMS": {Monthly: 2, Reserve: 1}}}
	b.limitTenant("acme", want)
	stored, err := limits.Update(t.Context(), "acme", func(*notifyq.TenantLimits) {}, operator)
	require.NoError(t, err)
	require.Equal(t, want, stored.TenantLimits)
	const reserved = `@tenant_limits where jsonb_path_exists(quotas, '$.*.reserve')`
	require.Equal(t, 1, b.count(reserved))

	stored, err = limits.Update(t.Context(), "acme", func(l *notifyq.TenantLimits) { l.Backlog, l.Quotas["SMS"] = 0, notifyq.Quota{Reserve: 1} }, operator)
	require.NoError(t, err)
	require.Zero(t, stored.TenantLimits, "a reserve is removed with its limit")
	require.Zero(t, b.count(reserved))
}

func TestRefundedTokenServesAnotherWorker(t *testing.T) {
	t.Parallel()
	b := newBundle(t)
	b.setNews(newsPerHour(1, true))
	w := b.run(accepting())
	b.await(b.schedule(ownedBy("acme"), asNews), notifyq.StatusSent)
	b.meter(0.001, notifyq.Quota{})
	b.await(b.schedule(ownedBy("acme"), asNews), notifyq.StatusCancelled)
	require.Eventually(t, func() bool { return b.count("@tenant_rates where tokens >= 1") == 1 }, patience, poll)
	require.NoError(t, w.drain())
	id := b.schedule(ownedBy("acme"))
	b.run(accepting())
	b.await(id, notifyq.StatusSent)
	b.awaitDelay(b.schedule(ownedBy("acme")), notifyqtype.CauseTenantRate)
}

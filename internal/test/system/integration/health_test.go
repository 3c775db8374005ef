package integration

import (
	"context"
	"fmt"
	"math/rand/v2"
	"slices"
	"sync/atomic"
	"testing"
	"time"

	"github.com/google/uuid"
	"github.com/jackc/pgx/v5"
	"github.com/jackc/pgx/v5/pgxpool"
	"github.com/stretchr/testify/require"
	"pgregory.net/rapid"

	"github.com/notifyq/notifyq"
	"github.com/notifyq/notifyq/internal/engine/testmode"
	"github.com/notifyq/notifyq/internal/store"
	"github.com/notifyq/notifyq/internal/test/dbtest"
	"github.com/notifyq/notifyq/internal/test/webhooktest"
)

// idleWorker registers a running EMAIL worker that never claims a job.
func (b *bundle) idleWorker() {
	b.exec(`insert into @workers (id, lock_key, beats, draining, name, version, channels, left_alone, left_until, left_for, seen_at)
		values (gen_random_uuid(), 1, true, false, 'idle', '', '{EMAIL}', '{}', '{}', '{}', now() + interval '1 hour')`)
}

// health requires exactly the given problems, each as "level code".
func (b *bundle) health(c *notifyq.Client, want ...string) notifyq.Health {
	b.t.Helper()
	h, err := c.Health(b.t.Context(), notifyq.HealthParams{Timeout: patience})
	require.NoError(b.t, err)
	var got []string
	for _, p := range h.Problems {
		got = append(got, fmt.Sprint(p.Level, " ", p.Code))
	}
	require.Equal(b.t, want, got, "%+v", h.Problems)
	require.Equal(b.t, want == nil, h.Level == notifyq.HealthOK)
	return h
}

func ownedBy(tenant string) func(*notifyq.Notification) {
	return func(n *notifyq.Notification) { n.Tenant = tenant }
}

func TestHealthIsNeverOKWhileADueJobIsStuck(t *testing.T) {
	t.Parallel()
	b := newBundle(t)
	b.idleWorker()
	tenants := []string{"", "acme", "zeta"}
	var jobs []notifyq.Job
	for _, tenant := range tenants {
		for _, priority := range []notifyq.Priority{notifyq.PriorityLow, notifyq.PriorityHigh, notifyq.PriorityHigh} {
			jobs = append(jobs, b.job(b.schedule(ownedBy(tenant), func(n *notifyq.Notification) { n.Priority = priority })))
		}
	}
	b.health(b.client)
	rapid.Check(t, func(t *rapid.T) {
		// Conditions that are problems in themselves are rare, so that most cases depend on finding the job.
		rarely := func(label string) bool { return rapid.IntRange(0, 7).Draw(t, label) == 5 }
		job := rapid.SampledFrom(jobs).Draw(t, "job")
		b.exec(`delete from @holds; delete from @channel_states; update @notification_queue set next_attempt_at = now() + interval '1 day'`)
		b.exec(`update @workers set draining = $1`, rarely("draining"))
		b.exec(`insert into @channel_states (channel, paused_at) select 'EMAIL', now() where $1`, rarely("paused"))
		if job.Tenant != "" {
			b.limitTenant(job.Tenant, notifyq.TenantLimits{Paused: rapid.Bool().Draw(t, "tenant paused")})
		}
		for range rapid.IntRange(0, 3).Draw(t, "holds") {
			b.exec(`insert into @holds (channel, open, kind, tenant, destination, recipient, cause, wide, job_id, since, probe_at, retry_at, expires_at)
				values ('EMAIL', $1, $2::int, case when $2 in (3, 5) then '' else $3 end, case when $2 <= 3 then 'a.test' else '' end, ($2 = 1)::int,
				        'throttled', false, gen_random_uuid(), now(), now(), now(), now() + interval '1 hour') on conflict do nothing`,
				rarely("open"), rapid.IntRange(1, 5).Draw(t, "kind"), rapid.SampledFrom(tenants).Draw(t, "held"))
		}
		b.exec(`update @notification_queue set next_attempt_at = now() - $2 * interval '1 second', subqueue = $3 where id = $1`,
			job.ID, rapid.IntRange(61, 1e6).Draw(t, "seconds"), rapid.SampledFrom([]string{"", "a.test", "a.test#1"}).Draw(t, "subqueue"))
		if rapid.IntRange(0, 2).Draw(t, "claimed") == 2 {
			b.hold(job.ID)
			defer b.letGo(job.ID)
			b.exec(`update @notification_queue set locked_at = next_attempt_at, leased_until = next_attempt_at where id = $1`, job.ID)
		}
		for _, c := range []*notifyq.Client{b.client, b.client.ForTenant(job.Tenant)} {
			h, err := c.Health(t.Context(), notifyq.HealthParams{Timeout: patience})
			require.NoError(t, err)
			require.Contains(t, []notifyq.HealthLevel{notifyq.HealthWarning, notifyq.HealthCritical}, h.Level)
		}
	})
}

func TestHealthReportsJobsThatWaitForTenantLimits(t *testing.T) {
	t.Parallel()
	b := newBundle(t)
	b.idleWorker()
	b.limitTenant("acme", notifyq.TenantLimits{Paused: true})
	b.limitTenant("bolt", notifyq.TenantLimits{Quotas: map[notifyq.Channel]notifyq.Quota{"EMAIL": {Monthly: 1}}})
	b.limitTenant("core", notifyq.TenantLimits{RatePerSecond: 0.001})
	for _, tenant := range []string{"acme", "bolt", "core"} {
		b.scheduleMany(4, ownedBy(tenant))
	}
	worker := b.start(b.config(provider(func(notifyq.Delivery) error { return nil })))
	b.awaitCount(notifyq.StatusSent, 2)
	require.NoError(t, worker.stop())
	b.health(b.client.ForTenant("acme"), "warning tenant_paused")

	b.exec(`update @notification_queue set next_attempt_at = now() - interval '1 hour' * case tenant when 'acme' then 3 when 'bolt' then 2 else 1 end`)
	problems := b.health(b.client, "warning tenant_paused", "warning tenant_limited", "warning tenant_limited").Problems
	require.Equal(t, "notifyq limits resume acme", problems[0].Command)
	require.Contains(t, problems[1].Text, "bolt has used its EMAIL quota")
	require.Contains(t, problems[2].Text, "core are waiting for its rate limit")
	require.Empty(t, b.health(b.client.ForTenant("acme"), "warning tenant_paused").Problems[0].Command)
	b.health(b.client.ForTenant("bolt"), "warning tenant_limited")
	b.health(b.client.ForTenant("zeta"))
}

func TestHealthAndExplainReportACallThatHangs(t *testing.T) {
	t.Parallel()
	b := newBundle(t)
	b.idleWorker()
	hanging := b.schedule()
	waiting := b.schedule()
	claimedAgo := func(d time.Duration) {
		b.exec(`update @notification_queue set status = $2, attempt_count = 1, first_attempt_at = now(), claim_token = gen_random_uuid(),
			locked_by = 'idle', locked_at = now() - $3::interval, leased_until = now() + interval '1 hour' where id = $1`, hanging, store.StatusProcessing, d)
	}
	advice := func(id uuid.UUID) string {
		explained, err := b.client.Explain(t.Context(), id)
		require.NoError(t, err)
		return explained.Causes[0].Do
	}
	claimedAgo(0)
	b.health(b.client)
	require.Contains(t, advice(waiting), "another worker")

	claimedAgo(61 * time.Second)
	problem := b.health(b.client, "warning jobs_stalled").Problems[0]
	require.Equal(t, hanging, problem.JobID)
	for _, do := range []string{problem.Do, advice(hanging), advice(waiting)} {
		require.Contains(t, do, "not responding")
		require.NotContains(t, do, "another worker")
	}
}

func TestHealthQuotesTheErrorOfRetryingJobsOnlyToTheirTenant(t *testing.T) {
	t.Parallel()
	b := newBundle(t)
	b.idleWorker()
	for range 3 {
		b.schedule(ownedBy("acme"))
	}
	b.exec(`update @notification_queue set last_error = $1`, "ann@example.com needs smtps://")
	for _, client := range []*notifyq.Client{b.client, b.client.ForTenant("acme")} {
		require.Contains(t, b.health(client, "warning channel_failing").Problems[0].Text, `Last error: "* needs smtps://".`)
	}
	b.health(b.client.ForTenant("zeta"))
}

func TestHealthReportsASingleJobWithAnAccountError(t *testing.T) {
	t.Parallel()
	b := newBundle(t)
	b.idleWorker()
	b.schedule()
	b.exec(`update @notification_queue set last_error = 'add a login'`)
	b.health(b.client)
	b.exec(`update @notification_queue set refused_at = now()`)
	require.Contains(t, b.health(b.client, "warning channel_failing").Problems[0].Text, "add a login")
}

func TestHealthReportsLockedTables(t *testing.T) {
	t.Parallel()
	b := newBundle(t)
	b.idleWorker()
	b.inTx(pgx.ReadCommitted, func(tx pgx.Tx) {
		_, err := tx.Exec(t.Context(), b.sql(`lock @notification_queue in exclusive mode`)) // reads still work
		require.NoError(t, err)
		require.Contains(t, b.health(b.client, "warning writes_blocked").Problems[0].Text, "notification_queue")
		_, err = tx.Exec(t.Context(), b.sql(`lock @notification_queue`))
		require.NoError(t, err)
		for _, c := range []*notifyq.Client{b.client, b.client.ForTenant("acme")} {
			h, _ := c.Health(t.Context(), notifyq.HealthParams{Timeout: 500 * time.Millisecond})
			require.Equal(t, notifyq.HealthUnknown, h.Level)
			require.Contains(t, h.Unchecked, "channels")
		}
	})
	b.health(b.client)
}

func TestHealthIsUnknownWithoutADatabase(t *testing.T) {
	t.Parallel()
	b := newBundle(t)
	pool := b.newPool()
	pool.Close()
	h, err := b.newClient(pool, notifyq.ClientConfig{}).Health(t.Context(), notifyq.HealthParams{})
	require.Error(t, err)
	require.Equal(t, notifyq.HealthUnknown, h.Level)
	require.Len(t, h.Problems, 1, "workers that could not be read are not reported as missing")
	_, err = b.client.Health(t.Context(), notifyq.HealthParams{LagWarning: -1})
	requireInvalid(t, err, "LagWarning")
}

func TestHealthSeparatesAHeldTenantFromItsChannel(t *testing.T) {
	t.Parallel()
	b := newBundle(t)
	b.idleWorker()
	acme, zeta := b.client.ForTenant("acme"), b.client.ForTenant("zeta")
	b.HoldTenant(t, "acme", b.scheduleMany(3, ownedBy("acme"))[0])
	b.schedule(ownedBy("zeta"))
	b.exec(`update @notification_queue set next_attempt_at = now() + interval '1 hour' * case tenant when 'acme' then -1 else 1 end`)
	channel := b.health(b.client, "warning jobs_held").Channels[0]
	require.GreaterOrEqual(t, channel.Lag, time.Hour)
	require.Zero(t, channel.ReadyLag)
	require.Equal(t, 3, b.health(acme, "critical channel_lagging", "warning jobs_held").Channels[0].Due)
	require.Zero(t, b.health(zeta).Channels[0].Due)

	b.exec(`update @notification_queue set next_attempt_at = now() - interval '11 minutes' where tenant = 'zeta'`)
	b.health(b.client, "critical channel_lagging", "warning jobs_held")

	require.NoError(t, b.client.PauseChannel(t.Context(), "EMAIL", notifyq.Operation{Actor: "canary", Reason: "canary"}))
	require.NotRegexp(t, "canary|acme|idle|notifyq resume", fmt.Sprint(b.health(zeta, "warning channel_paused")))
}

func TestHealthReportsFailingJobsAndEvents(t *testing.T) {
	t.Parallel()
	b := newBundle(t)
	b.health(b.client, "critical no_worker")
	b.idleWorker()
	ids := b.scheduleMany(300, ownedBy("acme"))
	b.exec(`update @notification_queue set last_error = '451', next_attempt_at = now() + interval '1 hour'`)
	b.health(b.client, "warning channel_failing")
	b.end(notifyq.StatusFailed, notifyq.ReasonRefused, ids...)
	for _, c := range []*notifyq.Client{b.client, b.client.ForTenant("acme")} {
		require.Equal(t, 300, b.health(c, "critical channel_failing", "warning jobs_failed").Problems[1].Count)
	}
	b.health(b.client.ForTenant(""))
	b.exec(`update @notification_outcomes set finished_at = now() - interval '61 minutes' where id <> $1`, ids[0])
	require.Equal(t, 1, b.health(b.client, "warning jobs_failed").Problems[0].Count)
	for _, reason := range []string{notifyq.ReasonAmbiguous, notifyq.ReasonExpired} {
		b.exec(`update @notification_outcomes set reason = $1, last_error = 'timeout'`, reason)
		require.Empty(t, b.health(b.client, "warning jobs_failed").Problems[0].Command, reason)
	}

	b.publish(1)
	b.exec(`update @outbox_events set failure_count = 3, next_attempt_at = now() - interval '1 hour'`)
	b.park(2, "default", notifyq.ParkedExhausted)
	b.health(b.client, "warning events_failing", "warning events_lagging", "warning events_parked", "warning jobs_failed")
}

func TestHealthReportsCircuitsOncePerCause(t *testing.T) {
	t.Parallel()
	b := newBundle(t)
	b.idleWorker()
	id := b.schedule()
	for _, tenant := range []string{"", "acme", "zeta"} {
		b.HoldTenant(t, tenant, id)
	}
	b.exec(`update @workers set left_alone = '{EMAIL}', left_until = array[now()], left_for = array[$1::uuid]`, id)
	problems := b.health(b.client, "warning circuit_open", "warning jobs_held").Problems
	require.Equal(t, id, problems[0].JobID)
	require.Contains(t, problems[1].Text, "The same applies to 1 other tenant.")
	b.idleWorker() // its circuit is closed
	b.health(b.client, "warning jobs_held")
}

func TestHealthReportsFailoverAsAWarning(t *testing.T) {
	t.Parallel()
	b := newBundle(t)
	b.idleWorker()
	b.HoldTenant(t, "acme", b.schedule(ownedBy("acme")))
	b.exec(`update @holds set provider = 'ses', failed_over = true`)
	require.Regexp(t, "provider ses.*another provider", b.health(b.client, "warning failed_over").Problems[0].Text)
	b.exec(`update @notification_queue set next_attempt_at = now() - interval '1 hour'`)
	b.health(b.client, "critical channel_lagging", "warning failed_over")
	b.health(b.client.ForTenant("acme"), "critical channel_lagging")
}

func TestHealthDatesFrozenAndKilledWorkers(t *testing.T) {
	t.Parallel()
	b := newBundle(t)
	b.idleWorker()
	conn, err := pgx.ConnectConfig(t.Context(), b.Pool.Config().ConnConfig)
	require.NoError(t, err)
	defer conn.Close(context.WithoutCancel(t.Context()))
	key, frozenAt := rand.Int64(), one[time.Time](b, `select date_trunc('second', now() - interval '9 minutes')`).UTC()
	b.exec(`insert into @workers (id, lock_key, beats, draining, name, version, channels, left_alone, left_until, left_for, seen_at)
		values (gen_random_uuid(), $1, false, false, 'w', '', '{EMAIL}', '{}', '{}', '{}', now() - interval '2 hours')`, key)
	require.NoError(t, store.HoldLock(t.Context(), conn, key))

	_, err = conn.Exec(t.Context(), `select pg_advisory_lock_shared($1, $2), set_config('notifyq.pulse', $2::text, false)`, int32(key), int32(frozenAt.Unix()))
	require.NoError(t, err)
	b.sweepFleet(time.Second)
	p := b.health(b.client, "warning workers_offline").Problems[0]
	require.Equal(t, "1 worker stopped responding: w.", p.Text)
	require.Equal(t, frozenAt, p.Since)

	require.NoError(t, store.Heartbeat(t.Context(), conn))
	require.Equal(t, 2, b.count(`pg_locks where locktype = 'advisory' and pid = $1`, conn.PgConn().PID()), "the old pulse is released")
	b.sweepFleet(time.Second)
	b.health(b.client)
	require.Zero(t, b.count(`@workers where gone_at is not null`))

	require.NoError(t, conn.Close(t.Context()))
	offline := func(w notifyq.KnownWorker) bool { return !w.Alive }
	b.workers(offline)
	for previous, known := range map[time.Duration]bool{0: false, 4 * time.Minute: false, 15 * time.Second: true} {
		b.exec(`update @workers set gone_at = null, seen_at = $1 where name = 'w'`, frozenAt)
		b.sweepFleet(previous)
		require.Equal(t, known, !b.workers(offline).GoneAt.IsZero(), "previous sweep %s ago", previous)
		b.health(b.client, "warning workers_offline")
	}
}

func TestIdleWorkerSendsHeartbeatsWithoutWriting(t *testing.T) {
	t.Parallel()
	b := newBundle(t)
	cfg := b.config(accepting())
	tune(&cfg, func(o *testmode.Options) { o.Listener.Check = 50 * time.Millisecond })
	b.start(cfg)
	require.Eventually(t, func() bool { return b.count(`@workers where not beats`) == 1 }, patience, poll)
	written := one[time.Time](b, `select seen_at from @workers`)
	b.workers(func(w notifyq.KnownWorker) bool { return w.SeenAt.After(written) })
	require.Equal(t, 1, b.count(`@workers where seen_at = $1`, written))
}

func TestHealthTimeoutExcludesHashingTheKeys(t *testing.T) {
	t.Parallel()
	db := dbtest.New(t)
	var deadline atomic.Pointer[time.Time]
	cfg := db.Pool.Config()
	cfg.PrepareConn = func(ctx context.Context, _ *pgx.Conn) (bool, error) {
		at, _ := ctx.Deadline()
		deadline.CompareAndSwap(nil, &at)
		return true, nil
	}
	pool, err := pgxpool.NewWithConfig(t.Context(), cfg)
	require.NoError(t, err)
	defer pool.Close()
	webhooks := webhooktest.Config()
	webhooks.EncryptionKeys = slices.Repeat(webhooks.EncryptionKeys, 4)
	client, err := notifyq.NewClient(pool, dbtest.WithMargins(notifyq.ClientConfig{Schema: db.Schema, TenantWebhooks: webhooks}))
	require.NoError(t, err)

	start := time.Now()
	_, err = client.Health(t.Context(), notifyq.HealthParams{Timeout: time.Minute})
	require.NoError(t, err)
	const hashing = 5 * time.Millisecond // far less than 400,000 rounds of PBKDF2 take
	require.Greater(t, deadline.Load().Sub(start), time.Minute+hashing)
}

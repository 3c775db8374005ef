package integration

import (
	"cmp"
	"os"
	"strconv"
	"strings"
	"testing"
	"time"

	"github.com/google/uuid"
	"github.com/stretchr/testify/require"

	"github.com/notifyq/notifyq"
	"github.com/notifyq/notifyq/internal/store/schema"
)

// furnish gives a tenant rows of every kind. Its personal data contains "of-" and its name.
func (b *bundle) furnish(tenant string, jobs int) {
	ctx := b.t.Context()
	client := b.client.ForTenant(tenant)
	mark := "of-" + tenant
	ids := b.scheduleMany(jobs, ownedBy(tenant), func(n *notifyq.Notification) {
		n.Recipient = mark + "@example.test"
		n.Group = "news"
		n.Category = "news"
	})
	b.schedule(ownedBy(tenant), func(n *notifyq.Notification) {
		n.Payload = []byte(`{"text":"` + strings.Repeat(mark, 20_000) + `"}`)
		n.Fallback = &notifyq.Fallback{Channel: "SMS", Recipient: "+491710000007", Payload: []byte(`{"body":"` + mark + `"}`)}
	})
	b.end(notifyq.StatusSent, "", ids[0], ids[1])
	b.end(notifyq.StatusFailed, notifyq.ReasonRefused, ids[2])
	b.recordReports(reportOf(ids[0], notifyq.ReportBounced), reportOf(ids[1], notifyq.ReportComplained))
	require.NoError(b.t, client.Policies().Set(ctx, "news", quietNights, operator))
	require.NoError(b.t, client.Group("paused").Pause(ctx, operator))
	b.limitTenant(tenant, notifyq.TenantLimits{Weight: 2})
	for _, reason := range []notifyq.SuppressionReason{notifyq.SuppressionBounce, notifyq.SuppressionUnsubscribe} {
		_, err := client.Suppressions().Add(ctx, notifyq.Suppression{Channel: "EMAIL", Address: string(reason) + mark + "@example.test", Reason: reason}, operator)
		require.NoError(b.t, err)
	}
	b.exec(`insert into @outbox_events (id, job_id, status, redrive_count, attempt_count)
		select @event_id(id, status, 0), id, status, 0, attempt_count from @notification_outcomes where tenant = $1 on conflict do nothing`, tenant)
	b.exec(`insert into @outbox_events (id, topic, key, body, tenant) values (gen_random_uuid(), 't', $2, '', $1)`, tenant, mark)
	b.exec(`insert into @tenant_endpoints values (now(), 0, null, null, null, null, $1, $1, 'crm', '', $2, '{}', '', '', null)`, tenant, mark)
	b.exec(`insert into @webhook_deliveries (id, event_id, endpoint_id, created_at, next_attempt_at, topic, body)
		select gen_random_uuid(), gen_random_uuid(), $1, now(), now(), 't', '' from generate_series(0, $2::int * 5)`, tenant, jobs)
	b.exec(`insert into @redrives (id, ended_at, ended_before, per_second, total, status, more, state, actor, reason, owner)
		values (gen_random_uuid(), now(), now(), 0, 1, 4, false, 'done', '', '', $1)`, tenant)
	b.exec(`insert into @job_owners values (gen_random_uuid(), now(), $1, 'EMAIL')`, tenant)
	b.exec(`insert into @delivery_reports (job_id, key, occurred_at, received_at, authenticated, events, kind, provider, address, tenant, channel)
		select id, gen_random_uuid(), now(), now(), true, false, 'bounced', 'ses', $2, null, null from @job_owners where tenant = $1
		union all select $3, gen_random_uuid(), now(), now(), true, false, 'bounced', 'ses', $2, $1, 'EMAIL'`, tenant, mark, uuid.Nil)
	b.exec(`insert into @quota_reservations values ($2, $2, current_date, 0, 1, $1, 'EMAIL')`, tenant, ids[3])
	b.exec(`insert into @category_usage values ($1, $1, $1, now(), now(), 'EMAIL')`, ids[3])
	b.exec(`insert into @api_keys (hash, name, tenant, scopes) values (sha256($2), $1, $1, '{read}')`, tenant, []byte(tenant))
	b.exec(`insert into @tenant_senders values ($1, '{example.test}')`, tenant)
	b.exec(`insert into @report_rejections values ($1, 'ses', now(), now())`, tenant)
	b.exec(`insert into @tenant_usage values (7, current_date, $1, 'EMAIL')`, tenant)
}

func (b *bundle) rowCounts() map[string]int {
	counts := map[string]int{}
	for _, table := range schema.Tables() {
		counts[table] = b.count("@" + table)
	}
	return counts
}

// continuePurge runs batches until one does nothing, as if the pause were old enough.
func (b *bundle) continuePurge(tenant string) (err error) {
	b.exec(`update @tenant_purges set started_at = now() - interval '1 minute'`)
	for advanced := true; advanced; {
		advanced, err = b.store.ContinuePurge(b.t.Context(), b.Pool, tenant)
	}
	return err
}

func TestSystemPurgeLeavesOnlyWhatTheOperatorMustKeep(t *testing.T) {
	t.Parallel()
	b, ctx := newBundle(t), t.Context()
	b.furnish("bolt", 10)
	before := b.rowCounts()
	b.furnish("dune", 1100)
	b.exec(`insert into @webhook_deliveries (id, event_id, endpoint_id, created_at, next_attempt_at, topic, key, body)
		values (gen_random_uuid(), gen_random_uuid(), 'deleted', now(), now(), 't', 'of-dune', '')`)
	b.exec(`insert into @delivery_reports (job_id, key, occurred_at, received_at, authenticated, events, kind, provider, address, channel, likely_tenants)
		values ($1, gen_random_uuid(), now(), now(), true, false, 'bounced', 'ses', 'of-dune', 'EMAIL', 'dune')`, uuid.Nil)
	running := b.schedule(ownedBy("dune"))
	b.hold(running)
	started, err := b.client.PurgeTenant(ctx, "dune", operator)
	require.NoError(t, err)
	again, err := b.client.PurgeTenant(ctx, "dune", operator)
	require.NoError(t, err)
	require.Equal(t, started, again)
	require.Equal(t, "bolt", one[string](b, `select string_agg(tenant, ' ') from @api_keys where revoked_at is null`))

	require.NoError(t, b.continuePurge("dune"))
	require.Equal(t, 1103, b.count("@notifications where tenant = 'dune'"), "it waits for the running attempt")
	b.letGo(running)
	fix := b.sabotage("contents", "delete", "true", "XX000")
	require.Error(t, b.continuePurge("dune"))
	fix()
	purge, err := b.client.GetPurge(ctx, "dune")
	require.NoError(t, err)
	require.Equal(t, 1103, purge.Jobs)
	require.Zero(t, purge.FinishedAt)
	require.NoError(t, b.continuePurge("dune"))

	purge, err = b.client.GetPurge(ctx, "dune")
	require.NoError(t, err)
	require.NotZero(t, purge.FinishedAt)
	left, err := b.Unpurged(ctx, "dune")
	require.NoError(t, err)
	require.Empty(t, left)
	left, err = b.TablesWith(ctx, "of-dune")
	require.NoError(t, err)
	require.Empty(t, left, "no personal data remains")
	after := b.rowCounts()
	for _, kept := range []string{"api_keys", "job_owners", "operations", "suppressions", "tenant_limits", "tenant_purges", "tenant_usage", "report_counts"} {
		before[kept] = after[kept]
	}
	require.Equal(t, before, after, "the other tenant keeps its rows")
	require.Equal(t, 3, b.count("@job_owners where tenant = 'dune'"), "late reports still belong to the tenant")
	require.Equal(t, 1, b.count("@tenant_usage where tenant = 'dune' and sent = 7"))
	require.Equal(t, 2, b.count("@operations where tenant = 'dune' and what like '%purge%' and actor = $1", operator.Actor))
	require.Zero(t, b.count("@suppressions where tenant = 'dune' and reason = 'bounce'"))

	b.start(b.config(provider(func(notifyq.Delivery) error { return nil })))
	b.await(b.schedule(ownedBy("dune")), notifyq.StatusSent)
	optedOut := b.schedule(ownedBy("dune"), func(n *notifyq.Notification) { n.Recipient = "unsubscribeof-dune@example.test" })
	require.Equal(t, notifyq.ReasonSuppressed, b.await(optedOut, notifyq.StatusCancelled).Reason)
}

func TestSystemPurgeAcceptsNoJobThatItWouldDelete(t *testing.T) {
	t.Parallel()
	b, ctx := newBundle(t), t.Context()
	_, err := b.client.PurgeTenant(ctx, "dune", operator)
	require.ErrorIs(t, err, notifyq.ErrNotFound)
	stored := b.scheduled(notifyq.Notification{IdempotencyKey: "k", Tenant: "dune", Channel: "EMAIL", Recipient: "a@example.test", Payload: []byte("1")})
	b.end(notifyq.StatusSent, "", stored.ID)
	_, err = b.client.ForTenant("dune").PurgeTenant(ctx, "dune", operator)
	requireInvalid(t, err, "Tenant")
	_, err = b.client.PurgeTenant(ctx, "", operator)
	requireInvalid(t, err, "Tenant")
	_, err = b.client.PurgeTenant(ctx, "dune", operator)
	require.NoError(t, err)

	dune := b.client.ForTenant("dune")
	_, _, keyErr := b.client.TenantKeys().Create(ctx, "dune", "app", []string{"read"}, 0, operator)
	optOut := notifyq.Suppression{Channel: "EMAIL", Address: "a@example.test", Reason: notifyq.SuppressionUnsubscribe}
	for name, err := range map[string]error{
		"key":         keyErr,
		"limits":      b.client.Limits().Set(ctx, "dune", notifyq.TenantLimits{}, operator),
		"senders":     errorOf(b.client.TenantSenders().Set(ctx, "dune", []string{"example.test"}, operator)),
		"content":     errorOf(dune.StoreContent(ctx, "text")),
		"policy":      dune.Policies().Set(ctx, "news", quietNights, operator),
		"group":       dune.Group("g").Pause(ctx, operator),
		"suppression": errorOf(dune.Suppressions().Add(ctx, notifyq.Suppression{Channel: "EMAIL", Address: optOut.Address}, operator)),
	} {
		require.ErrorIs(t, err, notifyq.ErrTenantPurging, name)
	}
	require.NoError(t, errorOf(dune.Suppressions().Add(ctx, optOut, operator)))
	for path, schedule := range b.schedulingPaths() {
		n := email(path)
		n.Tenant, n.Priority = "dune", notifyq.PriorityHigh
		require.Equal(t, "tenant_purging", schedule(n), path)
	}
	b.limitTenant("bolt", notifyq.TenantLimits{Backlog: 1, Paused: true})
	first, second := tenantJob("bolt", "1"), tenantJob("bolt", "2")
	first.Fallback = &notifyq.Fallback{Channel: "SMS", Recipient: "+491710000007", Payload: []byte(`{}`)}
	results, err := b.client.ScheduleMany(ctx, []notifyq.Notification{first, second})
	require.NoError(t, err)
	require.ErrorIs(t, results[1].Err, notifyq.ErrBacklogFull, "an overfull backlog is no purge")

	b.exec(`update @tenant_purges set started_at = now() - interval '1 minute'`)
	b.start(b.config(provider(func(notifyq.Delivery) error { return nil })))
	require.Eventually(t, func() bool {
		p, err := b.client.GetPurge(ctx, "dune")
		return err == nil && p.Jobs == 1 && !p.FinishedAt.IsZero()
	}, patience, 10*time.Millisecond, "a worker finishes it")
}

func TestSystemPurgeStartsAgainAfterALateCommit(t *testing.T) {
	t.Parallel()
	b, ctx := newBundle(t), t.Context()
	tx, err := b.Pool.Begin(ctx)
	require.NoError(t, err)
	defer func() { _ = tx.Rollback(ctx) }()
	_, err = b.client.ForTenant("dune").ScheduleTx(ctx, tx, email("late"))
	require.NoError(t, err)
	b.schedule(ownedBy("dune"))
	_, err = b.client.PurgeTenant(ctx, "dune", operator)
	require.NoError(t, err)
	b.exec(`update @tenant_purges set started_at = now() - interval '1 minute'`)
	_, err = b.store.ContinuePurge(ctx, b.Pool, "dune")
	require.NoError(t, err)
	require.NoError(t, tx.Commit(ctx))
	require.Equal(t, 1, b.count("@notifications"))
	require.NoError(t, b.continuePurge("dune"))
	require.Zero(t, b.count("@notifications"))
}

func TestSystemPurgeNeedsTheKeysRevoked(t *testing.T) {
	t.Parallel()
	b, ctx := newBundle(t), t.Context()
	b.furnish("dune", 5)
	role := b.newRole(nil)
	service := b.poolOf(role)
	client := b.newClient(service, notifyq.ClientConfig{})
	b.exec(`revoke select on @api_keys from ` + role.name)
	_, err := client.PurgeTenant(ctx, "dune", operator)
	require.ErrorIs(t, err, notifyq.ErrKeysNotGranted)
	b.exec(`grant select on @api_keys to ` + role.name)
	_, err = client.PurgeTenant(ctx, "dune", operator)
	require.ErrorContains(t, err, "keys revoke")
	require.Zero(t, b.count("@tenant_purges"))

	b.exec(`update @api_keys set revoked_at = now()`)
	_, err = client.PurgeTenant(ctx, "dune", operator)
	require.NoError(t, err)
	b.exec(`revoke select on @api_keys from ` + role.name) // workers need no access to keys
	require.NoError(t, b.through(service).continuePurge("dune"))
	require.Equal(t, 1, b.count("@tenant_purges where finished_at is not null"))

	b.exec(`grant execute on function @change_tenant_key to ` + role.name)
	_, _, err = client.TenantKeys().Create(ctx, "bolt", "app", []string{"read"}, 0, operator)
	require.NoError(t, err)
	require.NoError(t, errorOf(client.PurgeTenant(ctx, "bolt", operator)))
	require.Zero(t, b.count("@api_keys where revoked_at is null"))
}

func TestSystemLateReportsStoreNoAddressOfAPurgedTenant(t *testing.T) {
	t.Parallel()
	b, ctx := newBundle(t), t.Context()
	b.client = b.newClient(b.Pool, notifyq.ClientConfig{ReportEvents: true})
	ids := b.scheduleMany(3, ownedBy("dune"))
	b.end(notifyq.StatusSent, "", ids[0], ids[1])
	b.exec(`update @notification_queue set attempt_count = 1, first_attempt_at = now()`) // the third waits for a retry
	require.NoError(t, errorOf(b.client.PurgeTenant(ctx, "dune", operator)))
	require.NoError(t, b.continuePurge("dune"))
	expectNoAddress := func() {
		t.Helper()
		left, err := b.TablesWith(ctx, "of-dune")
		require.NoError(t, err)
		require.Empty(t, left)
	}
	toOwnWebhook := func(r notifyq.Report) {
		t.Helper()
		require.NoError(t, errorOf(b.client.ForTenant("dune").RecordReports(ctx, []notifyq.Report{r})))
	}

	require.Equal(t, notifyq.RecordedReports{Stored: 2, Ignored: 1}, b.recordReports(
		reportAbout(ids[0], notifyq.ReportBounced, "ann-of-dune@example.test"),
		reportAbout(ids[1], notifyq.ReportComplained, "bob-of-dune@example.test"),
		reportAbout(ids[2], notifyq.ReportComplained, "cy-of-dune@example.test"),
	))
	toOwnWebhook(reportAbout(uuid.Nil, notifyq.ReportUnsubscribed, "di-of-dune@example.test"))
	expectNoAddress()
	left, err := b.Unpurged(ctx, "dune")
	require.NoError(t, err)
	require.Empty(t, left)
	require.Equal(t, "dune dune dune", one[string](b, `select string_agg(coalesce(tenant, 'all'), ' ') from @suppressions`))

	returned := b.schedule(ownedBy("dune"), func(n *notifyq.Notification) { n.Recipient = "new@example.test" })
	b.end(notifyq.StatusSent, "", returned)
	b.recordReports(reportAbout(ids[0], notifyq.ReportComplained, "ann-of-dune@example.test"), reportOf(returned, notifyq.ReportBounced))
	toOwnWebhook(reportAbout(uuid.Nil, notifyq.ReportBounced, "other@example.test"))
	expectNoAddress()
	require.Equal(t, 2, b.count("@suppressions where address is not null"), "a tenant that has returned gets its reports")
}

func TestSystemTenantWithoutJobsExistsByItsOtherData(t *testing.T) {
	t.Parallel()
	b, ctx := newBundle(t), t.Context()
	setLimits := func(tenant string) string {
		ctx, warnings := b.client.WithWarnings(ctx)
		require.NoError(t, b.client.Limits().Set(ctx, tenant, notifyq.TenantLimits{Weight: 2}, operator))
		return warnings()
	}
	_, _, keyErr := b.client.TenantKeys().Create(ctx, "keyed", "app", []string{"read"}, 0, operator)
	tenants := map[string]error{
		"keyed":   keyErr,
		"sender":  errorOf(b.client.TenantSenders().Set(ctx, "sender", []string{"example.test"}, operator)),
		"content": errorOf(b.client.ForTenant("content").StoreContent(ctx, "text")),
		"policy":  b.client.ForTenant("policy").Policies().Set(ctx, "news", quietNights, operator),
	}
	require.Contains(t, setLimits("Keyed"), `Did you mean "keyed"?`)
	require.Contains(t, setLimits("Keyed"), `Did you mean "keyed"?`, "the mistake does not create a tenant")
	require.Empty(t, setLimits("keyed"))
	require.NoError(t, b.client.Limits().Set(ctx, "Keyed", notifyq.TenantLimits{}, operator))
	require.ErrorIs(t, errorOf(b.client.PurgeTenant(ctx, "Keyed", operator)), notifyq.ErrNotFound)
	for tenant, err := range tenants {
		require.NoError(t, err)
		require.Empty(t, setLimits(tenant), tenant)
		require.NoError(t, b.client.Limits().Set(ctx, tenant, notifyq.TenantLimits{}, operator))
		require.NoError(t, errorOf(b.client.PurgeTenant(ctx, tenant, operator)), tenant)
	}
}

// The waits are only logged, because they depend on the machine.
func TestSystemPurgeBesideLoginCodes(t *testing.T) {
	t.Parallel()
	b, ctx := newBundle(t), t.Context()
	jobs, err := strconv.Atoi(cmp.Or(os.Getenv("NOTIFYQ_TEST_PURGE_JOBS"), "2000"))
	require.NoError(t, err)
	b.limitTenant("dune", notifyq.TenantLimits{Paused: true})
	for range jobs / 1000 {
		b.end(notifyq.StatusSent, "", b.scheduleMany(1000, ownedBy("dune"))[:500]...)
	}
	started := make(chan struct{}, 1)
	cfg := b.config(provider(func(d notifyq.Delivery) error {
		if d.Tenant == "dune" {
			t.Error("a purged job was sent")
		}
		started <- struct{}{}
		return nil
	}))
	cfg.Client, cfg.PollInterval = nil, 0 // as in another process
	purge, err := b.client.PurgeTenant(ctx, "dune", operator)
	require.NoError(t, err)
	b.exec(`update @tenant_purges set started_at = now() - interval '1 minute'`)
	b.start(cfg)
	var longest time.Duration
	deadline := time.Now().Add(patience + time.Duration(jobs)*time.Millisecond)
	for began := time.Now(); purge.FinishedAt.IsZero(); time.Sleep(100 * time.Millisecond) {
		if time.Now().After(deadline) {
			t.Fatalf("the purge has not finished, and has deleted %d jobs", purge.Jobs)
		}
		asked := time.Now()
		b.schedule(ownedBy("bolt"), func(n *notifyq.Notification) { n.Priority = notifyq.PriorityHigh })
		select {
		case <-started:
		case <-time.After(patience):
			t.Fatal("a login code did not start")
		}
		longest = max(longest, time.Since(asked))
		purge, err = b.client.GetPurge(ctx, "dune")
		require.NoError(t, err)
		if !purge.FinishedAt.IsZero() {
			t.Logf("purged %d jobs in %v; login codes waited up to %v", purge.Jobs, time.Since(began), longest)
		}
	}
	require.Equal(t, jobs/1000*1000, purge.Jobs)
	left, err := b.Unpurged(ctx, "dune")
	require.NoError(t, err)
	require.Empty(t, left)
}

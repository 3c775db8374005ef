package integration

import (
	"encoding/json"
	"fmt"
	"strings"
	"testing"
	"time"

	"github.com/google/uuid"
	"github.com/stretchr/testify/require"

	"github.com/notifyq/notifyq"
	"github.com/notifyq/notifyq/internal/store"
	"github.com/notifyq/notifyq/internal/store/schema"
	"github.com/notifyq/notifyq/internal/test/dbtest"
)

// infinite lists timestamps that PostgreSQL supports and Go does not. notifyq never writes them, but people do.
var infinite = []string{"infinity", "-infinity", "20000-01-01", "0044-03-15 BC"}

// timeColumns returns the timestamp columns of all tables.
func (b *bundle) timeColumns() (columns [][2]string) {
	b.t.Helper()
	for _, name := range one[[]string](b, `select array_agg(table_name || ' ' || column_name order by table_name, ordinal_position)
		from information_schema.columns where table_schema = $1 and data_type = 'timestamp with time zone' and table_name <> 'notification_jobs'`, b.Schema) {
		table, column, _ := strings.Cut(name, " ")
		columns = append(columns, [2]string{table, column})
	}
	require.Greater(b.t, len(columns), 30)
	return columns
}

// allowed runs a statement, tolerating constraint violations, and reports whether it changed anything.
func (b *bundle) allowed(statement string, args ...any) bool {
	b.t.Helper()
	tag, err := b.Pool.Exec(b.t.Context(), b.sql(statement), args...)
	if store.Code(err) == "23514" {
		return false
	}
	require.NoError(b.t, err, statement)
	return tag.RowsAffected() > 0
}

func TestInfiniteTimestampBreaksNoRead(t *testing.T) {
	t.Parallel()
	readWithTime(t, infinite[0], func(int) bool { return false }) // a system test covers the other values, and each column alone
}

// readWithTime stores value in each selected timestamp column alone, and then in all columns together. Each time, it makes every read.
func readWithTime(t *testing.T, value string, alone func(column int) bool) {
	b := bundleOn(t, dbtest.New(t))
	ids := b.scheduleMany(7, expiring)
	b.hold(ids[1])
	b.exec(`update @notification_queue set started_at = now(), tried_since = now(), refused_at = now(), refunded_until = now(),
		deadline_at = now() where id = $1`, ids[1])
	b.exec(`update @notification_queue set redrive_count = 1, last_redriven_at = now(), first_attempt_at = now() where id = any($1)`, ids[2:])
	b.end(notifyq.StatusSent, "", ids[2])
	b.end(notifyq.StatusFailed, notifyq.ReasonRefused, ids[3])
	b.end(notifyq.StatusDeadLettered, notifyq.ReasonExhausted, ids[4])
	b.end(notifyq.StatusCancelled, "", ids[5])
	b.exec(`insert into @notification_attempts (id, redrive_count, number, started_at, ended_at, class, worker)
		values ($1, 0, 1, now(), now(), 'transient', 'w')`, ids[3])
	_, err := b.client.EraseRecipient(t.Context(), "nobody@example.test")
	require.NoError(t, err)
	b.exec(`update @operations set paced_until = now()`)
	b.exec(`update @notifications set moved_at = now(), written_at = now()`)
	b.exec(`insert into @rate_limit_reservations (job_id, limit_key, reserved_at, channel) values ($1, $1, now(), 'EMAIL')`, ids[0])
	b.exec(`insert into @claim_marks (channel, priority, next_attempt_at, id) values ('EMAIL', 1, now(), $1)`, ids[0])
	b.exec(`insert into @channel_states values ('PUSH', now(), now(), now(), 'w', 1, now(), now(), now())`)
	b.exec(`update @channel_states set resumed_at = now()`)
	b.exec(`insert into @finished_jobs (job_id, finished_at) values ($1, now())`, ids[2])
	b.exec(`insert into @holds values ('EMAIL', true, 5, '', '', 0, 'failing', true, $1, 0, 0, now(), now(), now(), now() + interval '1 hour')`, ids[0])
	b.exec(`insert into @groups values ('', 'g', now(), now())`)
	b.exec(`update @groups set resumed_at = now(), held_from = now(), held_until = now(), cancelled_at = now(), replaced_at = now()`)
	b.exec(`insert into @provider_rates values ('EMAIL', 'ses', now())`)
	b.exec(`insert into @tenant_rates values (1, 0, now(), now(), now(), 'acme')`)
	b.setNews(quietNights)
	b.limitTenant("paused", notifyq.TenantLimits{Paused: true})
	b.exec(`insert into @quota_reservations values ($1, $1, current_date, 0, 1, 'paused', 'EMAIL')`, ids[0])
	b.exec(`insert into @tenant_purges (tenant, actor, started_at, finished_at, after_at) values ('gone', '', now(), now(), now())`)
	b.exec(`insert into @tenant_limits (tenant, updated_at, moved_at, backlog) values ('moved', now(), now(), 1)`)
	b.exec(`insert into @tenant_backlogs values ($1, $1, now(), 1, 'paused')`, ids[0])
	b.addSuppression(notifyq.Suppression{Channel: "EMAIL", Address: "gone@example.test", ExpiresAt: time.Now().Add(time.Hour)})
	b.exec(`update @suppressions set repeated_at = now()`)
	b.exec(`update @notification_outcomes set repeated_at = now()`)
	b.exec(`insert into @job_owners values ($1, now(), 'acme', 'EMAIL')`, ids[0])
	b.exec(`insert into @bounce_counts values ($1, $1, 1, 1, 0, 0, 'acme', 'EMAIL', '', '')`, ids[0])
	b.exec(`insert into @processes (id, role, name, settings) values ($1, 'API', 'a', '[]')`, ids[0])
	b.exec(`insert into @outbox_discards values ($1, now(), 0, 't', '{}')`, ids[0])
	b.exec(`insert into @report_rejections values ('', 'ses', now(), now())`)
	b.exec(`insert into @category_usage values ($1, $1, $1, now(), now(), 'EMAIL')`, ids[0])
	b.exec(`insert into @workers (id, lock_key, beats, draining, name, version, channels, left_alone, left_until, left_for, gone_at)
		values ($1, 1, false, false, 'w', '', '{EMAIL}', '{EMAIL}', '{infinity}', '{null}', now())`, ids[0])
	b.exec(`update @workers set resumed_at = now()`)
	b.exec(`insert into @api_keys (hash, name, tenant, scopes, expires_at, replaced_at, revoked_at)
		values (sha256('k'), 'k', '*', '{read}', now(), now(), now())`)
	b.exec(`insert into @redrives (id, ended_at, ended_since, ended_before, not_before, per_second, total, status, more, state, actor, reason)
		values ($1, now(), now(), now(), now(), 0, 1, 4, false, 'done', '', '')`, ids[0])
	b.exec(`update @redrives set created_since = now(), created_before = now(), filtered_not_before = now(), catch_up_until = now()`)
	b.exec(`insert into @outcome_minutes (worker, outcome, channel, count, late_total, late_most) values ($1, 2, 'EMAIL', 1, '1s', '1s')`, ids[0])
	b.exec(`insert into @console_seals (id, secret) values ($1, sha256('s'))`, ids[0])
	b.exec(`insert into @console_signouts values ($1, now())`, ids[0])
	b.exec(`insert into @user_contacts values ($1, now(), now(), false, '', 'EMAIL', 'a', 'a')`, ids[0])
	b.exec(`update @user_contacts set dead_at = now(), vacated_at = now()`)
	b.exec(`insert into @user_preferences values ($1, now(), true, '', 'news', 'EMAIL', 'api', now(), now(), 'api', now())`, ids[0])
	b.exec(`insert into @user_timings values ($1, now(), null, null, '', 'news', 'EMAIL', 'daily')`, ids[0])
	b.exec(`insert into @user_notices values ($1, $1, now(), now(), now(), 2, '', 'k', 'news', '')`, ids[0])
	b.exec(`update @user_notices set retracted_at = now(), stored_at = now(), expires_at = now()`)
	b.exec(`insert into @notice_requests (id, created_at, next_attempt_at, priority, replaces, tenant, idempotency_key, category, template,
			user_ids, options, ended_at, outcome, last_error)
		select gen_random_uuid(), now(), now(), 2, false, '', 'k', 'news', 'news', '{ann}', '{}', s.*
		  from (values (now(), 'refused', 'to: x'), (now(), 'unreached', 'to: x'), (null, null, null)) s`)
	b.exec(`update @notice_requests set replayed_at = now()`)
	b.exec(`insert into @database_origins select d.oid::bigint, '@notifications'::regclass::oid::bigint, now() from pg_database d
		where d.datname = current_database() on conflict (database_oid, table_oid) do update set copied_at = now()`)
	b.exec(`select @store_content('shared')`)
	b.recordReports(reportOf(ids[1], notifyq.ReportDelivered))
	b.endpoint("a", "2 hours", "1 hour")
	b.exec(`update @webhook_endpoints set enabled_at = now(), missed_since = now(), paced_until = now()`)
	b.exec(`insert into @tenant_endpoints values (now(), 1, now(), now(), now(), now(), gen_random_uuid(), '', 'crm', '', '', '{}', '', '', 'gone')`)
	b.exec(`update @tenant_endpoints set paced_until = now()`)
	b.exec(`insert into @webhook_deliveries (id, event_id, endpoint_id, created_at, next_attempt_at, topic, body, published_at, parked_at, parked_reason)
		select gen_random_uuid(), gen_random_uuid(), w.id, now(), now(), 't', '', s.*
		  from @tenant_endpoints w, (values (now(), null, null), (null, now(), 'disabled'), (null, null, null)) s`)
	b.publish(1)
	b.blockKey(b.publish(2, orderedBy("a"))[0])
	b.publish(1, orderedBy("b"))
	b.park(1, "a", notifyq.ParkedDisabled)
	b.exec(`update @outbox_events set published_at = now() where id = $1`, b.publish(1)[0])
	columns := b.timeColumns()
	set := func(table, column string) bool {
		return b.allowed(fmt.Sprintf(`update @%s set %s = $1::text::timestamptz where %[2]s is not null`, table, column), value)
	}
	restore := func(table string) {
		b.exec(fmt.Sprintf(`delete from @%s`, table)) // TRUNCATE would invalidate the cached plans
		b.exec(fmt.Sprintf(`insert into @%s overriding system value table @kept_%[1]s`, table))
	}
	for _, table := range schema.Tables() {
		b.exec(fmt.Sprintf(`create table @kept_%s as table @%[1]s`, table))
	}
	for i, c := range columns {
		table, column := c[0], c[1]
		if column != "erased_at" {
			require.NotZero(t, b.count(fmt.Sprintf(`@%s where %s is not null`, table, column)), "no row has a value in %s of %s", column, table)
		}
		if alone(i) && set(table, column) {
			b.readEverything(fmt.Sprintf("%s of %s is %s", column, table, value), ids)
			restore(table)
		}
	}
	changed := 0
	for _, c := range columns {
		if set(c[0], c[1]) {
			changed++
		}
	}
	b.readEverything(value, ids)
	require.Greater(t, changed, 30, "constraints rejected the value in too many columns")
	for _, table := range schema.Tables() { // for the invariants
		restore(table)
	}
}

// readEverything makes every read and encodes the results as the API does.
func (b *bundle) readEverything(what string, ids []uuid.UUID) {
	t, ctx := b.t, b.t.Context()
	t.Helper()
	check := func(read any, err error) {
		t.Helper()
		require.NoError(t, err, what)
		_, err = json.Marshal(read)
		require.NoError(t, err, what)
	}
	for _, c := range []*notifyq.Client{b.client, b.client.ForTenant("")} {
		h, err := c.Health(ctx, notifyq.HealthParams{Timeout: patience})
		check(h, err)
		require.Empty(t, h.Unchecked, what)
		endpoints, _, err := c.WebhookEndpoints().List(ctx, "")
		check(endpoints, err)
		for _, e := range endpoints {
			deliveries, _, err := c.WebhookEndpoints().Deliveries(ctx, e.Name, notifyq.WebhookDeliveryFilter{})
			check(deliveries, err)
		}
	}
	for _, id := range ids {
		job, err := b.client.Get(ctx, id)
		check(job, err)
		require.NotZero(t, job.CreatedAt, what)
		attempts, err := b.client.Attempts(ctx, id)
		check(attempts, err)
		why, err := b.client.Explain(ctx, id)
		check(why, err)
		done, err := b.client.Operations(ctx, id)
		check(done, err)
		events, err := b.client.JobEvents(ctx, id)
		check(events, err)
		revealed, err := b.client.Reveal(ctx, id, operator)
		check(revealed, err)
	}
	for _, status := range []notifyq.Status{
		"", notifyq.StatusPending, notifyq.StatusProcessing, notifyq.StatusSent, notifyq.StatusFailed, notifyq.StatusDeadLettered, notifyq.StatusCancelled,
	} {
		page, err := b.client.List(ctx, notifyq.ListParams{Status: status})
		check(page, err)
		require.NotEmpty(t, page.Jobs, what)
		page, err = b.client.List(ctx, notifyq.ListParams{Status: status, Recipient: "u@example.test"})
		check(page, err)
		require.NotEmpty(t, page.Jobs, what)
	}
	workers, err := b.client.Workers(ctx)
	check(workers, err)
	policies, _, err := b.client.Policies().List(ctx, "")
	check(policies, err)
	limits, _, err := b.client.Limits().List(ctx, "")
	check(limits, err)
	channels, err := b.client.ChannelStates(ctx)
	check(channels, err)
	outcomes, err := b.client.Outcomes(ctx, notifyq.OutcomesParams{})
	check(outcomes, err)
	redrives, err := b.client.Redrives(ctx)
	check(redrives, err)
	stats, err := b.client.Stats(ctx)
	check(stats, err)
	blocked, err := b.client.ListBlocked(ctx, notifyq.BlockedParams{})
	check(blocked, err)
	endpoints, err := b.client.Endpoints(ctx)
	check(endpoints, err)
	require.NotZero(t, endpoints[0].DisabledAt, what)
	for _, endpoint := range []string{"", "a"} {
		parked, err := b.client.ListParked(ctx, notifyq.ParkedParams{Endpoint: endpoint})
		check(parked, err)
		require.Len(t, parked.Events, 1, what)
	}
	outbox, err := b.store.Outbox(ctx, b.Pool, []int32{1})
	check(outbox, err)
	survey, err := b.store.ScanPartitions(ctx, b.Pool, "EMAIL", 2, time.Time{}, nil)
	check(survey, err)
}

// A bad timestamp in one row must not block the others.
func TestOutOfRangeTimestampBlocksNoOtherRow(t *testing.T) {
	t.Parallel()
	b := newBundle(t)
	victims := map[string]uuid.UUID{}
	for _, c := range b.timeColumns() {
		table, column := c[0], c[1]
		for _, value := range infinite {
			what := table + " " + column + " " + value
			set := fmt.Sprintf(`update @%s set %s = $2::text::timestamptz where %s = $1 and %[2]s is not null`, table, column, map[bool]string{true: "job_id", false: "id"}[table == "rate_limit_reservations"])
			switch table {
			case "notifications", "notification_queue", "rate_limit_reservations":
				id := b.schedule(expiring, func(n *notifyq.Notification) { n.Recipient = fmt.Sprintf("%d@example.test", len(victims)) })
				b.exec(`update @notification_queue set tried_since = now(), first_attempt_at = now(), last_redriven_at = now(), redrive_count = 1 where id = $1`, id)
				b.exec(`insert into @rate_limit_reservations (job_id, limit_key, reserved_at, channel, booked) values ($1, $1, now() - interval '1 minute', 'EMAIL', true)`, id)
				if column == "expires_at" { // both tables have the column, and must agree
					if b.allowed(`update @notifications set expires_at = $2::text::timestamptz where id = $1`, id, value) {
						b.exec(`update @notification_queue set expires_at = $2::text::timestamptz where id = $1`, id, value)
					}
				} else {
					b.allowed(set, id, value)
				}
				victims[what] = id
			case "outbox_events":
				id := b.publish(1)[0]
				b.allowed(set, id, value)
				victims[what] = id
			}
		}
	}
	b.exec(`insert into @channel_states (channel, next_start, served_at) values ('EMAIL', 'infinity', '-infinity')`)
	b.exec(`insert into @claim_marks (channel, priority, marked_at, next_attempt_at, id) values ('EMAIL', 2, 'infinity', 'infinity', gen_random_uuid()),
		('EMAIL', 2, '-infinity', '-infinity', gen_random_uuid())`)
	others, events := b.scheduleMany(20), b.publish(20)
	cfg := b.config(accepting())
	cfg.Publisher = acknowledging()
	cfg.Relay.Topics = "*"
	cfg.RateLimits = []notifyq.RateLimit{{Max: 1000, Window: time.Hour}}
	cfg.Retention, cfg.EventRetention = 24*time.Hour, 24*time.Hour
	b.start(cfg)
	for _, id := range others {
		b.await(id, notifyq.StatusSent)
	}
	b.awaitPublished(events...)
	for what, id := range victims {
		switch {
		case strings.Contains(what, "expires_at infinity"), strings.Contains(what, "expires_at 20000"), strings.HasPrefix(what, "notification_queue next_attempt_at -infinity"):
			b.await(id, notifyq.StatusSent)
		case strings.HasPrefix(what, "notification_queue next_attempt_at infinity"):
			require.Equal(t, notifyq.StatusPending, b.job(id).Status, "%s: it is never due", what)
		}
	}
	require.NotContains(t, b.logs.written(), "database error 22")
	require.NotContains(t, b.logs.written(), "do not match")
}

// A date that stands for "never" is too far in the future for Go to count in nanoseconds.
func TestJobThatExpiresInYear9999IsDelivered(t *testing.T) {
	t.Parallel()
	b := newBundle(t)
	id := b.schedule(func(n *notifyq.Notification) { n.ExpiresAt = time.Date(9999, 12, 31, 23, 59, 59, 0, time.UTC) })
	b.start(b.config(accepting()))
	job := b.await(id, notifyq.StatusSent)
	require.Equal(t, 9999, job.ExpiresAt.Year())
}

// A paced redrive starts where the previous one ends, and enabling an endpoint reads and clears missed_since. Both must
// tolerate an infinite value.
func TestInfiniteTimestampIsIgnoredByRedrives(t *testing.T) {
	t.Parallel()
	b := newBundle(t)
	b.exec(`insert into @operations (what, actor, reason, paced_until) values ('redrive_many', 'a', '', 'infinity'), ('redrive_events', 'a', '', 'infinity')`)
	id := b.schedule()
	b.end(notifyq.StatusDeadLettered, notifyq.ReasonExhausted, id)
	done, err := b.client.RedriveMany(t.Context(), notifyq.RedriveParams{Status: notifyq.StatusDeadLettered, PerSecond: 1})
	require.NoError(t, err)
	require.Equal(t, 1, done.Retried)
	require.Equal(t, 1, b.count(`@notification_queue where next_attempt_at <= now()`), "it is due")

	for _, value := range infinite[:2] {
		b.exec(`delete from @webhook_endpoints`)
		b.endpoint("a", "", "")
		b.exec(`update @webhook_endpoints set missed_since = $1::text::timestamptz`, value)
		b.enable(notifyq.EnableParams{Name: "a"})
		require.Zero(t, b.count(`@webhook_endpoints where missed_since is not null`), value)
	}
}

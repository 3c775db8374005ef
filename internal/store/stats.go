package store

import (
	"context"
	"math"
	"time"

	"github.com/google/uuid"
	"github.com/jackc/pgx/v5"
	"github.com/jackc/pgx/v5/pgtype"
	"github.com/jackc/pgx/v5/pgxpool"

	"github.com/notifyq/notifyq/notifyqtype"
)

// CountCap is the limit above which a count is an estimate or a lower bound.
const CountCap = 1_000_000

// Each count stops at $1. Unfinished and failed jobs are counted without reading other rows. Sent jobs dominate the history, so
// above the cap their count is the planner's estimate. Below it, they are the outcomes that remain, which the primary key can count.
var statsSQL = register(`
with live as (
    select count(*) filter (where status = {pending}) as pending, count(*) filter (where status = {processing}) as processing, count(*) >= $1 as at_all
      from (select q.status from @notification_queue q limit $1) t
), ended as (
    select s.status, (select count(*) from (select from @notification_outcomes o
                       where o.status = s.status and o.status <> {sent} limit $1) t) as total
      from unnest(array[{failed}, {dead_lettered}, {cancelled}]::smallint[]) as s(status)
), history as (
    select greatest(c.reltuples, 0)::bigint as rows from pg_catalog.pg_class c where c.oid = '@notification_outcomes'::regclass
)
select {pending}::smallint, pending, at_all, 0::bigint from live
union all select {processing}::smallint, processing, at_all, 0 from live
union all select status, total, total >= $1, 0 from ended
union all
select {sent}::smallint,
       greatest(case when h.rows < $1 then c.counted else h.rows end - unsent.total, 0),
       h.rows >= $1 or c.counted - unsent.total >= $1, 0
  from history h
 cross join (select sum(total)::bigint as total from ended) unsent
 cross join lateral (
     select count(*) as counted
       from (select from @notification_outcomes o where h.rows < $1 order by o.id limit $1 + unsent.total) t) c`)

// One index descent per priority for each channel with pending jobs, found by a skip scan. An old snapshot makes it
// read dead entries first: 57,000 pages for 300,000 entries.
var lagSQL = register(`
with recursive channel as (
    (select q.channel from @notification_queue q where q.status = {pending} order by q.channel limit 1)
    union all
    select (select q.channel from @notification_queue q where q.status = {pending} and q.channel > c.channel order by q.channel limit 1)
      from channel c where c.channel is not null
)
select coalesce((extract(epoch from max(statement_timestamp() - d.next_attempt_at)) * 1000000)::bigint, 0)
  from channel l
 cross join unnest(array[{low}, {normal}, {high}]::smallint[]) as p(priority)
 cross join lateral (
     select q.next_attempt_at
       from @notification_queue q
      where q.status = {pending} and q.channel = l.channel and q.priority = p.priority and q.next_attempt_at <= statement_timestamp()
        and q.next_attempt_at > '-infinity'
      order by q.next_attempt_at limit 1) d
 where l.channel is not null
   and not ` + pausedSQL("l.channel"))

// Transactions, standbys, replication slots and prepared transactions all hold snapshots. Any role can read their age
// in transactions, but timestamps require monitoring privileges.
var deadRowsSQL = register(`
select pg_catalog.pg_stat_get_dead_tuples('@notification_queue'::regclass),
       (select coalesce(max(pg_catalog.age(held.xmin)), 0)
          from (select backend_xmin from pg_catalog.pg_stat_activity where datname = current_database() or datname is null
                union all select xmin from pg_catalog.pg_replication_slots
                union all select transaction from pg_catalog.pg_prepared_xacts where database = current_database()) as held(xmin))`)

// Stats counts the jobs of all tenants. It omits the outbox, and its lag includes the waits for limits.
func (s *Store) Stats(ctx context.Context, q Querier) (notifyqtype.Stats, error) {
	rows, err := q.Query(ctx, s.sql(statsSQL), CountCap+1)
	if err != nil {
		return notifyqtype.Stats{}, err
	}

	stats, err := collectCounts(rows)
	if err != nil {
		return stats, err
	}

	var lagMicros int64
	err = s.Query(ctx, q, s.sql(lagSQL), nil, func(rows pgx.Rows) error { return scanOptional(rows, &lagMicros) })
	if err != nil {
		return stats, err
	}

	stats.QueueLag = fromMicros(lagMicros)
	stats.DeadRows, stats.SnapshotAge, err = s.Dead(ctx, q)
	return stats, err
}

// collectCounts scans rows of status, count, whether the count was capped, and optional lag.
func collectCounts(rows pgx.Rows) (notifyqtype.Stats, error) {
	stats := notifyqtype.Stats{Jobs: make(map[notifyqtype.Status]int64, len(Statuses))}
	for _, status := range Statuses {
		stats.Jobs[status] = 0
	}

	var status int16
	var n, lagMicros int64
	var capped bool

	_, err := pgx.ForEachRow(rows, []any{&status, &n, &capped, &lagMicros}, func() error {
		if known := StatusOf(status); known != "" {
			stats.Jobs[known] = n
		}
		stats.Estimated = stats.Estimated || capped
		stats.QueueLag = max(stats.QueueLag, fromMicros(lagMicros))
		return nil
	})
	return stats, err
}

// Dead returns DeadRows and SnapshotAge. They are per server and meaningful only on the primary.
func (s *Store) Dead(ctx context.Context, q Querier) (rows, snapshotAge int64, err error) {
	err = q.QueryRow(ctx, s.sql(deadRowsSQL)).Scan(&rows, &snapshotAge)
	return rows, snapshotAge, err
}

// TenantCap is how many of a tenant's latest jobs are scanned to count sent jobs, which have no index.
const TenantCap = 100_000

// Counts up to $2 of a tenant's unfinished jobs and computes the lag in the same scan, because the claim index includes
// all tenants.
//
// The sent jobs are those of the latest $3 - 1 that have no other status, because every job has either a queue row or an outcome.
// Looking up each job's outcome took 400,000 pages.
const tenantStatsTemplate = `
with live as (
    select count(*) filter (where tenant = $1 and status = {pending}) as pending,
           count(*) filter (where tenant = $1 and status = {processing}) as processing, count(*) >= $2 as at_all,
           min(next_attempt_at) filter (where tenant = $1 and status = {pending} and next_attempt_at <= statement_timestamp() and next_attempt_at > '-infinity'
                and not (channel || '.') like any(array(select replace(c.channel, '_', chr(92) || '_') || '.%' from @channel_states c where c.paused_at is not null))) as first_due
      from (select x.tenant, x.status, x.next_attempt_at, x.channel from {live} limit $2) t
), ended as (
    select s.status, (select count(*) from (select from @notification_outcomes o
                       where o.tenant = $1 and o.status = s.status and o.status <> {sent} limit $2) t) as total
      from unnest(array[{failed}, {dead_lettered}, {cancelled}]::smallint[]) as s(status)
), latest as materialized (
    select id, tenant from (select x.id, x.tenant from {latest} limit $3) t
), cutoff as materialized (
    select coalesce((select id from latest offset $3 - 1), ` + firstID + `) as id
), unsent as (
    select t.tenant from {unfinished}
    union all
    select t.tenant from unnest(array[{failed}, {dead_lettered}, {cancelled}]::smallint[]) as s(status)
     cross join lateral (select x.tenant from {ended} limit $3) t
)
select {pending}::smallint, pending, at_all,
       coalesce((extract(epoch from statement_timestamp() - first_due) * 1000000)::bigint, 0) from live
union all select {processing}::smallint, processing, at_all, 0 from live
union all select status, total, total >= $2, 0 from ended
union all
select {sent}::smallint,
       (select count(*) from latest where tenant = $1 and id > ` + statsCutoffSQL + `) - (select count(*) from unsent where tenant = $1),
       (select count(*) from latest) >= $3, 0`

const statsCutoffSQL = `(select id from cutoff)`

var (
	tenantStatsSQL = register(tenantStatsTemplate,
		"{live}", `@notification_queue x where x.tenant = $1 and x.tenant <> ''`,
		"{latest}", tenantScan(new("any"), "$1").latest("x"),
		"{unfinished}", `unnest(array[{pending}, {processing}]::smallint[]) as s(status)
     cross join lateral (select x.tenant from `+tenantQueueScan("$1", "s.status").after("x", statsCutoffSQL)+` limit $3) t`,
		"{ended}", outcomeScan(new("any"), "$1", "s.status").after("x", statsCutoffSQL),
	)
	emptyTenantStatsSQL = register(tenantStatsTemplate,
		"{live}", `@notification_queue x`,
		"{latest}", tenantScan(nil, "").latest("x"),
		"{unfinished}", `(select x.tenant from `+indexScan{table: "@notification_queue"}.after("x", statsCutoffSQL)+` limit $3) t`,
		"{ended}", outcomeScan(new("any"), "$1", "s.status").after("x", statsCutoffSQL),
	)
)

// TenantStats is Stats for the jobs of a tenant.
func (s *Store) TenantStats(ctx context.Context, pool *pgxpool.Pool, tenant string) (notifyqtype.Stats, error) {
	var stats notifyqtype.Stats
	err := poolRead(ctx, pool, func(b *pgx.Batch) {
		b.Queue(s.tenantStatsText(tenant), tenant, CountCap+1, TenantCap+1).Query(func(rows pgx.Rows) (err error) {
			stats, err = collectCounts(rows)
			return err
		})
	})
	return stats, err
}

func (s *Store) tenantStatsText(tenant string) string {
	if hasName(&tenant) {
		return s.sql(tenantStatsSQL)
	}
	return s.sql(emptyTenantStatsSQL)
}

// UnneededReasons are the reasons of jobs that were cancelled because another job took their place, or because their
// message was no longer needed.
var UnneededReasons = []string{"replaced", "fallback_started", "fallback_unused", OmittedRead}

// Cancellations counts cancelled jobs by their reason.
type Cancellations struct {
	Total    int64
	Digested int64 // part of Total
	Unneeded int64 // part of Total
	Capped   bool  // there may be further cancelled jobs
}

// CancellationsCap is how many of the latest cancelled jobs are read. No index has their reasons.
const CancellationsCap = 10_000

// An operator's reason always has a private_reason.
const cancellationsTemplate = `
select count(*), count(*) filter (where o.private_reason is null and o.reason = '` + notifyqtype.ReasonDigested + `'),
       count(*) filter (where o.private_reason is null and o.reason = any($1::text[]))
  from ({jobs} limit $2) o`

var (
	cancellationsSQL = register(cancellationsTemplate, "{jobs}", `
select o.reason, o.private_reason from @notification_outcomes o
 where $3::text is null and o.status = any(array[{cancelled}::smallint]) and o.status <> {sent} order by o.status desc, o.id desc`)
	tenantCancellationsSQL = register(cancellationsTemplate, "{jobs}", `
select o.reason, o.private_reason from `+outcomeScan(new("any"), "$3::text", "{cancelled}::smallint").latest("o"))

	groupCancellationsSQL      = registerGroupCancellations(`n.tenant = $3`)
	allTenantsCancellationsSQL = registerGroupCancellations(`$3::text is not null`)
)

func registerGroupCancellations(member string) statement {
	return register(cancellationsTemplate, "{jobs}", `
select o.* from (select n.id from @notifications n where `+member+` and n.group_name = any(array[$4::text]) order by n.group_name) n
 cross join lateral (
     select o.reason, o.private_reason from @notification_outcomes o where o.id = n.id and o.status + 0 = {cancelled} offset 0) o`)
}

// Cancellations counts the latest cancelled jobs of a tenant, or of all tenants if it is nil.
func (s *Store) Cancellations(ctx context.Context, pool *pgxpool.Pool, tenant *string) (Cancellations, error) {
	if tenant != nil {
		return s.countCancellations(ctx, pool, tenantCancellationsSQL, CancellationsCap, tenant)
	}
	return s.countCancellations(ctx, pool, cancellationsSQL, CancellationsCap, nil)
}

// GroupCancellations counts the cancelled jobs of a group. It looks up every job of the group.
func (s *Store) GroupCancellations(ctx context.Context, pool *pgxpool.Pool, group GroupKey) (Cancellations, error) {
	if group.Tenant == AllTenants {
		return s.countCancellations(ctx, pool, allTenantsCancellationsSQL, CountCap, group.Tenant, group.Name)
	}
	return s.countCancellations(ctx, pool, groupCancellationsSQL, CountCap, group.Tenant, group.Name)
}

func (s *Store) countCancellations(
	ctx context.Context, pool *pgxpool.Pool, st statement, limit int64, args ...any,
) (Cancellations, error) {
	args = append([]any{UnneededReasons, limit}, args...)

	var c Cancellations
	err := poolRead(ctx, pool, func(b *pgx.Batch) {
		b.Queue(s.sql(st), args...).QueryRow(scanInto(&c.Total, &c.Digested, &c.Unneeded))
	})
	if err != nil {
		return c, err
	}

	c.Capped = c.Total >= limit
	return c, nil
}

// EventCap caps each event count.
const EventCap = 100_000

// Outbox holds outbox statistics.
type Outbox struct {
	Pending           int64
	Parked            int64
	Disabled          int64 // parked until their endpoint is enabled
	Capped            bool  // a count stopped at EventCap
	Published         int64
	Estimated         bool // Published is an estimate
	OldestPending     time.Duration
	OldestDue         time.Duration
	Failing           []int64 // one count per requested threshold
	DisabledEndpoints int64
	DeliveryLag       time.Duration // OldestDue for tenants' deliveries
	HasOrdered        bool          // an ordered event is unpublished
	SeesOrder         bool          // the role may read the order and headers of events
}

// Pending events are never sorted or fully scanned: counts stop at $1, and ages come from the first index entries. The
// first due event is at least as old as every unmodified event; the others have a separate index by age. Published
// events have no index and are counted only if the table is small.
var outboxSQL = register(`
with pending as (
    select count(*) as n from (select from @outbox_events e where e.published_at is null and e.parked_at is null limit $1) t
), parked as (
    select count(*) as n, count(*) filter (where t.parked_reason = 'disabled') as disabled
      from (select e.parked_reason from @outbox_events e where e.parked_at is not null limit $1) t
), first as (
    select (select e.created_at from @outbox_events e where e.published_at is null and e.parked_at is null
               and e.next_attempt_at > '-infinity' order by e.next_attempt_at, e.id limit 1) as first,
           (select e.next_attempt_at from @outbox_events e where e.published_at is null and e.parked_at is null
               and e.next_attempt_at > '-infinity' order by e.next_attempt_at, e.id limit 1) as due,
           (select e.created_at from @outbox_events e
             where e.published_at is null and e.parked_at is null and e.next_attempt_at > e.created_at and e.created_at > '-infinity'
             order by e.created_at limit 1) as touched
), history as (
    select greatest(c.reltuples, 0)::bigint as rows from pg_catalog.pg_class c where c.oid = '@outbox_events'::regclass
), seen as (
    select count(*) as n, count(*) filter (where t.published_at is not null) as published
      from (select e.published_at from @outbox_events e where (select h.rows from history h) < $1 order by e.id limit $1) t
), published as (
    select case when h.rows < $1 and seen.n < $1 then seen.published
                else greatest(h.rows - pending.n - parked.n, seen.published) end as n,
           h.rows >= $1 or seen.n >= $1 as estimated
      from history h, seen, pending, parked
)
select pending.n, parked.n, parked.disabled, pending.n >= $1 or parked.n >= $1, published.n, published.estimated,
       (select case when isfinite(t.oldest) then greatest(extract(epoch from statement_timestamp() - t.oldest) * 1000000, 0)::bigint end
          from (select least(nullif(first.first, '-infinity'), first.touched) as oldest) t),
       case when isfinite(first.due) then greatest(extract(epoch from statement_timestamp() - first.due) * 1000000, 0)::bigint end,
       (select array_agg((select count(*) from (select from @outbox_events e
                where e.published_at is null and e.parked_at is null and e.failure_count > 0 and e.failure_count >= t.least order by e.failure_count limit $1) c)
                order by t.position)
          from unnest($2::int[]) with ordinality as t(least, position)),
       (select count(*) from (select distinct on (w.name) w.disabled_at from @webhook_endpoints w order by w.name, w.met_at desc) w
         where w.disabled_at is not null)
  from pending, parked, first, published`)

// Outbox returns outbox statistics. Plans are forced because planner statistics are stale after a drain. thresholds are
// failure counts of at least 1.
func (s *Store) Outbox(ctx context.Context, pool *pgxpool.Pool, thresholds []int32) (Outbox, error) {
	var stats Outbox
	var seesSignals bool
	err := poolRead(ctx, pool, func(b *pgx.Batch) {
		b.Queue(s.sql(outboxSQL), EventCap, thresholds).QueryRow(func(row pgx.Row) error {
			var pending, due pgtype.Int8
			err := row.Scan(
				&stats.Pending,
				&stats.Parked,
				&stats.Disabled,
				&stats.Capped,
				&stats.Published,
				&stats.Estimated,
				&pending,
				&due,
				&stats.Failing,
				&stats.DisabledEndpoints,
			)
			if err != nil {
				return err
			}

			stats.OldestPending = fromMicros(pending.Int64)
			stats.OldestDue = fromMicros(due.Int64)
			return nil
		})

		b.Queue(s.sql(deliveryLagSQL)).QueryRow(func(row pgx.Row) error {
			var lag int64
			if err := row.Scan(&lag); err != nil {
				return err
			}

			stats.DeliveryLag = fromMicros(lag)
			return nil
		})

		b.Queue(s.sql(outboxPrivilegesSQL)).QueryRow(scanInto(&stats.SeesOrder, &seesSignals))
	})
	if err != nil {
		return stats, err
	}
	if !stats.SeesOrder || stats.Pending+stats.Parked == 0 {
		return stats, nil
	}

	var lag int64
	err = poolRead(ctx, pool, func(b *pgx.Batch) {
		b.Queue(s.sql(hasOrderedEventsSQL)).QueryRow(scanInto(&stats.HasOrdered))
		if seesSignals {
			b.Queue(s.sql(signalLagSQL), signalLagCap).QueryRow(scanInto(&lag))
		}
	})
	stats.OldestDue = max(stats.OldestDue, fromMicros(lag))
	return stats, err
}

// The upgrade gives a role for reports no privilege on the signals, nor on new columns if it may read only some.
var outboxPrivilegesSQL = register(`
select has_column_privilege('@outbox_events', 'order_key', 'select') and has_column_privilege('@outbox_events', 'headers', 'select'),
       has_table_privilege('@outbox_signals', 'select')`)

// Tally counts a channel's deliveries with one resulting status.
type Tally struct {
	Channel  string
	Status   int16
	Count    int64
	Late     int64 // total start delay in microseconds
	MostLate int64 // maximum start delay in microseconds
}

// Merge adds another tally for the same channel and status.
func (t *Tally) Merge(o *Tally) {
	t.Count += o.Count
	t.Late += o.Late
	t.MostLate = max(t.MostLate, o.MostLate)
}

var addOutcomesSQL = register(`
insert into @outcome_minutes as m (worker, outcome, channel, count, late_total, late_most)
select $1, t.outcome, t.channel, t.count, t.late * interval '1 microsecond', t.most * interval '1 microsecond'
  from unnest($2::smallint[], $3::text[], $4::int[], $5::bigint[], $6::bigint[]) as t(outcome, channel, count, late, most)
on conflict (minute, channel, outcome, worker) do update
   set count = m.count + excluded.count, late_total = m.late_total + excluded.late_total,
       late_most = greatest(m.late_most, excluded.late_most)`)

// AddOutcomes adds a worker's counts to the current minute. The write may have committed despite an error.
func (s *Store) AddOutcomes(ctx context.Context, pool *pgxpool.Pool, worker uuid.UUID, all []Tally) error {
	return pipeline(ctx, pool, beginSQL, asyncPrelude, func(b *pgx.Batch) {
		b.Queue(s.sql(addOutcomesSQL),
			pgUUID(worker),
			column(all, func(t *Tally) pgtype.Int2 { return int2(t.Status) }),
			column(all, func(t *Tally) pgtype.Text { return text(t.Channel) }),
			column(all, func(t *Tally) pgtype.Int4 { return int4(int(min(t.Count, math.MaxInt32/2))) }),
			column(all, func(t *Tally) pgtype.Int8 { return pgInt8(t.Late) }),
			column(all, func(t *Tally) pgtype.Int8 { return pgInt8(t.MostLate) }),
		)
	})
}

// Rows are read newest first, so the cap drops the oldest. Buckets have a fixed origin, so they align across queries.
var outcomesSQL = register(`
select date_bin($3::bigint * interval '1 microsecond', m.minute, {zero}), m.channel,
       coalesce(sum(m.count) filter (where m.outcome = {sent}), 0), coalesce(sum(m.count) filter (where m.outcome = {pending}), 0),
       coalesce(sum(m.count) filter (where m.outcome = {failed}), 0), coalesce(sum(m.count) filter (where m.outcome = {dead_lettered}), 0),
       (extract(epoch from sum(m.late_total)) * 1000000 / sum(m.count))::bigint, (extract(epoch from max(m.late_most)) * 1000000)::bigint
  from (select m.minute, m.channel, m.outcome, m.count, least(m.late_total, {ages}) as late_total, least(m.late_most, {ages}) as late_most
          from @outcome_minutes m
         where m.minute >= date_bin($3::bigint * interval '1 microsecond',
                                    coalesce($1::timestamptz, coalesce($2::timestamptz, statement_timestamp()) - interval '3 hours'), {zero})
           and m.minute < coalesce($2::timestamptz, statement_timestamp()) and ($4::text is null or m.channel = $4)
         order by m.minute desc
         limit $5) m
 group by 1, 2
 order by 1, 2`, "{zero}", bucketOrigin, "{ages}", maxDelay)

// Replacements for {zero}, the bucket origin, and {ages}, a finite upper bound on delays.
const (
	bucketOrigin = `timestamptz '2000-01-01 00:00:00+00'`
	maxDelay     = `interval '1000 years'`
)

// outcomesCap limits the rows read. It covers 100 workers, two channels and two outcomes for three days.
const outcomesCap = 2_000_000

// Outcomes returns the non-empty buckets. until defaults to now, and since to three hours earlier. An empty channel
// means all channels.
func (s *Store) Outcomes(
	ctx context.Context, pool *pgxpool.Pool, since, until time.Time, step time.Duration, channel string,
) ([]notifyqtype.Outcomes, error) {
	steps := []notifyqtype.Outcomes{}
	err := poolRead(ctx, pool, func(b *pgx.Batch) {
		args := []any{optionalTime(since), optionalTime(until), micros(step), optionalText(channel), outcomesCap}
		queueForEachRow(b, s.sql(outcomesSQL), args, func(row pgx.CollectableRow) error {
			var o notifyqtype.Outcomes
			var mean, most int64
			err := row.Scan(timeScanner{&o.At}, (*string)(&o.Channel), &o.Sent, &o.Retried, &o.Failed, &o.DeadLettered, &mean, &most)
			if err != nil {
				return err
			}

			o.At = o.At.UTC()
			o.MeanLate = fromMicros(mean)
			o.MostLate = fromMicros(most)
			steps = append(steps, o)
			return nil
		})
	})
	return steps, err
}

var pruneOutcomesSQL = register(`
with old as materialized (
    select m.minute, m.channel, m.outcome, m.worker from @outcome_minutes m
     where m.minute < statement_timestamp() - interval '8 days'
     order by m.minute limit $1 for update skip locked
)
delete from @outcome_minutes m using old o
 where m.minute = any(array[o.minute]) and m.channel = any(array[o.channel]) and m.outcome = any(array[o.outcome])
   and m.worker = any(array[o.worker])`)

// PruneOutcomes deletes up to limit expired rows.
func (s *Store) PruneOutcomes(ctx context.Context, pool *pgxpool.Pool, limit int) (deleted int, err error) {
	return deleteUpTo(ctx, pool, s.sql(pruneOutcomesSQL), limit)
}

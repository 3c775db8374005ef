package store

import (
	"context"
	"time"

	"github.com/jackc/pgx/v5"
	"github.com/jackc/pgx/v5/pgtype"
	"github.com/jackc/pgx/v5/pgxpool"
)

// EventCap caps each event count.
const EventCap = 100_000

// Outbox holds outbox statistics.
type Outbox struct {
	Pending, Parked, Disabled int64 // Disabled: parked until their endpoint is enabled
	Capped                    bool  // a count stopped at EventCap
	Published                 int64
	Estimated                 bool // Published is an estimate
	OldestPending, OldestDue  time.Duration
	Failing                   []int64 // one count per requested threshold
	DisabledEndpoints         int64
	DeliveryLag               time.Duration // OldestDue for tenants' deliveries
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

// Outbox returns outbox statistics. Plans are pinned because planner statistics are stale after a drain. thresholds are
// failure counts of at least 1.
func (s *Store) Outbox(ctx context.Context, pool *pgxpool.Pool, thresholds []int32) (o Outbox, err error) {
	err = pinnedRead(ctx, pool, func(b *pgx.Batch) {
		b.Queue(s.sql(outboxSQL), EventCap, thresholds).QueryRow(func(row pgx.Row) error {
			var pending, due pgtype.Int8
			err := row.Scan(&o.Pending, &o.Parked, &o.Disabled, &o.Capped, &o.Published, &o.Estimated, &pending, &due, &o.Failing, &o.DisabledEndpoints)
			o.OldestPending, o.OldestDue = span(pending.Int64), span(due.Int64)
			return err
		})
		b.Queue(s.sql(deliveryLagSQL)).QueryRow(func(row pgx.Row) error {
			var lag int64
			err := row.Scan(&lag)
			o.DeliveryLag = span(lag)
			return err
		})
	})
	return o, err
}

var eventsDueSoonSQL = register(`
select count(*)
  from @outbox_events e
 where e.published_at is null and e.parked_at is null
   and (e.claim_token is not null or e.next_attempt_at <= statement_timestamp() + $1::bigint * interval '1 microsecond')`)

// EventsDueSoon counts events that are claimed or due within d. It scans all pending events, so use it only in tests.
func (s *Store) EventsDueSoon(ctx context.Context, q Querier, d time.Duration) (int, error) {
	var n int
	err := q.QueryRow(ctx, s.sql(eventsDueSoonSQL), micros(d)).Scan(&n)
	return n, err
}

package store

// This file keeps ordered events in order. Package relay describes heads, signals and runs.

import (
	"bytes"
	"context"
	"slices"
	"time"

	"github.com/google/uuid"
	"github.com/jackc/pgx/v5"
	"github.com/jackc/pgx/v5/pgtype"
	"github.com/jackc/pgx/v5/pgxpool"
)

// isWaitingSQL matches an event that waits for an earlier one. It is written so that it cannot use an index.
const isWaitingSQL = `coalesce(e.published_at, e.parked_at, e.next_attempt_at) = 'infinity'`

// A purge deletes a tenant's events in batches, so the first remaining event of a key may follow one that was never published.
const isNotPurgedSQL = `coalesce(e.tenant, '') <> all(array(select p.tenant from @tenant_purges p where p.finished_at is null))`

var orderInUseSQL = register(`
select coalesce((select e.order_key from @outbox_events e where e.order_key is not null and e.published_at is null
                  order by e.order_key limit 1),
                (select s.order_key from @outbox_signals s order by s.created_at limit 1)) is not null`)

// OrderInUse reports whether a claim or a search for topics has ever found that ordered events exist.
func (s *Store) OrderInUse() bool { return s.orderInUse.Load() }

// queueOrderCheck looks for ordered events within another transaction, so that an outbox without them needs no more round trips.
func (s *Store) queueOrderCheck(b *pgx.Batch) {
	if s.OrderInUse() {
		return
	}

	b.Queue(s.sql(orderInUseSQL)).QueryRow(func(row pgx.Row) error {
		var inUse bool
		if err := row.Scan(&inUse); err != nil {
			return err
		}

		s.orderInUse.CompareAndSwap(false, inUse)
		return nil
	})
}

// A locked head can be skipped. A relay that locks it either promotes it or writes a signal, and SignalHeads covers the rest.
//
// The search for a head passes over all of its key's events that were published since the oldest snapshot, so each one is timed.
var promoteHeadsSQL = register(`
with taken as materialized (
    select s.created_at, s.event_id, s.order_key
      from @outbox_signals s
     where (s.created_at, s.event_id) > ($1::timestamptz, $2::uuid)
     order by s.created_at, s.event_id
     limit $3
       for update skip locked
), deleted as (
    delete from @outbox_signals s using taken t where s.created_at = any(array[t.created_at]) and s.event_id = t.event_id
), searched as materialized (
    select k.order_key, clock_timestamp() as began,
           (select e.id from @outbox_events e where e.order_key = k.order_key and e.published_at is null order by e.seq, e.id limit 1) as id,
           clock_timestamp() as ended
      from (select order_key from taken where order_key <> all($4::uuid[]) union select unnest($5::uuid[])) k
), heads as materialized (
    select e.id, e.topic
      from searched h
     cross join lateral (select e.id, {topic} as topic from @outbox_events e
                          where e.id = h.id and {waiting} and {not_purged} for update of e skip locked) e
), promoted as (
    update @outbox_events e set next_attempt_at = statement_timestamp() from heads h where e.id = any(array[h.id])
)
select count(*), coalesce(max(created_at), $1), statement_timestamp(), array(select distinct topic from heads),
       array(select distinct order_key from taken), array(select order_key from searched where ended - began > interval '2 ms')
  from taken`,
	"{waiting}", isWaitingSQL, "{not_purged}", isNotPurgedSQL, "{topic}", indexedTopicSQL)

// HeadSearch selects the keys for PromoteHeads.
type HeadSearch struct {
	After   Cursor
	Signals int         // the most signals to take
	Except  []uuid.UUID // keys that the caller promotes separately, if they are signalled
	Keys    []uuid.UUID // keys that need no signal
}

func (p *HeadSearch) args() []any {
	return []any{cursorTime(p.After), pgUUID(p.After.ID), p.Signals, uuids(p.Except), uuids(p.Keys)}
}

// PromotedHeads is the result of PromoteHeads.
type PromotedHeads struct {
	Signals   int
	Next      Cursor      // from which to read more signals
	Due       []DueTopic  // the topics of the promoted heads
	Signalled []uuid.UUID // the keys of the signals
	Slow      []uuid.UUID // the keys whose heads took long to find
}

// PromoteHeads deletes signals, and makes the heads of their keys due.
func (s *Store) PromoteHeads(ctx context.Context, pool *pgxpool.Pool, p HeadSearch) (PromotedHeads, error) {
	var promotion PromotedHeads
	var dueAt time.Time
	var names []string
	err := poolWriteAsync(ctx, pool, func(b *pgx.Batch) {
		b.Queue(s.sql(promoteHeadsSQL), p.args()...).
			QueryRow(scanInto(&promotion.Signals, timeScanner{&promotion.Next.At}, &dueAt, &names, &promotion.Signalled, &promotion.Slow))
	})
	if err != nil {
		return PromotedHeads{}, err
	}

	for _, name := range names {
		promotion.Due = append(promotion.Due, DueTopic{Topic: topicFromIndex(name), From: Cursor{At: dueAt}})
	}
	return promotion, nil
}

// A skip scan, which reads the head of each key. The insert is a separate statement, because Citus cannot combine it with recursion.
var waitingHeadsSQL = register(`
with recursive walk (order_key, id, waiting) as (
    select $1::uuid, null::uuid, false
    union all
    select e.order_key, e.id, e.waiting
      from walk w
     cross join lateral (
         select e.order_key, e.id, {waiting} as waiting from @outbox_events e
          where e.order_key > w.order_key and e.published_at is null
          order by e.order_key, e.seq, e.id limit 1) e
), heads as materialized (
    select * from walk where id is not null limit $2
)
select coalesce(array_agg(id) filter (where waiting), '{}'), coalesce(array_agg(order_key) filter (where waiting), '{}'),
       case when count(*) = $2 then max(order_key::text collate "C")::uuid end
  from heads`, "{waiting}", isWaitingSQL)

var signalHeadsSQL = register(`
insert into @outbox_signals (created_at, event_id, order_key)
select statement_timestamp(), h.id, h.order_key from unnest($1::uuid[], $2::uuid[]) as h(id, order_key)`)

// SignalHeads looks at up to limit keys after the given one, and writes a signal for each head that still waits. next is zero
// after the last key.
func (s *Store) SignalHeads(ctx context.Context, pool *pgxpool.Pool, after uuid.UUID, limit int) (signals int, next uuid.UUID, err error) {
	var ids, keys pgtype.FlatArray[pgtype.UUID]
	var last pgtype.UUID
	err = workerRead(ctx, pool, func(b *pgx.Batch) {
		b.Queue(s.sql(waitingHeadsSQL), pgUUID(after), limit).QueryRow(scanInto(&ids, &keys, &last))
	})
	if err != nil {
		return 0, after, err
	}
	if len(ids) == 0 {
		return 0, last.Bytes, nil
	}

	err = poolWriteAsync(ctx, pool, func(b *pgx.Batch) {
		b.Queue(s.sql(signalHeadsSQL), ids, keys)
	})
	if err != nil {
		return 0, after, err
	}

	return len(ids), last.Bytes, nil
}

// An event that committed late can precede a claimed head, and a later event of its transaction must not overtake it. Such a head
// gets no successors. A run also ends before any event that is a head itself.
var successorsSQL = register(`
select h.position - 1, e.id, e.topic, e.key, e.body, e.headers, coalesce(e.tenant, ''), e.created_at
  from unnest($1::uuid[], $2::uuid[]) with ordinality as h(id, order_key, position)
 cross join lateral (
     select e.id, e.topic, e.key, e.body, e.headers, e.tenant, e.created_at,
            first_value(e.id) over run = h.id and bool_and(e.id = h.id or {waiting}) over run as follows,
            sum(octet_length(e.body) + coalesce(octet_length(e.headers::text), 0)) over run as bytes
       from @outbox_events e
      where e.order_key = h.order_key and e.published_at is null
     window run as (order by e.seq, e.id rows unbounded preceding)
      order by e.seq, e.id limit $3) e
 where e.follows and e.id <> h.id and e.bytes <= $4 and {not_purged}`, "{waiting}", isWaitingSQL, "{not_purged}", isNotPurgedSQL)

// Successors returns, for each claimed head, the events that may be sent after it, in order. Each run has at most maxEvents and
// maxBytes, including its head.
func (s *Store) Successors(ctx context.Context, pool *pgxpool.Pool, heads []ClaimedEvent, maxEvents, maxBytes int) ([][]ClaimedEvent, error) {
	successors := make([][]ClaimedEvent, len(heads))
	scan := func(row pgx.CollectableRow) error {
		var head int
		var e ClaimedEvent
		if err := row.Scan(&head, &e.ID, &e.Topic, &e.Key, &e.Body, &e.Headers, &e.Tenant, timeScanner{&e.CreatedAt}); err != nil {
			return err
		}

		e.OrderKey = heads[head].OrderKey
		e.ClaimedAt = heads[head].ClaimedAt
		e.Due = heads[head].Due
		successors[head] = append(successors[head], e)
		return nil
	}

	err := workerRead(ctx, pool, func(b *pgx.Batch) {
		queueForEachRow(b, s.sql(successorsSQL), successorArgs(heads, maxEvents, maxBytes), scan)
	})
	if err != nil {
		return nil, err
	}
	return successors, nil
}

func successorArgs(heads []ClaimedEvent, maxEvents, maxBytes int) []any {
	return []any{
		column(heads, func(e *ClaimedEvent) pgtype.UUID { return pgUUID(e.ID) }),
		column(heads, func(e *ClaimedEvent) pgtype.UUID { return pgUUID(e.OrderKey) }),
		maxEvents,
		maxBytes,
	}
}

// An EventRun lists ordered events that were handled under the claim of the first one. All but the last were acknowledged.
type EventRun struct {
	IDs   []uuid.UUID
	Token uuid.UUID
}

// Marks the acknowledged events as published, and moves the claim to the last event. The usual statements then record that one's
// outcome. The next head cannot be promoted here, because its writer may commit after this statement's snapshot.
var endRunsSQL = register(`
with held as materialized (
    select r.*, e.id, e.order_key, e.locked_by, e.next_attempt_at, ($1::uuid[])[r.last] as last_id
      from unnest($2::bigint[], $3::bigint[], $4::uuid[]) as r(first, last, token)
     cross join lateral (select e.id, e.order_key, e.locked_by, e.next_attempt_at from @outbox_events e
                          where e.id = ($1::uuid[])[r.first] and e.claim_token = r.token for update) e
), published as (
    update @outbox_events e set published_at = statement_timestamp(), claim_token = null, locked_by = null
      from (select h.token, unnest(($1::uuid[])[h.first : h.last - 1]) as id from held h) a
     where e.id = any(array[a.id]) and (e.claim_token = a.token or {waiting})
), moved as (
    update @outbox_events e set claim_token = h.token, locked_by = h.locked_by, next_attempt_at = h.next_attempt_at
      from held h
     where e.id = any(array[h.last_id]) and h.first < h.last and {waiting}
)
insert into @outbox_signals (created_at, event_id, order_key)
select statement_timestamp(), id, order_key from held`, "{waiting}", isWaitingSQL)

func endRunsArgs(runs []EventRun) []any {
	slices.SortFunc(runs, func(a, b EventRun) int { return bytes.Compare(a.IDs[0][:], b.IDs[0][:]) })

	var ids, tokens []uuid.UUID
	var firsts, lasts []int64 // positions in ids, from 1
	for _, run := range runs {
		firsts = append(firsts, int64(len(ids)+1))
		ids = append(ids, run.IDs...)
		lasts = append(lasts, int64(len(ids)))
		tokens = append(tokens, run.Token)
	}
	return []any{uuids(ids), firsts, lasts, uuids(tokens)}
}

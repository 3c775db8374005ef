package store

// This file has what operators see and change of the events that do not get published.

import (
	"context"
	"time"

	"github.com/google/uuid"
	"github.com/jackc/pgx/v5"
	"github.com/jackc/pgx/v5/pgxpool"

	"github.com/notifyq/notifyq/internal/base/topics"
	"github.com/notifyq/notifyq/notifyqtype"
)

const (
	// A waiting event is never parked and has no failures, so an ordered event that matches hasFailedSQL is a head.
	hasFailedSQL = `e.published_at is null and (e.parked_at is not null or e.failure_count > 0)`

	// isBlockingSQL repeats the predicate of outbox_events_blocking.
	isBlockingSQL = `e.order_key is not null and ` + hasFailedSQL

	// A relay ends its attempt before the lease expires.
	isInFlightSQL = `(e.claim_token is not null and e.next_attempt_at > statement_timestamp())`
)

// WaitingCap caps the count of the events behind a head.
const WaitingCap = 1000

var blockingSQL = register(`
with page as materialized (
    (select e.id from @outbox_events e where ` + isBlockingSQL + ` and e.id > $1 order by e.id limit $2)
    union all (` + untakenPageSQL + `) order by id limit $2
)
select e.id, coalesce(e.tenant, ''), e.topic, e.key, ` + stuckReasonSQL + `,
       e.failure_count,
       (select count(*) from (select from @outbox_events w
                               where w.order_key = e.order_key and (w.seq, w.id) > (e.seq, e.id) and w.published_at is null
                               order by w.seq, w.id limit $3) w),
       e.created_at
  from page p cross join lateral (select * from @outbox_events e where e.id = p.id offset 0) e
 order by p.id`)

// Blocking returns up to limit keys whose first event has failed, is parked or is untaken. They follow the given event ID, in order.
func (s *Store) Blocking(
	ctx context.Context, pool *pgxpool.Pool, untaken []topics.Topic, after uuid.UUID, limit int,
) ([]notifyqtype.BlockedKey, error) {
	var events []notifyqtype.BlockedKey
	err := poolRead(ctx, pool, func(b *pgx.Batch) {
		b.Queue(s.sql(blockingSQL), pgUUID(after), limit, WaitingCap, indexedTopics(withoutRequests(untaken))).
			Query(collectInto(&events, scanBlocking))
	})
	return events, err
}

func scanBlocking(row pgx.CollectableRow) (notifyqtype.BlockedKey, error) {
	var e notifyqtype.BlockedKey
	err := row.Scan(&e.EventID, &e.Tenant, &e.Topic, &e.Key, &e.Reason, &e.LastError, &e.Failures, &e.Waiting, timeScanner{&e.CreatedAt})
	return e, err
}

// BlockedKeys counts the heads that are parked or keep failing.
type BlockedKeys struct {
	Count  int
	Capped bool      // there may be more
	Since  time.Time // when the oldest was written
}

const blockedKeysCap = 10_000

var blockedKeysSQL = register(`
select count(*) filter (where e.blocked), count(*) >= $2, min(e.created_at) filter (where e.blocked)
  from (select e.created_at, e.parked_at is not null or e.failure_count >= $1 as blocked
          from @outbox_events e where ` + isBlockingSQL + ` order by e.id limit $2) e`)

// BlockedKeys counts the heads that are parked, or have at least the given number of failures.
func (s *Store) BlockedKeys(ctx context.Context, pool *pgxpool.Pool, failures int) (BlockedKeys, error) {
	var keys BlockedKeys
	err := poolRead(ctx, pool, func(b *pgx.Batch) {
		b.Queue(s.sql(blockedKeysSQL), failures, blockedKeysCap).QueryRow(scanInto(&keys.Count, &keys.Capped, timeScanner{&keys.Since}))
	})
	return keys, err
}

// EventChange is the result of an operator's action on one event.
type EventChange struct {
	Found    bool
	InFlight bool // a relay's attempt prevented the change
	Done     bool
}

// The lock orders the action and a relay's claim. An event that {applies} excludes is not locked, because a relay would
// skip its promotion. {change} must return the event's ID as changed.
const changeEventTemplate = `
with target as materialized (
    select e.id, ` + isInFlightSQL + ` as in_flight from @outbox_events e where e.id = $1 and ({applies}) is true for update
), {change}, operation as (
    insert into @operations (id, what, event_id, actor, reason) overriding system value
    select {operation_id}, '{what}', id, $2, $3 from changed
)
select (select count(*) from @outbox_events where id = $1) > 0, (select count(*) from target where in_flight) > 0,
       (select count(*) from changed) > 0`

// A redriven event gets a new retry budget, and keeps its last error.
const resetEventSQL = `parked_at = null, parked_reason = null, endpoint = null, deferred_for = null,
           claim_token = null, locked_by = null, failure_count = 0, throttle_count = null`

const signalChangedSQL = `signalled as (
    insert into @outbox_signals (created_at, event_id, order_key)
    select statement_timestamp(), id, order_key from changed where order_key is not null
)`

var redriveEventSQL = register(changeEventTemplate,
	"{what}", "redrive_event",
	"{applies}", `e.parked_at is not null or `+isBlockingSQL,
	"{change}", `changed as (
    update @outbox_events e set `+resetEventSQL+`, next_attempt_at = statement_timestamp()
      from target t where e.id = $1 and not t.in_flight
    returning e.id
)`)

// The row is deleted, so no release can count it as published or redrive it.
var discardEventSQL = register(changeEventTemplate,
	"{what}", "discard_event",
	"{applies}", isDiscardableTemplate,
	"{untaken}", "$4",
	"{change}", `changed as (
    delete from @outbox_events e using target t where e.id = $1 and not t.in_flight returning e.id, e.order_key
), `+signalChangedSQL)

// RedriveEvent redrives an event that is parked, or is ordered and has failed.
func (s *Store) RedriveEvent(ctx context.Context, q Querier, id uuid.UUID, by notifyqtype.Operation) (EventChange, error) {
	return scanEventChange(q.QueryRow(ctx, s.sql(redriveEventSQL), pgUUID(id), by.Actor, by.Reason))
}

// DiscardEvent deletes an unpublished event that is parked, has failed or is untaken.
func (s *Store) DiscardEvent(ctx context.Context, q Querier, id uuid.UUID, untaken []topics.Topic, by notifyqtype.Operation) (EventChange, error) {
	return scanEventChange(q.QueryRow(ctx, s.sql(discardEventSQL), pgUUID(id), by.Actor, by.Reason, indexedTopics(untaken)))
}

func scanEventChange(row pgx.Row) (EventChange, error) {
	var change EventChange
	err := row.Scan(&change.Found, &change.InFlight, &change.Done)
	return change, err
}

var hasOrderedEventsSQL = register(`
select (select e.order_key from @outbox_events e where e.order_key is not null and e.published_at is null
         order by e.order_key limit 1) is not null`)

// signalLagCap bounds the obsolete signals that are passed over. A relay that stops can leave one for each of its slots.
const signalLagCap = 20_000

// A head is not due until a relay has handled its signal, so the signal's age is how long it has waited for a relay.
var signalLagSQL = register(`
select coalesce((
    select greatest(extract(epoch from statement_timestamp() - s.created_at) * 1000000, 0)::bigint
      from (select s.created_at, s.order_key from @outbox_signals s where s.created_at > '-infinity' and s.created_at < 'infinity'
             order by s.created_at limit $1) s
     where (select ` + isWaitingSQL + ` from @outbox_events e where e.order_key = s.order_key and e.published_at is null
             order by e.seq, e.id limit 1)
     order by s.created_at limit 1), 0)`)

// eventSample is how many events stand for the outbox where no index answers a question.
const eventSample = 1000

var oldestDueEventsSQL = register(`
select coalesce(` + indexedTopicSQL + `, ''), coalesce(e.status, 0), e.next_attempt_at
  from @outbox_events e
 where ` + isPendingEventSQL + ` and e.next_attempt_at > '-infinity' and e.next_attempt_at <= statement_timestamp()
 order by e.next_attempt_at, e.id limit $1`)

// TopicsDueSince returns when the first event of each topic fell due. It reads one page of topics, and the events that have been
// due longest. An event that no relay takes soon becomes one of those.
func (s *Store) TopicsDueSince(ctx context.Context, pool *pgxpool.Pool) (map[topics.Topic]time.Time, error) {
	since := map[topics.Topic]time.Time{}
	scanEvent := func(row pgx.CollectableRow) error {
		var name string
		var status int16
		var dueAt time.Time
		if err := row.Scan(&name, &status, timeScanner{&dueAt}); err != nil {
			return err
		}

		topic := topicFromIndex(name)
		if status != 0 {
			topic = outcomeTopics[status]
		}
		if _, seen := since[topic]; !seen {
			since[topic] = dueAt
		}
		return nil
	}

	err := poolRead(ctx, pool, func(b *pgx.Batch) {
		s.queueDueTopics(b, topicPageSize, func(topic topics.Topic, dueAt time.Time) { since[topic] = dueAt })
		queueForEachRow(b, s.sql(oldestDueEventsSQL), []any{eventSample}, scanEvent)
	})
	return since, err
}

// queueDueTopics examines up to limit topics, and calls found for those that have a due event.
func (s *Store) queueDueTopics(b *pgx.Batch, limit int, found func(topic topics.Topic, dueAt time.Time)) {
	queueForEachRow(b, s.sql(dueTopicsSQL), []any{"", limit}, func(row pgx.CollectableRow) error {
		var name string
		var dueAt time.Time
		var isDue bool
		if err := row.Scan(&name, timeScanner{&dueAt}, &isDue); err != nil {
			return err
		}

		if isDue {
			found(topicFromIndex(name), dueAt)
		}
		return nil
	})
}

var firstWrittenDueEventSQL = register(`
select min(e.created_at) filter (where e.failure_count < $2)
  from (select e.created_at, e.failure_count from @outbox_events e
         where ` + isPendingEventSQL + ` and e.next_attempt_at > '-infinity' and e.next_attempt_at <= statement_timestamp()
         order by e.next_attempt_at, e.id limit $1) e`)

// FirstWrittenDueEvent returns when the oldest due event with fewer than the given failures was written, or the zero time. It
// examines the events that have been due longest.
func (s *Store) FirstWrittenDueEvent(ctx context.Context, pool *pgxpool.Pool, failures int) (time.Time, error) {
	var written time.Time
	err := poolRead(ctx, pool, func(b *pgx.Batch) {
		b.Queue(s.sql(firstWrittenDueEventSQL), eventSample, failures).QueryRow(scanInto(timeScanner{&written}))
	})
	return written, err
}

package store

// This file finds, redrives and discards the failing events of a topic. Such an event has failed, is parked or is untaken.

import (
	"context"
	"strings"
	"time"

	"github.com/google/uuid"
	"github.com/jackc/pgx/v5"
	"github.com/jackc/pgx/v5/pgxpool"

	"github.com/notifyq/notifyq/internal/base/topics"
	"github.com/notifyq/notifyq/notifyqtype"
)

// These repeat the definition of outbox_events_failed_topic.
const (
	topicNameSQL = `(case e.status when 2 then 'notification.sent' when 3 then 'notification.failed'
           when 4 then 'notification.dead_lettered' else e.topic end) collate "C"`
	inFailedIndexSQL = `(e.parked_at is not null or e.failure_count > 0) and num_nonnulls(e.published_at) = 0`
)

// FailedTopic describes a sample of one topic's events, which are either all parked or all still retried.
type FailedTopic struct {
	Name      string
	Events    int
	Repeated  int  // those with at least the given number of failures
	Capped    bool // the topic may have more events
	LastError string
	Since     time.Time // when the oldest was written
}

// A skip scan finds the topics. They share the sample equally, so a large one cannot hide a small one.
var failedTopicsSQL = register(`
with recursive walk (topic) as (
    select ''::text collate "C"
    union all
    select e.topic from walk w
     cross join lateral (select {topic} as topic from @outbox_events e where {failed} and {topic} > w.topic order by 1 limit 1) e
), found as materialized (
    select topic from walk where topic <> '' limit $3
)
select f.topic, s.events, s.repeated, s.events = f.share, coalesce(s.last_error, ''), s.since
  from (select topic, $4::bigint / count(*) over () as share from found) f
 cross join lateral (
     select count(*) as events, count(*) filter (where e.failure_count >= $2) as repeated, min(e.created_at) as since,
            (array_agg(e.last_error order by e.at desc) filter (where e.last_error is not null))[1] as last_error
       from (select e.failure_count, e.created_at, e.last_error, coalesce(e.parked_at, e.next_attempt_at) as at
               from @outbox_events e
              where {failed} and {topic} between f.topic and f.topic
              order by {topic}, e.id limit f.share) e) s`,
	"{topic}", topicNameSQL, "{failed}", inFailedIndexSQL+` and num_nonnulls(e.parked_at) = $1::int`)

const failedSample = 10_000

// FailedTopics examines up to 1,000 topics of each kind, and failedSample of their events.
func (s *Store) FailedTopics(ctx context.Context, pool *pgxpool.Pool, failures int) (retried, parked []FailedTopic, err error) {
	scan := func(row pgx.CollectableRow) (FailedTopic, error) {
		var t FailedTopic
		err := row.Scan(&t.Name, &t.Events, &t.Repeated, &t.Capped, &t.LastError, timeScanner{&t.Since})
		return t, err
	}

	err = poolRead(ctx, pool, func(b *pgx.Batch) {
		b.Queue(s.sql(failedTopicsSQL), 0, failures, topicPageSize, failedSample).Query(collectInto(&retried, scan))
		b.Queue(s.sql(failedTopicsSQL), 1, failures, topicPageSize, failedSample).Query(collectInto(&parked, scan))
	})
	return retried, parked, err
}

// failedOfTopicTemplate merges the events of topic $3 in the given {states}. The topic is written as an ordered range, which the
// primary key cannot serve.
const failedOfTopicTemplate = `
select e.id
  from (values {states}) as state(parked)
 cross join lateral (
     select e.id from @outbox_events e
      where ` + inFailedIndexSQL + ` and num_nonnulls(e.parked_at) = state.parked
        and (` + topicNameSQL + `, e.id) > ($3::text, $1::uuid)
        and ` + topicNameSQL + ` <= $3::text
      order by ` + topicNameSQL + `, e.id limit $2) e
 order by e.id limit $2`

const (
	retriedState = `(0)`
	parkedState  = `(1)`
	bothStates   = retriedState + `, ` + parkedState
)

var (
	failedIDsSQL  = register(failedOfTopicTemplate, "{states}", bothStates)
	retriedIDsSQL = register(failedOfTopicTemplate, "{states}", retriedState)
	parkedIDsSQL  = register(failedOfTopicTemplate, "{states}", parkedState)
)

var failingSQL = register(`
with page as materialized (
    (`+failedOfTopicTemplate+`) union all (`+untakenPageSQL+`) order by id limit $2
)
select e.id, e.job_id, e.status, e.topic, e.key, e.endpoint, `+stuckReasonSQL+`,
       e.failure_count, e.created_at, e.parked_at
  from page p cross join lateral (select * from @outbox_events e where e.id = p.id offset 0) e
 order by p.id`, "{states}", bothStates)

// Failing returns up to limit of a topic's failing events after the given ID, in ID order.
func (s *Store) Failing(
	ctx context.Context, pool *pgxpool.Pool, topic string, untaken []topics.Topic, after uuid.UUID, limit int,
) ([]notifyqtype.ParkedEvent, error) {
	var events []notifyqtype.ParkedEvent
	err := poolRead(ctx, pool, func(b *pgx.Batch) {
		b.Queue(s.sql(failingSQL), pgUUID(after), limit, topic, indexedTopics(untaken)).Query(collectInto(&events, scanParked))
	})
	return events, err
}

// eventBatch is how many events of a topic one statement handles.
const eventBatch = 1000

// ForEachFailed passes the IDs of a topic's failed and parked events to do, in batches. It passes no event twice.
func (s *Store) ForEachFailed(ctx context.Context, pool *pgxpool.Pool, topic string, do func(ids []uuid.UUID) error) error {
	return s.forEachOfTopic(ctx, pool, failedIDsSQL, topic, do)
}

func (s *Store) forEachOfTopic(ctx context.Context, pool *pgxpool.Pool, st statement, topic string, do func(ids []uuid.UUID) error) error {
	var after uuid.UUID
	for {
		var ids []uuid.UUID
		err := poolRead(ctx, pool, func(b *pgx.Batch) {
			b.Queue(s.sql(st), pgUUID(after), eventBatch, topic).Query(collectIDs(&ids))
		})
		if err != nil {
			return err
		}
		if len(ids) == 0 {
			return nil
		}

		if err := do(ids); err != nil {
			return err
		}
		if len(ids) < eventBatch {
			return nil
		}
		after = ids[len(ids)-1]
	}
}

// Discard is the set of events that a dry run counted. It is stored because no condition can select it again: an event does not
// record when it first failed, and discarding a head makes its successor fail.
type Discard struct {
	ID        uuid.UUID
	Topic     string
	Events    int
	Batches   int
	CountedAt time.Time // set by FindDiscard

	// ParkedOnly spares the events that are not parked. A valid request also fails while it waits for a full backlog.
	ParkedOnly bool
}

const discardTTL = `interval '1 hour'`

// A discard that takes only parked events has an empty batch with this number. That mark outlasts the parked requests.
const parkedOnlyBatch = `-1`

var markParkedOnlySQL = register(`
insert into @outbox_discards (id, batch, topic, event_ids) values ($1::uuid, ` + parkedOnlyBatch + `, $2::text, '{}'::uuid[])
    on conflict (id, batch) do nothing`)

// A mark is committed before any parked request is deleted, so one snapshot sees at least one of them.
var isParkedOnlySQL = register(`
select (select e.id from @outbox_events e
         where ` + inFailedIndexSQL + ` and num_nonnulls(e.parked_at) = 1
           and ` + topicNameSQL + ` between $2::text and $2::text and e.channel is not null
         order by ` + topicNameSQL + `, e.id limit 1) is not null
    or exists (select from @outbox_discards d where d.id = $1::uuid and d.batch = ` + parkedOnlyBatch + `)`)

func (s *Store) isParkedOnly(ctx context.Context, pool *pgxpool.Pool, discard Discard) (bool, error) {
	if !strings.HasPrefix(discard.Topic, topics.ForwardPrefix) {
		return false, nil
	}

	var parkedOnly bool
	err := poolRead(ctx, pool, func(b *pgx.Batch) {
		b.Queue(s.sql(isParkedOnlySQL), pgUUID(discard.ID), discard.Topic).QueryRow(scanInto(&parkedOnly))
	})
	return parkedOnly, err
}

// NarrowDiscard sets discard.ParkedOnly if that applies now, and keeps it for every repetition. Call it before each batch.
func (s *Store) NarrowDiscard(ctx context.Context, pool *pgxpool.Pool, discard *Discard) error {
	if discard.ParkedOnly {
		return nil
	}

	parkedOnly, err := s.isParkedOnly(ctx, pool, *discard)
	if err != nil {
		return err
	}
	if !parkedOnly {
		return nil
	}

	discard.ParkedOnly = true
	return poolWrite(ctx, pool, func(b *pgx.Batch) {
		b.Queue(s.sql(markParkedOnlySQL), pgUUID(discard.ID), discard.Topic)
	})
}

// CountWaiting counts the failing events of a topic that are not parked.
func (s *Store) CountWaiting(ctx context.Context, pool *pgxpool.Pool, topic string, untaken []topics.Topic) (int, error) {
	waiting := 0
	count := func(ids []uuid.UUID) error {
		waiting += len(ids)
		return nil
	}

	if err := s.forEachOfTopic(ctx, pool, retriedIDsSQL, topic, count); err != nil {
		return 0, err
	}
	for _, source := range untaken {
		if err := s.forEachUntaken(ctx, pool, source, count); err != nil {
			return 0, err
		}
	}
	return waiting, nil
}

var addDiscardBatchSQL = register(`
insert into @outbox_discards (id, batch, topic, event_ids) values ($1::uuid, $2::int, $3::text, $4::uuid[])`)

// Each new batch removes several old ones. The second hour lets a discard finish that was confirmed at the last moment.
var pruneDiscardsSQL = register(`
with oldest as materialized (
    select d.id, d.batch, d.counted_at from @outbox_discards d order by d.id, d.batch limit 10 for update skip locked
)
delete from @outbox_discards d using oldest o
 where d.id = any(array[o.id]) and d.batch = o.batch and o.counted_at < statement_timestamp() - 2 * ` + discardTTL)

// PrepareDiscard counts a topic's failing events, or only its parked ones, and stores their IDs.
func (s *Store) PrepareDiscard(ctx context.Context, pool *pgxpool.Pool, topic string, untaken []topics.Topic) (Discard, error) {
	id, err := uuid.NewV7()
	if err != nil {
		return Discard{}, err
	}

	discard := Discard{ID: id, Topic: topic}
	discard.ParkedOnly, err = s.isParkedOnly(ctx, pool, discard)
	if err != nil {
		return Discard{}, err
	}

	add := func(ids []uuid.UUID) error {
		batch := discard.Batches
		discard.Batches++
		discard.Events += len(ids)

		return poolWrite(ctx, pool, func(b *pgx.Batch) {
			b.Queue(s.sql(pruneDiscardsSQL))
			b.Queue(s.sql(addDiscardBatchSQL), pgUUID(id), batch, topic, uuids(ids))
			if discard.ParkedOnly {
				b.Queue(s.sql(markParkedOnlySQL), pgUUID(id), topic)
			}
		})
	}

	if discard.ParkedOnly {
		if err := s.forEachOfTopic(ctx, pool, parkedIDsSQL, topic, add); err != nil {
			return Discard{}, err
		}
		return discard, nil
	}

	if err := s.ForEachFailed(ctx, pool, topic, add); err != nil {
		return Discard{}, err
	}
	for _, source := range untaken {
		if err := s.forEachUntaken(ctx, pool, source, add); err != nil {
			return Discard{}, err
		}
	}
	return discard, nil
}

var findDiscardSQL = register(`
select sum(cardinality(d.event_ids)), count(*), max(d.counted_at) from @outbox_discards d where d.id = $1 and d.topic = $2 and d.batch >= 0
having max(d.counted_at) > statement_timestamp() - ` + discardTTL)

// FindDiscard returns a discard without batches if the ID is unknown, has expired or belongs to another topic.
func (s *Store) FindDiscard(ctx context.Context, pool *pgxpool.Pool, id uuid.UUID, topic string) (Discard, error) {
	discard := Discard{ID: id, Topic: topic}
	err := poolRead(ctx, pool, func(b *pgx.Batch) {
		b.Queue(s.sql(findDiscardSQL), pgUUID(id), topic).Query(func(rows pgx.Rows) error {
			return scanOptional(rows, &discard.Events, &discard.Batches, timeScanner{&discard.CountedAt})
		})
	})
	return discard, err
}

var discardBatchSQL = register(`select unnest(d.event_ids) from @outbox_discards d where d.id = $1 and d.batch = $2`)

// DiscardBatch returns the events of one batch. Batches are numbered from 0.
func (s *Store) DiscardBatch(ctx context.Context, pool *pgxpool.Pool, id uuid.UUID, batch int) ([]uuid.UUID, error) {
	var ids []uuid.UUID
	err := poolRead(ctx, pool, func(b *pgx.Batch) {
		b.Queue(s.sql(discardBatchSQL), pgUUID(id), batch).Query(collectIDs(&ids))
	})
	return ids, err
}

// TopicChange is the result of an operator's action on events of one topic.
type TopicChange struct {
	Done     int
	InFlight int // includes events that another transaction has locked
}

// Waiting for a lock could deadlock with a relay that records outcomes, so a locked event counts as in flight.
const changeTopicTemplate = `
with eligible as materialized (
    select e.id from unnest($5::uuid[]) as given(id)
     cross join lateral (select e.id from @outbox_events e where e.id = given.id and ({applies}) is true offset 0) e
), target as materialized (
    select e.id from eligible
     cross join lateral (select e.id from @outbox_events e
                          where e.id = eligible.id and (({applies}) and not ` + isInFlightSQL + `) is true
                            for update skip locked) e
), {change}, operation as (
    insert into @operations (id, what, actor, reason, bulk_id, details, topic, affected) overriding system value
    select {operation_id}, '{what}', $1::text, $2::text, $3::uuid, $4::text, $6::text, count(*) from target having count(*) > 0
)
select count(*), (select count(*) from eligible) - count(*) from changed`

var redriveTopicSQL = register(changeTopicTemplate,
	"{what}", "redrive_events",
	"{applies}", hasFailedSQL,
	"{change}", `paced as materialized (
    select id, statement_timestamp() + ($7::bigint + row_number() over () - 1) * $8::bigint * interval '1 microsecond' as due from target
), changed as (
    update @outbox_events e set `+resetEventSQL+`, next_attempt_at = p.due
      from paced p where e.id = any(array[p.id])
    returning e.id
)`)

// An application can write a new event with the ID of a discarded one, which created_at tells apart.
var discardTopicSQL = register(changeTopicTemplate,
	"{what}", "discard_events",
	"{applies}", `e.created_at <= $7::timestamptz and (e.parked_at is not null or not $9::boolean) and (`+isDiscardableTemplate+`)`,
	"{untaken}", "$8",
	"{change}", `changed as (
    delete from @outbox_events e using target t where e.id = any(array[t.id]) returning e.id, e.order_key
), `+signalChangedSQL)

// RedriveFailed redrives those of the events that have failed or are parked. They fall due at the given interval, after the
// earlier events of the same redrive.
func (s *Store) RedriveFailed(
	ctx context.Context, q Querier, topic string, ids []uuid.UUID, earlier int, every time.Duration, action BulkAction,
) (TopicChange, error) {
	var change TopicChange
	args := append(action.args(), uuids(ids), topic, earlier, micros(every))
	err := q.QueryRow(ctx, s.sql(redriveTopicSQL), args...).Scan(&change.Done, &change.InFlight)
	return change, err
}

// DiscardCounted deletes those of a discard's events that are still failing, or with ParkedOnly still parked.
func (s *Store) DiscardCounted(
	ctx context.Context, q Querier, discard Discard, ids []uuid.UUID, untaken []topics.Topic, action BulkAction,
) (TopicChange, error) {
	var change TopicChange
	args := append(action.args(), uuids(ids), discard.Topic, optionalTime(discard.CountedAt), indexedTopics(untaken), discard.ParkedOnly)
	err := q.QueryRow(ctx, s.sql(discardTopicSQL), args...).Scan(&change.Done, &change.InFlight)
	return change, err
}

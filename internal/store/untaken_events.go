package store

// An untaken head is an ordered event that has been due for 30 s, and whose topic no relay takes. Callers say which topics
// those are. Such heads have no index of their own, because every ordered event would pay for it.

import (
	"context"
	"time"

	"github.com/google/uuid"
	"github.com/jackc/pgx/v5"
	"github.com/jackc/pgx/v5/pgtype"
	"github.com/jackc/pgx/v5/pgxpool"

	"github.com/notifyq/notifyq/internal/base/topics"
)

const (
	isOverdueSQL     = inTopicIndexSQL + ` and e.next_attempt_at <= statement_timestamp() - ` + processTTL
	isUntriedHeadSQL = `e.order_key is not null and e.failure_count = 0`

	isDiscardableTemplate = hasFailedSQL + `
        or ` + isUntriedHeadSQL + ` and ` + isOverdueSQL + `
       and ` + indexedTopicSQL + ` = any({untaken}::text[])`

	// stuckReasonSQL is the reason and the last error of an event that has failed, is parked or is an untaken head.
	stuckReasonSQL = `coalesce(e.parked_reason, case when e.failure_count = 0 then 'no_relay' else '' end),
       case when e.parked_at is null and e.failure_count = 0 then 'no running relay takes this topic' else coalesce(e.last_error, '') end`

	overdueOfTopicSQL = `
     select e.id, e.created_at, ` + isUntriedHeadSQL + ` as is_head from @outbox_events e
      where ` + isOverdueSQL + `
        and ` + indexedTopicSQL + ` = t.topic
      order by e.next_attempt_at, e.id`

	// untakenPageSQL has to sort, so it examines only the oldest events of each topic in $4.
	untakenPageSQL = `
select e.id from unnest($4::text[]) as t(topic)
 cross join lateral (` + overdueOfTopicSQL + ` limit 200000) e
 where e.is_head and e.id > $1::uuid
 order by e.id limit $2`
)

func indexedTopics(all []topics.Topic) pgtype.FlatArray[*pgtype.Text] {
	return column(all, func(t *topics.Topic) pgtype.Text { return text(indexedTopic(*t)) })
}

var untakenKeysSQL = register(`
select coalesce(sum(s.heads), 0)::bigint, coalesce(bool_or(s.heads > 0 and s.events = $2::bigint), false), min(s.since)
  from unnest($1::text[]) as t(topic)
 cross join lateral (
     select count(*) as events, count(*) filter (where e.is_head) as heads, min(e.created_at) filter (where e.is_head) as since
       from (` + overdueOfTopicSQL + ` limit $2::bigint) e) s`)

// UntakenKeys counts the untaken heads in a sample, which the topics share equally.
func (s *Store) UntakenKeys(ctx context.Context, pool *pgxpool.Pool, untaken []topics.Topic) (BlockedKeys, error) {
	if len(untaken) == 0 {
		return BlockedKeys{}, nil
	}

	var keys BlockedKeys
	err := poolRead(ctx, pool, func(b *pgx.Batch) {
		b.Queue(s.sql(untakenKeysSQL), indexedTopics(untaken), max(blockedKeysCap/len(untaken), 1)).
			QueryRow(scanInto(&keys.Count, &keys.Capped, timeScanner{&keys.Since}))
	})
	return keys, err
}

var overdueEventsSQL = register(`
select e.next_attempt_at, e.id, ` + isUntriedHeadSQL + ` from @outbox_events e
 where ` + isOverdueSQL + `
   and ` + indexedTopicSQL + ` = $1::text
   and (e.next_attempt_at, e.id) > ($2::timestamptz, $3::uuid)
 order by e.next_attempt_at, e.id limit $4`)

// forEachUntaken passes the IDs of all untaken heads of a topic to do, in batches.
func (s *Store) forEachUntaken(ctx context.Context, pool *pgxpool.Pool, topic topics.Topic, do func(ids []uuid.UUID) error) error {
	var after Cursor
	for {
		var heads []uuid.UUID
		scanned := 0
		scan := func(row pgx.CollectableRow) error {
			var isHead bool
			if err := row.Scan(timeScanner{&after.At}, &after.ID, &isHead); err != nil {
				return err
			}

			scanned++
			if isHead {
				heads = append(heads, after.ID)
			}
			return nil
		}

		err := poolRead(ctx, pool, func(b *pgx.Batch) {
			queueForEachRow(b, s.sql(overdueEventsSQL), []any{indexedTopic(topic), cursorTime(after), pgUUID(after.ID), eventBatch}, scan)
		})
		if err != nil {
			return err
		}

		if len(heads) > 0 {
			if err := do(heads); err != nil {
				return err
			}
		}
		if scanned < eventBatch {
			return nil
		}
	}
}

// maxHeadTopics bounds TopicsOfHeads, because an application may put an ID into its topics.
const maxHeadTopics = 100_000

// TopicsOfHeads returns the topics that may have a due head. These are all that have due events, unless no event is ordered.
func (s *Store) TopicsOfHeads(ctx context.Context, pool *pgxpool.Pool) ([]topics.Topic, error) {
	var hasOrdered bool
	err := poolRead(ctx, pool, func(b *pgx.Batch) {
		b.Queue(s.sql(hasOrderedEventsSQL)).QueryRow(scanInto(&hasOrdered))
	})
	if err != nil {
		return nil, err
	}
	if !hasOrdered {
		return nil, nil
	}

	var due []topics.Topic
	err = poolRead(ctx, pool, func(b *pgx.Batch) {
		s.queueDueTopics(b, maxHeadTopics, func(topic topics.Topic, _ time.Time) { due = append(due, topic) })
	})
	return due, err
}

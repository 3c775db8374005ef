package store

// An untaken event is an ordered event or a forwarded request that has been due for 30 s, and whose topic no relay takes. Callers
// say which topics those are. Such events have no index of their own, because every ordered event would pay for it.

import (
	"context"
	"slices"
	"time"

	"github.com/google/uuid"
	"github.com/jackc/pgx/v5"
	"github.com/jackc/pgx/v5/pgtype"
	"github.com/jackc/pgx/v5/pgxpool"

	"github.com/notifyq/notifyq/internal/base/topics"
)

const (
	isOverdueSQL    = inTopicIndexSQL + ` and e.next_attempt_at <= statement_timestamp() - ` + processTTL
	mayBeUntakenSQL = `(e.order_key is not null or ` + isForwardedSQL + `) and e.failure_count = 0`

	isDiscardableTemplate = hasFailedSQL + `
        or ` + mayBeUntakenSQL + ` and ` + isOverdueSQL + `
       and ` + indexedTopicSQL + ` = any({untaken}::text[])`

	// stuckReasonSQL is the reason and the last error of an event that has failed, is parked or is untaken.
	stuckReasonSQL = `coalesce(e.parked_reason, case when e.failure_count = 0 then 'no_relay' else '' end),
       case when e.parked_at is null and e.failure_count = 0 then 'no running relay takes this topic' else coalesce(e.last_error, '') end`

	overdueOfTopicSQL = `
     select e.id, e.created_at, ` + mayBeUntakenSQL + ` as untaken from @outbox_events e
      where ` + isOverdueSQL + `
        and ` + indexedTopicSQL + ` = t.topic
      order by e.next_attempt_at, e.id`

	// untakenPageSQL has to sort, so it examines only the oldest events of each topic in $4.
	untakenPageSQL = `
select e.id from unnest($4::text[]) as t(topic)
 cross join lateral (` + overdueOfTopicSQL + ` limit 200000) e
 where e.untaken and e.id > $1::uuid
 order by e.id limit $2`
)

func indexedTopics(all []topics.Topic) pgtype.FlatArray[*pgtype.Text] {
	return column(all, func(t *topics.Topic) pgtype.Text { return text(indexedTopic(*t)) })
}

var untakenKeysSQL = register(`
select coalesce(sum(s.heads), 0)::bigint, coalesce(bool_or(s.heads > 0 and s.events = $2::bigint), false), min(s.since)
  from unnest($1::text[]) as t(topic)
 cross join lateral (
     select count(*) as events, count(*) filter (where e.untaken) as heads, min(e.created_at) filter (where e.untaken) as since
       from (` + overdueOfTopicSQL + ` limit $2::bigint) e) s`)

// withoutRequests returns the topics whose untaken events are heads.
func withoutRequests(untaken []topics.Topic) []topics.Topic {
	return slices.DeleteFunc(slices.Clone(untaken), topics.Topic.IsForwarded)
}

// UntakenKeys counts the untaken heads in a sample, which the topics share equally.
func (s *Store) UntakenKeys(ctx context.Context, pool *pgxpool.Pool, untaken []topics.Topic) (BlockedKeys, error) {
	untaken = withoutRequests(untaken)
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
select e.next_attempt_at, e.id, ` + mayBeUntakenSQL + ` from @outbox_events e
 where ` + isOverdueSQL + `
   and ` + indexedTopicSQL + ` = $1::text
   and (e.next_attempt_at, e.id) > ($2::timestamptz, $3::uuid)
 order by e.next_attempt_at, e.id limit $4`)

// forEachUntaken passes the IDs of all untaken events of a topic to do, in batches.
func (s *Store) forEachUntaken(ctx context.Context, pool *pgxpool.Pool, topic topics.Topic, do func(ids []uuid.UUID) error) error {
	var after Cursor
	for {
		var untaken []uuid.UUID
		scanned := 0
		scan := func(row pgx.CollectableRow) error {
			var isUntaken bool
			if err := row.Scan(timeScanner{&after.At}, &after.ID, &isUntaken); err != nil {
				return err
			}

			scanned++
			if isUntaken {
				untaken = append(untaken, after.ID)
			}
			return nil
		}

		err := poolRead(ctx, pool, func(b *pgx.Batch) {
			queueForEachRow(b, s.sql(overdueEventsSQL), []any{indexedTopic(topic), cursorTime(after), pgUUID(after.ID), eventBatch}, scan)
		})
		if err != nil {
			return err
		}

		if len(untaken) > 0 {
			if err := do(untaken); err != nil {
				return err
			}
		}
		if scanned < eventBatch {
			return nil
		}
	}
}

// maxUntakenTopics bounds MayBeUntaken, because an application may put an ID into its topics.
const maxUntakenTopics = 100_000

// MayBeUntaken returns the topics that have due events, unless no event is ordered or forwarded.
func (s *Store) MayBeUntaken(ctx context.Context, pool *pgxpool.Pool) ([]topics.Topic, error) {
	var hasOrdered bool
	err := poolRead(ctx, pool, func(b *pgx.Batch) {
		b.Queue(s.sql(hasOrderedEventsSQL)).QueryRow(scanInto(&hasOrdered))
	})
	if err != nil {
		return nil, err
	}

	hasForwarded, err := s.HasForwarded(ctx, pool)
	if err != nil {
		return nil, err
	}
	if !hasOrdered && !hasForwarded {
		return nil, nil
	}

	var due []topics.Topic
	err = poolRead(ctx, pool, func(b *pgx.Batch) {
		s.queueDueTopics(b, maxUntakenTopics, func(topic topics.Topic, _ time.Time) { due = append(due, topic) })
	})
	return due, err
}

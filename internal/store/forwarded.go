package store

// This file serves package forward. At its source, a request is one of notifyq's own events with a topic for requests.

import (
	"context"
	"strconv"
	"time"

	"github.com/google/uuid"
	"github.com/jackc/pgx/v5"
	"github.com/jackc/pgx/v5/pgtype"
	"github.com/jackc/pgx/v5/pgxpool"

	"github.com/notifyq/notifyq/internal/base/topics"
)

// isForwardedSQL mirrors topics.Topic.IsForwarded.
const isForwardedSQL = `(e.channel is not null and starts_with(e.topic collate "C", '` + topics.ForwardPrefix + `'))`

// A request contains a message, which no retention or erasure would reach here. See publishedSQL for the fence.
var deleteForwardedSQL = register(`
delete from @outbox_events e
 using unnest($1::uuid[], $2::uuid[]) as p(id, token)
 where e.id = any(array[p.id]) and e.claim_token = p.token
returning e.id`)

// HasForwarded reports whether a request is pending.
func (s *Store) HasForwarded(ctx context.Context, pool *pgxpool.Pool) (found bool, err error) {
	after := indexedTopic(topics.Topic{Name: topics.ForwardPrefix, Own: true})
	err = workerRead(ctx, pool, func(b *pgx.Batch) {
		queueForEachRow(b, s.sql(dueTopicsSQL), []any{after, 1}, func(row pgx.CollectableRow) error {
			var indexed string
			if err := row.Scan(&indexed, nil, nil); err != nil {
				return err
			}

			found = topicFromIndex(indexed).IsForwarded()
			return nil
		})
	})
	return found, err
}

// ForwardedKey identifies a request that has arrived.
type ForwardedKey struct {
	Tenant   string
	Key      string
	Category string
}

// ForwardedState is what decides whether a request is stale.
type ForwardedState struct {
	Now         time.Time
	JobID       uuid.UUID // of the job that has the key, if any
	KeptSince   time.Time // from when that job's retention counts; zero until it has finished
	Purging     bool
	PurgedAt    time.Time     // when the tenant's last purge ended
	ExpireAfter time.Duration // of the category's policy
}

var forwardedKeyColumns = columns[ForwardedKey]{
	{"tenant", "text", perItem(func(k *ForwardedKey) pgtype.Text { return text(k.Tenant) })},
	{"idempotency_key", "text", perItem(func(k *ForwardedKey) pgtype.Text { return text(k.Key) })},
	{"category", "text", perItem(func(k *ForwardedKey) pgtype.Text { return optionalText(k.Category) })},
}

// All is read in one snapshot, and the clock after it. If a job has been deleted, the purge or the time therefore shows why.
var forwardedStatesSQL = register(`
select n.position - 1, (select clock_timestamp()), j.id,
       (select greatest(o.finished_at, o.repeated_at) from @notification_outcomes o where o.id = j.id),
       p.started_at is not null and p.finished_at is null, p.finished_at, coalesce(`+expireAfterSQL+`, 0)
  from unnest({arrays}) with ordinality as n({columns}, position)
  left join lateral (select j.id from @notifications j where j.tenant = n.tenant and j.idempotency_key = n.idempotency_key offset 0) j on true
  left join lateral (select p.started_at, p.finished_at from @tenant_purges p where p.tenant = n.tenant offset 0) p on true`,
	forwardedKeyColumns.placeholders(1)...)

// ForwardedStates returns the states in the order of keys.
func (s *Store) ForwardedStates(ctx context.Context, pool *pgxpool.Pool, keys []ForwardedKey) ([]ForwardedState, error) {
	states := make([]ForwardedState, len(keys))
	scan := func(row pgx.CollectableRow) error {
		var state ForwardedState
		var position, seconds int64
		var job pgtype.UUID
		err := row.Scan(&position, &state.Now, &job, timeScanner{&state.KeptSince}, &state.Purging, timeScanner{&state.PurgedAt}, &seconds)
		if err != nil {
			return err
		}

		state.JobID = job.Bytes
		state.ExpireAfter = time.Duration(seconds) * time.Second
		states[position] = state
		return nil
	}

	if err := s.Detect(ctx, pool); err != nil {
		return nil, err
	}

	err := poolRead(ctx, pool, func(b *pgx.Batch) {
		queueForEachRow(b, s.sql(forwardedStatesSQL), forwardedKeyColumns.args(keys), scan)
	})
	return states, err
}

// Repetition is a forwarded request that was written after the job with its key had finished.
type Repetition struct {
	JobID     uuid.UUID
	WrittenAt time.Time
}

var repetitionColumns = columns[Repetition]{
	{"id", "uuid", perItem(func(r *Repetition) pgtype.UUID { return pgUUID(r.JobID) })},
	{"written_at", "timestamptz", perItem(func(r *Repetition) pgtype.Timestamptz { return optionalTime(r.WrittenAt) })},
}

// Retention locks the same rows, and then reads repeated_at again. They are locked in ID order.
var recordRepetitionsSQL = register(`
with mine as materialized (
    select o.id, r.written_at
      from (select r.id, max(r.written_at) as written_at from unnest({arrays}) as r({columns}) group by r.id order by r.id) r
     cross join lateral (select o.id from @notification_outcomes o where o.id = r.id for update) o
)
update @notification_outcomes o set repeated_at = greatest(o.repeated_at, mine.written_at)
  from mine where o.id = any(array[mine.id])
returning o.id`, repetitionColumns.placeholders(1)...)

// RecordRepetitions restarts the retention of jobs. It returns those that are still finished and stored.
func (s *Store) RecordRepetitions(ctx context.Context, pool *pgxpool.Pool, repetitions []Repetition) ([]uuid.UUID, error) {
	if len(repetitions) == 0 {
		return nil, nil
	}

	var kept []uuid.UUID
	err := poolWrite(ctx, pool, func(b *pgx.Batch) {
		b.Queue(lockTimeoutSQL, strconv.FormatInt(ForwardedLockWait.Milliseconds(), 10))
		b.Queue(s.sql(recordRepetitionsSQL), repetitionColumns.args(repetitions)...).Query(collectIDs(&kept))
	})
	return kept, err
}

var shortestRetentionSQL = register(`
select coalesce(min(jsonb_path_query_first(w.settings, '$[*].jobRetention')::bigint), 0), count(*) > 0
  from @workers w where w.gone_at is null`)

// ShortestRetention returns the shortest retention of jobs that a worker has registered, or 0. known is false without workers.
func (s *Store) ShortestRetention(ctx context.Context, pool *pgxpool.Pool) (shortest time.Duration, known bool, err error) {
	err = pipeline(ctx, pool, beginReadSQL, prelude{}, func(b *pgx.Batch) {
		b.Queue(s.sql(shortestRetentionSQL)).QueryRow(scanInto((*int64)(&shortest), &known))
	})
	return shortest, known, err
}

// ForwardedLockWait is needed because forwarded requests come from unrelated callers, so one locked key must not delay them all.
const ForwardedLockWait = 200 * time.Millisecond

// LimitLockWait sets the lock timeout of tx, unless wait is 0.
func LimitLockWait(ctx context.Context, tx Querier, wait time.Duration) error {
	if wait == 0 {
		return nil
	}

	_, err := tx.Exec(ctx, lockTimeoutSQL, strconv.FormatInt(wait.Milliseconds(), 10))
	return err
}

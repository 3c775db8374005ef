package store

import (
	"context"
	"time"

	"github.com/google/uuid"
	"github.com/jackc/pgx/v5"
	"github.com/jackc/pgx/v5/pgxpool"
)

// The worker never received these claims, so none of the jobs has started. Only active claims are scanned. A locked row
// is skipped, because the lock holder is ending its claim.
var disclaimSQL = register(`
with mine as materialized (
    select q.id
      from @notification_queue q
     where q.status = {processing} and q.claim_token = any($1::uuid[])
     order by q.id
       for update skip locked
)
update @notification_queue q
   set status = {pending}, attempt_count = q.attempt_count - 1,
       first_attempt_at = case when q.attempt_count = 1 and q.redrive_count = 0 then null else q.first_attempt_at end,
       claim_token = null, locked_by = null, locked_at = null, leased_until = null, started_at = null,
       updated_at = statement_timestamp()
  from mine where q.id = any(array[mine.id])
returning q.id`)

// Disclaim releases the jobs claimed with these tokens and refunds their attempts.
func (s *Store) Disclaim(ctx context.Context, pool *pgxpool.Pool, tokens []uuid.UUID) ([]uuid.UUID, error) {
	return s.disclaim(ctx, pool, s.sql(disclaimSQL), uuids(tokens))
}

// Claimed events have no index, but a claim sets the due time to the lease expiry, so recent claims form an index
// range.
var disclaimEventsSQL = register(`
with mine as materialized (
    select e.id
      from @outbox_events e
     where e.published_at is null and e.parked_at is null and e.claim_token = any($1::uuid[])
       and e.next_attempt_at >= statement_timestamp() + ($2::bigint - $3::bigint) * interval '1 microsecond'
       and e.next_attempt_at <= statement_timestamp() + $2::bigint * interval '1 microsecond'
     order by e.next_attempt_at, e.id
       for update skip locked
)
update @outbox_events e
   set claim_token = null, locked_by = null, next_attempt_at = statement_timestamp()
  from mine where e.id = any(array[mine.id])
returning e.id`)

// DisclaimEvents releases the events claimed with these tokens, without counting a failure. ago is the age of the
// oldest claim.
func (s *Store) DisclaimEvents(ctx context.Context, pool *pgxpool.Pool, tokens []uuid.UUID, lease, ago time.Duration) ([]uuid.UUID, error) {
	return s.disclaim(ctx, pool, s.sql(disclaimEventsSQL), uuids(tokens), micros(lease), micros(ago))
}

func (s *Store) disclaim(ctx context.Context, pool *pgxpool.Pool, sql string, args ...any) (back []uuid.UUID, err error) {
	err = pinned(ctx, pool, func(b *pgx.Batch) { b.Queue(sql, args...).Query(collectIDs(&back)) })
	return back, err
}

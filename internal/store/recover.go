package store

import (
	"context"

	"github.com/google/uuid"
	"github.com/jackc/pgx/v5"
	"github.com/jackc/pgx/v5/pgxpool"
)

// leaseExpired is stored as the last error when a lease expires. The next claim compares it to detect an unknown
// outcome.
const leaseExpired = `'the claim expired before an outcome was recorded'`

// Any worker can recover any channel, because the statement needs only the row and the database's clock. An expired
// claim counts as an attempt and may have reached the provider.
//
// An at-most-once job whose call had started is dead-lettered. A job with attempts left becomes due immediately. A job
// with none left gets one extra attempt, because resending with the same key either confirms or completes the delivery;
// after that it is dead-lettered. A job that was cancelled in flight never becomes a dead letter, which could be redriven.
//
// A requeued at-most-once job with other flags gets its own error text, because job_needs_newer_worker rejects the text
// that earlier releases write; see migration 015.
//
// An existing attempt or event row must not block the recovery of other claims. SKIP LOCKED lets workers share the
// work, and skips claims that are being recorded or renewed.
var recoverSQL = register(`
with stale as materialized (
    select q.id, q.redrive_count, q.attempt_count, q.locked_by, q.locked_at, q.provider,
           case when q.on_ambiguous & {park} > 0 and q.started_at is not null then 'ambiguous'
                when q.attempt_count < q.max_attempts or not q.reconciliation_granted then null
                else 'lease_expired' end as reason
      from @notification_queue q
     where q.status = {processing} and q.leased_until < statement_timestamp()
     order by q.id
     limit $1
       for update skip locked
), attempt as (
    insert into @notification_attempts (id, redrive_count, number, started_at, ended_at, class, error, worker, provider)
    select id, redrive_count, attempt_count, least(locked_at, statement_timestamp()), statement_timestamp(), 'lease_expired',
           {lease_expired}, locked_by, provider
      from stale
    on conflict do nothing
), back as (
    update @notification_queue q
       set status = {pending}, next_attempt_at = statement_timestamp(),
           max_attempts = q.max_attempts + (q.attempt_count >= q.max_attempts)::int,
           reconciliation_granted = q.reconciliation_granted or q.attempt_count >= q.max_attempts,
           last_error = case when q.on_ambiguous & {park} > 0 and q.on_ambiguous >= {gated}
                             then 'the lease expired before the provider was called' else {lease_expired} end,
           error_code = null, tried_since = coalesce(q.tried_since, q.locked_at),
           claim_token = null, locked_by = null, locked_at = null, leased_until = null, started_at = null,
           updated_at = statement_timestamp()
      from stale where q.id = any(array[stale.id]) and stale.reason is null
    returning q.id
), gone as (
    delete from @notification_queue q
     using stale where q.id = any(array[stale.id]) and stale.reason is not null
    returning q.id, q.attempt_count, q.max_attempts, q.reconciliation_granted, q.redrive_count, q.last_redriven_at,
              q.first_attempt_at, q.tenant, q.provider, coalesce(q.cancel_reason, stale.reason) as reason,
              case when q.cancel_reason is null then {dead_lettered} else {cancelled} end as status
), outcome as (
    insert into @notification_outcomes (id, tenant, status, finished_at, attempt_count, max_attempts, reconciliation_granted,
                                        redrive_count, last_redriven_at, first_attempt_at, reason, last_error, provider)
    select id, tenant, status, statement_timestamp(), attempt_count, max_attempts, reconciliation_granted,
           redrive_count, last_redriven_at, first_attempt_at, reason, {lease_expired}, provider
      from gone
), event as (
    insert into @outbox_events (id, job_id, status, redrive_count, attempt_count, reason)
    select @event_id(id, {dead_lettered}::smallint, redrive_count), id, {dead_lettered}, redrive_count, attempt_count, reason
      from gone where $2 and status = {dead_lettered}
    on conflict do nothing
), delivery as ({deliveries}), `+wakeFallbacksSQL+`
select id, {pending}, 0::smallint, '' from back
union all
select id, status, attempt_count, reason from gone`, "{deliveries}", fanOutGoneSQL("status", "reason"))

// Recovered describes the expired claims that Recover ended.
type Recovered struct {
	Requeued     []uuid.UUID
	DeadLettered []DeadLetter
	Cancelled    int
}

// DeadLetter is a job that recovery dead-lettered.
type DeadLetter struct {
	ID      uuid.UUID
	Attempt int16
	Reason  string
}

// Recover ends up to limit expired claims of any worker.
func (s *Store) Recover(ctx context.Context, pool *pgxpool.Pool, limit int, events bool) (Recovered, error) {
	var r Recovered
	err := pinned(ctx, pool, func(b *pgx.Batch) {
		b.Queue(s.sql(recoverSQL), limit, events).Query(func(rows pgx.Rows) error {
			defer rows.Close()
			for rows.Next() {
				var d DeadLetter
				var status int16
				if err := rows.Scan(&d.ID, &status, &d.Attempt, &d.Reason); err != nil {
					return err
				}
				switch status {
				case StatusPending:
					r.Requeued = append(r.Requeued, d.ID)
				case StatusCancelled:
					r.Cancelled++
				default:
					r.DeadLettered = append(r.DeadLettered, d)
				}
			}
			return rows.Err()
		})
	})
	if err != nil {
		return Recovered{}, err
	}
	return r, nil
}

// Expires pending jobs on all channels without claiming them. The index contains only jobs with an expiry.
var expireSQL = register(`
with over as materialized (
    select q.id
      from @notification_queue q
     where q.status = {pending} and q.expires_at is not null and q.expires_at <= statement_timestamp()
     order by q.expires_at
     limit $1
       for update skip locked
), gone as (
    delete from @notification_queue q
     using over where q.id = any(array[over.id])
    returning q.id, q.attempt_count, q.max_attempts, q.reconciliation_granted, q.redrive_count, q.last_redriven_at,
              q.first_attempt_at, q.tenant, q.last_error, q.error_code, q.provider
), outcome as (
    insert into @notification_outcomes (id, tenant, status, finished_at, attempt_count, max_attempts, reconciliation_granted,
                                        redrive_count, last_redriven_at, first_attempt_at, reason, last_error, error_code, provider)
    select id, tenant, {failed}, statement_timestamp(), attempt_count, max_attempts, reconciliation_granted,
           redrive_count, last_redriven_at, first_attempt_at, 'expired', last_error, error_code, provider
      from gone
), slot as (
    delete from @rate_limit_reservations r using gone where r.job_id = any(array[gone.id]) and (r.booked or gone.first_attempt_at is null)
), event as (
    insert into @outbox_events (id, job_id, status, redrive_count, attempt_count, reason)
    select @event_id(id, {failed}::smallint, redrive_count), id, {failed}, redrive_count, attempt_count, 'expired' from gone where $2
    on conflict do nothing
), delivery as ({deliveries})
select id from gone`, "{deliveries}", fanOutGoneSQL("{failed}", "'expired'"))

// Expire ends up to limit waiting jobs that have expired.
func (s *Store) Expire(ctx context.Context, pool *pgxpool.Pool, limit int, events bool) ([]uuid.UUID, error) {
	var ids []uuid.UUID
	err := pinned(ctx, pool, func(b *pgx.Batch) {
		b.Queue(s.sql(expireSQL), limit, events).Query(collectIDs(&ids))
	})
	return ids, err
}

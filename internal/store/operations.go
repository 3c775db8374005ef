package store

import (
	"context"
	"time"

	"github.com/google/uuid"
	"github.com/jackc/pgx/v5"
	"github.com/jackc/pgx/v5/pgxpool"
)

// By is the actor and reason for the audit log.
type By struct{ Actor, Reason string }

// operationID combines the time in microseconds with part of the transaction ID. The first release uses the column's
// sequence, but logical replication does not copy sequences, so after a switchover it would repeat existing IDs.
const operationID = `((extract(epoch from statement_timestamp()) * 1000000)::bigint << 11) + (pg_current_xact_id()::text::bigint & 2047)`

// If a claim has locked the row, this statement waits, rechecks its condition, finds PROCESSING and changes nothing. A
// job is therefore either cancelled or claimed, never both. 'q.status + 0' rules out the partial indexes, one of which
// was scanned in full because id is its last column.
var cancelSQL = register(`
with gone as (
    delete from @notification_queue q
     where q.id = $1::uuid and q.status + 0 in ({cancellable}) and ($2::text is null or q.tenant = $2)
    returning q.*
), {cancelled_outcomes}, operation as (
    insert into @operations (id, what, tenant, job_id, actor, reason) overriding system value
    select {operation_id}, 'cancel', tenant, id, $3, $4 from gone
)
select count(*) from gone`, "{cancelled_outcomes}", cancelledOutcomesSQL, "{private}", "$2::text is null")

// cancelledOutcomesSQL finishes the jobs in gone with the reason $4.
const cancelledOutcomesSQL = `outcome as (
    insert into @notification_outcomes (id, tenant, status, finished_at, attempt_count, max_attempts, reconciliation_granted,
                                        redrive_count, last_redriven_at, first_attempt_at, reason, private_reason, last_error, error_code, provider)
    select id, tenant, {cancelled}, statement_timestamp(), attempt_count, max_attempts, reconciliation_granted,
           redrive_count, last_redriven_at, first_attempt_at, nullif($4, ''), {private}, last_error, error_code, provider
      from gone
), slot as (
    delete from @rate_limit_reservations r using gone where r.job_id = any(array[gone.id]) and (r.booked or gone.first_attempt_at is null)
)`

// Cancel cancels a pending job and reports whether it did.
func (s *Store) Cancel(ctx context.Context, q Querier, id uuid.UUID, tenant *string, by By) (bool, error) {
	return s.changed(ctx, q, cancelSQL, pgUUID(id), tenant, by.Actor, by.Reason)
}

// Waits for locked rows, in ID order. Skipping them would leave jobs pending behind the caller's cursor.
var cancelManySQL = register(`
with mine as materialized (
    select q.id from @notification_queue q where q.id = any($1::uuid[]) and q.status + 0 in ({cancellable}) order by q.id for update
), gone as (
    delete from @notification_queue q using mine where q.id = any(array[mine.id]) returning q.*
), {cancelled_outcomes}, operation as (
    insert into @operations (id, what, tenant, actor, reason, affected) overriding system value
    select {operation_id}, 'cancel_many', $2::text, $3, $4, count(*) from gone having count(*) > 0
)
select count(*) from gone`, "{cancelled_outcomes}", cancelledOutcomesSQL, "{private}", "$5::boolean")

// CancelMany cancels the given jobs that are still pending and returns their number. tenant is only for the audit log.
// private hides the reason from tenants.
func (s *Store) CancelMany(ctx context.Context, q Querier, jobs []uuid.UUID, tenant *string, by By, private bool) (n int, err error) {
	err = q.QueryRow(ctx, s.sql(cancelManySQL), uuids(jobs), tenant, by.Actor, by.Reason, private).Scan(&n)
	if err == nil {
		err = s.SettleFallbacksOf(ctx, q, jobs...)
	}
	return n, err
}

var cutoffSQL = register(`select least(statement_timestamp(), $1::timestamptz)`)

// Cutoff returns the database's current time, or until if that is set and earlier.
func (s *Store) Cutoff(ctx context.Context, pool *pgxpool.Pool, until time.Time) (cutoff time.Time, err error) {
	err = pinnedRead(ctx, pool, func(b *pgx.Batch) {
		b.Queue(s.sql(cutoffSQL), optionalTime(until)).QueryRow(func(row pgx.Row) error { return row.Scan(moment{&cutoff}) })
	})
	return cutoff.UTC(), err
}

var sendNowSQL = register(`
with due as (
    update @notification_queue q
       set next_attempt_at = least(q.next_attempt_at, statement_timestamp()), updated_at = statement_timestamp()
     where q.id = $1::uuid and q.status + 0 = {pending} and ($2::text is null or q.tenant = $2)
    returning q.id, q.tenant
), operation as (
    insert into @operations (id, what, tenant, job_id, actor, reason) overriding system value
    select {operation_id}, 'send_now', tenant, id, $3, $4 from due
)
select count(*) from due`)

// SendNow makes a job due and reports whether it was pending.
func (s *Store) SendNow(ctx context.Context, q Querier, id uuid.UUID, tenant *string, by By) (bool, error) {
	return s.changed(ctx, q, sendNowSQL, pgUUID(id), tenant, by.Actor, by.Reason)
}

// Redrive and erasure of a finished job are mutually exclusive: both lock the outcome and then the notification, and
// read their latest versions.
//
// A redriven job is due immediately, with its original attempt budget and its extra attempt restored. It keeps its last
// error. Expired jobs are excluded because they would fail immediately, and erased jobs because they have no payload.
// redrive_count is limited to 1,000 to fit in an event ID.
var redriveSQL = register(`
with mine as materialized (
    select o.id, n.tenant, n.channel, n.priority, n.expires_at, n.max_attempts, n.on_ambiguous, o.redrive_count,
           o.first_attempt_at, ` + lastCallSQL + `
      from @notification_outcomes o
      join @notifications n on n.id = any(array[o.id])
     where o.id = $1 and o.status + 0 in ({redrivable}) and ($2::text is null or o.tenant = $2)
       and o.reason is distinct from 'expired' and (n.expires_at is null or n.expires_at > statement_timestamp())
       and ` + sendableSQL + ` and o.redrive_count < {max_redrives}
       for update of o, n
), gone as (
    delete from @notification_outcomes o using mine where o.id = any(array[mine.id]) returning mine.*
), back as (
    insert into @notification_queue (id, tenant, channel, priority, next_attempt_at, expires_at, max_attempts, on_ambiguous,
                                     redrive_count, last_redriven_at, first_attempt_at, last_error, error_code, provider, subqueue, updated_at)
    select id, tenant, channel, priority, statement_timestamp(), expires_at, max_attempts, on_ambiguous,
           redrive_count + 1, statement_timestamp(), first_attempt_at, last_error, error_code, provider, subqueue, statement_timestamp()
      from gone
), operation as (
    insert into @operations (id, what, tenant, job_id, actor, reason) overriding system value
    select {operation_id}, 'redrive', tenant, id, $3, $4 from gone
)
select count(*) from gone`)

// Redrive requeues a finished job and reports whether it did.
func (s *Store) Redrive(ctx context.Context, q Querier, id uuid.UUID, tenant *string, by By) (bool, error) {
	return s.changed(ctx, q, redriveSQL, pgUUID(id), tenant, by.Actor, by.Reason)
}

func (s *Store) changed(ctx context.Context, q Querier, st statement, args ...any) (bool, error) {
	if err := s.Detect(ctx, q); err != nil {
		return false, err
	}
	var n int
	err := q.QueryRow(ctx, s.sql(st), args...).Scan(&n)
	return n > 0, err
}

var operationSQL = register(`
insert into @operations (id, what, tenant, channel, actor, reason, affected) overriding system value
values ({operation_id}, $1, $2, $3, $4, $5, $6)`)

var pauseSQL = register(`
insert into @channel_states as c (channel, paused_at) values ($1, statement_timestamp())
on conflict (channel) do update set paused_at = excluded.paused_at where c.paused_at is null`)

var resumeSQL = register(`
update @channel_states set paused_at = null where channel = $1 and paused_at is not null`)

// SetPaused pauses or resumes a channel. It is idempotent, but every call is audited.
func (s *Store) SetPaused(ctx context.Context, q Querier, channel string, paused bool, by By) error {
	sql, what := s.sql(resumeSQL), "resume"
	if paused {
		sql, what = s.sql(pauseSQL), "pause"
	}
	if _, err := q.Exec(ctx, sql, channel); err != nil {
		return err
	}
	_, err := q.Exec(ctx, s.sql(operationSQL), what, nil, channel, by.Actor, by.Reason, 1)
	return err
}

var _ Querier = pgx.Tx(nil)

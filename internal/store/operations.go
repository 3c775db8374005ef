package store

import (
	"context"
	"slices"
	"strings"
	"time"

	"github.com/google/uuid"
	"github.com/jackc/pgx/v5"
	"github.com/jackc/pgx/v5/pgxpool"

	"github.com/notifyq/notifyq/internal/base/jobtext"
	"github.com/notifyq/notifyq/notifyqtype"
)

// operationID combines the time in microseconds with part of the transaction ID. The first release uses the column's
// sequence, but logical replication does not copy sequences, so after a switchover it would repeat existing IDs.
const operationID = `((extract(epoch from statement_timestamp()) * 1000000)::bigint << 11) + (pg_current_xact_id()::text::bigint & 2047)`

// operationTimeShift is the position of the time in operationID.
const operationTimeShift = 11

// If a claim has locked the row, this statement waits, rechecks its condition, finds PROCESSING and changes nothing. A
// job is therefore either cancelled or claimed, never both. 'q.status + 0' rules out the partial indexes, one of which
// was scanned in full because id is its last column.
var cancelSQL = register(`
with {end}, operation as (
    insert into @operations (id, what, tenant, job_id, actor, reason) overriding system value
    select {operation_id}, 'cancel', tenant, id, $3, $4 from gone
)
select count(*) from gone`, "{end}", cancelEnding(
	`where q.id = $1::uuid and q.status + 0 in ({cancellable}) and ($2::text is null or q.tenant = $2)`, `$2::text is null`,
).ctes())

// Codes and operators' reasons share a column, so a reason that looks like a code gets quotes.
var quotedReasonSQL = `case when $4 in ('` + strings.Join(jobtext.Codes(), "', '") + `') then '"' || $4 || '"' else nullif($4, '') end`

// cancelEnding ends jobs with the operator's reason, $4. private is the condition for hiding that reason from tenants.
func cancelEnding(rows, private string) ending {
	return ending{
		rows:     rows,
		set:      outcomeValues{"status": `{cancelled}`, "reason": quotedReasonSQL, "private_reason": private},
		freeSlot: slotIsUnused,
	}
}

// Cancel cancels a pending job and reports whether it did.
func (s *Store) Cancel(ctx context.Context, q Querier, id uuid.UUID, tenant *string, by notifyqtype.Operation) (bool, error) {
	return s.applyChange(ctx, q, cancelSQL, pgUUID(id), tenant, by.Actor, by.Reason)
}

// Waits for locked rows, in ID order. Skipping them would leave jobs pending behind the caller's cursor.
var cancelManySQL = register(`
with mine as materialized (
    select q.id from @notification_queue q where q.id = any($1::uuid[]) and q.status + 0 in ({cancellable}) order by q.id for update
), {end}, operation as (
    insert into @operations (id, what, tenant, actor, reason, bulk_id, details, affected) overriding system value
    select {operation_id}, 'cancel_many', $2::text, $3, $4, $5::uuid, $6::text, count(*) from gone having count(*) > 0
)
select count(*) from gone`, "{end}", cancelEnding(`using mine where q.id = any(array[mine.id])`, `$7::boolean`).ctes())

// CancelMany cancels the given jobs that are still pending and returns their number. tenant is only for the audit log.
// private hides the reason from tenants.
func (s *Store) CancelMany(
	ctx context.Context, q Querier, jobs []uuid.UUID, tenant *string, action BulkAction, private bool,
) (n int, err error) {
	args := slices.Concat([]any{uuids(jobs), tenant}, action.args(), []any{private})
	err = q.QueryRow(ctx, s.sql(cancelManySQL), args...).Scan(&n)
	if err != nil {
		return 0, err
	}

	err = s.SettleFallbacksOf(ctx, q, jobs...)
	return n, err
}

var cutoffSQL = register(`select least(statement_timestamp(), $1::timestamptz)`)

// Cutoff returns the database's current time, or until if that is set and earlier.
func (s *Store) Cutoff(ctx context.Context, pool *pgxpool.Pool, until time.Time) (cutoff time.Time, err error) {
	err = poolRead(ctx, pool, func(b *pgx.Batch) {
		b.Queue(s.sql(cutoffSQL), optionalTime(until)).QueryRow(scanInto(timeScanner{&cutoff}))
	})
	return cutoff.UTC(), err
}

var sendNowSQL = register(`
with due as (
    update @notification_queue q
       set next_attempt_at = least(q.next_attempt_at, statement_timestamp()), updated_at = statement_timestamp()
     where q.id = $1::uuid and q.status + 0 = {pending} and ($2::text is null or q.tenant = $2)
       and (select ` + jobUnexpiredSQL + ` from @notifications n where n.id = $1::uuid)
    returning q.id, q.tenant
), operation as (
    insert into @operations (id, what, tenant, job_id, actor, reason) overriding system value
    select {operation_id}, 'send_now', tenant, id, $3, $4 from due
)
select count(*) from due`)

// SendNow makes a job due and reports whether it was pending and unexpired.
func (s *Store) SendNow(ctx context.Context, q Querier, id uuid.UUID, tenant *string, by notifyqtype.Operation) (bool, error) {
	done, err := s.applyChange(ctx, q, sendNowSQL, pgUUID(id), tenant, by.Actor, by.Reason)
	if err != nil {
		return false, err
	}
	if !done {
		return false, nil
	}

	_, err = q.Exec(ctx, s.sql(moveDeadlineSQL), pgUUID(id))
	return true, err
}

// applyChange runs a statement that returns a count, and reports whether that is positive. q must be a transaction.
func (s *Store) applyChange(ctx context.Context, q Querier, st statement, args ...any) (bool, error) {
	if err := s.Detect(ctx, q); err != nil {
		return false, err
	}

	var n int
	err := s.Query(ctx, q, s.sql(st), args, func(rows pgx.Rows) error { return scanOptional(rows, &n) })
	return n > 0, err
}

// A claimed job belongs to its worker, so cancelling it only sets cancel_reason. endedSQL and retrySQL respect the mark, and
// the next claim reports it to the pre-send checks.

var lockJobSQL = register(`select q.id from @notification_queue q where q.id = $1::uuid for update`)

var requestCancelSQL = register(`
with marked as (
    update @notification_queue q set cancel_reason = 'cancel_requested'
     where q.id = $1::uuid and q.status + 0 = {processing} and q.cancel_reason is null
    returning q.id, q.tenant
)
insert into @operations (id, what, tenant, job_id, actor, reason) overriding system value
select {operation_id}, 'cancel', tenant, id, $2, $3 from marked`)

// LockJob locks a job until the transaction ends, if it is unfinished.
func (s *Store) LockJob(ctx context.Context, q Querier, id uuid.UUID) error {
	return s.queryWithForcedPlan(ctx, q, s.sql(lockJobSQL), []any{pgUUID(id)}, skipRows)
}

// RequestCancel is like LockJob, but also marks the job if it is claimed.
func (s *Store) RequestCancel(ctx context.Context, q Querier, id uuid.UUID, by notifyqtype.Operation) error {
	if err := s.LockJob(ctx, q, id); err != nil {
		return err
	}

	return s.queryWithForcedPlan(ctx, q, s.sql(requestCancelSQL), []any{pgUUID(id), by.Actor, by.Reason}, skipRows)
}

var cancelJobsSQL = register(`select cancelled from @cancel_jobs($1::uuid[], $2::text)`)

// Withdraw gives jobs and their fallbacks no further attempt, even if they are claimed or have failed. It returns how many of
// jobs were pending. q must be a transaction.
func (s *Store) Withdraw(ctx context.Context, q Querier, jobs []uuid.UUID, reason string) (cancelled int, err error) {
	if err := q.QueryRow(ctx, s.sql(cancelJobsSQL), uuids(jobs), reason).Scan(&cancelled); err != nil {
		return 0, err
	}

	fallbacks, err := s.fallbacksOf(ctx, q, jobs)
	if err != nil {
		return cancelled, err
	}
	if len(fallbacks) == 0 {
		return cancelled, nil
	}

	_, err = q.Exec(ctx, s.sql(cancelJobsSQL), uuids(fallbacks), notifyqtype.ReasonFallbackUnused)
	return cancelled, err
}

var markedJobsSQL = register(`
select q.id from @notification_queue q where q.cancel_reason is not null and q.status + 0 = {pending}
 order by q.id limit $1 for update skip locked`)

// CancelMarked cancels up to limit marked jobs that have returned to the queue, where no worker may claim them for a long time.
func (s *Store) CancelMarked(ctx context.Context, pool *pgxpool.Pool, limit int) (int, error) {
	var ids []uuid.UUID
	err := poolWrite(ctx, pool, func(b *pgx.Batch) {
		b.Queue(s.sql(markedJobsSQL), limit).Query(collectIDs(&ids))
	})
	if err != nil {
		return len(ids), err
	}
	if len(ids) == 0 {
		return 0, nil
	}

	err = poolRecord(ctx, pool, func(b *pgx.Batch) {
		b.Queue(s.sql(cancelJobsSQL), uuids(ids), nil)
	})
	return len(ids), err
}

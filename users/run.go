package users

import (
	"context"
	"time"

	"github.com/jackc/pgx/v5"

	"github.com/notifyq/notifyq/internal/store"
	wire "github.com/notifyq/notifyq/internal/wire/api"
)

const (
	pruneBatch = 1000
	// prunePause separates the batches of a backlog, to leave the database to other work.
	prunePause    = 50 * time.Millisecond
	maintainEvery = time.Minute
)

// Run deletes notices and inbox items after Config.Retention, and removes dead devices, in all tenants. Any number of processes
// may call it. It logs database errors and retries, and returns nil when ctx is done. It also deletes the requests of the SQL function
// notify_json 14 days after they were refused.
//
// It does both about once a minute, and deletes in batches of 1,000. At its start, it catches up on the last week's suppressions.
//
// A notice whose job is still stored loses only its inbox item. Run looks for that job again at doubling intervals, from a week
// on, and deletes the notice's key once the job is gone.
//
// A dead device and its Web Push keys are kept for a week. Removing its suppression in that time restores it at once, which
// undoes a push service's false report. That does not apply if the device was since removed, erased, replaced by a newer one or
// registered by another user. A device that was registered after the time in APNs' 410 response is neither removed nor
// suppressed.
func (c *Client) Run(ctx context.Context) error {
	switch {
	case c.setupErr != nil:
		return c.setupErr
	case c.scoped || c.inCallerTx():
		return invalid("Client", "must be the one that New returned")
	}

	report := func(task string, err error) {
		if err != nil && ctx.Err() == nil {
			c.log.WarnContext(ctx, "users.task_failed", "task", task, "error", err)
		}
	}

	var devicesAt time.Time
	for {
		deleted, err := c.pruneNotices(ctx)
		report("retention", err)

		if time.Since(devicesAt) >= maintainEvery {
			devicesAt = time.Now()
			report("devices", c.removeDeadDevices(ctx))
		}

		pause := maintainEvery
		if deleted == pruneBatch {
			pause = prunePause
		}

		select {
		case <-ctx.Done():
			return nil
		case <-time.After(pause):
		}
	}
}

// The retention of an item that a pause has held starts again, because the user has had no time to see it.
//
// A notice whose job is still stored loses only its item, so that a repeat is still recognized. Jobs may be stored forever, so
// the intervals between its checks double, starting with a week. $3 is wire.NoticeInfix.
const pruneNoticesSQL = `
with old as materialized (
    select n.tenant, n.ref, n.key, n.key || $3::text || coalesce(n.first_id, n.id) as prefix,
           case when n.scheduled_content is null or not ` + unexpiredSQL + ` then null
                when ` + store.ItemPausedSQL + ` then statement_timestamp()
                when ` + store.ItemResumedSQL + ` > n.due_at then ` + store.ItemResumedSQL + ` end as held_until,
           case when coalesce(n.content, n.scheduled_content) is null then n.expires_at
                else least(n.expires_at, statement_timestamp()) end as expired_at,
           t.cutoff + greatest(t.cutoff - n.created_at, interval '7 days') as next_due_at
      from @user_notices n, (select statement_timestamp() - $1::bigint * interval '1 microsecond' as cutoff) t
     where n.due_at < t.cutoff
     order by n.due_at limit $2 for update of n skip locked
), ended as materialized (
    select old.*, (select true from @notifications j
                    where j.idempotency_key > old.prefix and j.idempotency_key < old.prefix || '~' and j.tenant || '' = old.tenant
                    order by j.idempotency_key limit 1) is not null as has_job
      from old where old.held_until is null
), held as (
    update @user_notices n set due_at = old.held_until from old
     where old.held_until is not null and n.tenant = any(array[old.tenant]) and n.ref = old.ref and n.key = old.key
), kept as (
    update @user_notices n set content = null, scheduled_content = null, expires_at = e.expired_at, due_at = e.next_due_at from ended e
     where e.has_job and n.tenant = any(array[e.tenant]) and n.ref = e.ref and n.key = e.key
), gone as (
    delete from @user_notices n using ended e
     where not e.has_job and n.tenant = any(array[e.tenant]) and n.ref = e.ref and n.key = e.key
)
select count(*) from old`

// A request that workers have postponed for a week is refused, because its cause is unlikely to pass.
// One that an operator has just retried is not postponed. The spelling of that condition rules out notice_requests_postponed.
// A replay extends a request's retention, because a restored repeat needs its events. That one can wait for a week, and be
// retried for two more.
const pruneRequestsSQL = `
with overdue as materialized (
    select n.id, ` + store.RequestIsSensitiveSQL + ` as sensitive from @notice_requests n
     where n.ended_at is null and n.last_error is not null and n.created_at < statement_timestamp() - interval '7 days'
       and n.postponed is distinct from false
     order by n.created_at limit $1 for update skip locked
), refused as (
    update @notice_requests r set outcome = 'refused', ended_at = o.now, postponed = false,
           options = case when o.sensitive then ` + store.ErasedOptionsSQL + ` else r.options end
      from (select overdue.*, statement_timestamp() as now from overdue offset 0) o where r.id = any(array[o.id])
), old as materialized (
    select r.id from @notice_requests r where r.ended_at < statement_timestamp() - interval '14 days'
       and coalesce(r.replayed_at < statement_timestamp() - interval '30 days', true)
     order by r.ended_at limit $1 for update skip locked
), gone as (
    delete from @notice_requests r using old where r.id = any(array[old.id])
)
select greatest((select count(*) from overdue), (select count(*) from old))`

// pruneNotices deletes one batch of notices and one of requests, and returns the larger count. That includes the rows that it keeps.
func (c *Client) pruneNotices(ctx context.Context) (deleted int, err error) {
	ctx, cancel := context.WithTimeout(ctx, maintainEvery)
	defer cancel()

	var requests int
	err = c.inUnit(ctx, "delete old notices", nil, func(unit *store.Unit) error {
		unit.Defer(c.qualify(pruneRequestsSQL), []any{pruneBatch}, func(rows pgx.Rows) (err error) {
			requests, err = pgx.CollectExactlyOneRow(rows, pgx.RowTo[int])
			return err
		})
		return c.queryRow(ctx, unit, pruneNoticesSQL, c.cfg.Retention.Microseconds(), pruneBatch, wire.NoticeInfix).Scan(&deleted)
	})
	return max(deleted, requests), err
}

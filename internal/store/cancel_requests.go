package store

import (
	"context"

	"github.com/google/uuid"
	"github.com/jackc/pgx/v5"
	"github.com/jackc/pgx/v5/pgxpool"
)

// A claimed job belongs to its worker, so cancelling it only sets cancel_reason. endedSQL and retrySQL respect the mark, and
// the next claim reports it to the pre-send gate.

var replaceGroupSQL = register(`select * from @replace_group($1, $2, $3::uuid[])`)

// ReplaceGroup cancels a group's jobs other than keep. The group stays locked until the transaction ends.
func (s *Store) ReplaceGroup(ctx context.Context, q Querier, g GroupKey, keep []uuid.UUID) (cancelled, inFlight int, err error) {
	err = q.QueryRow(ctx, s.sql(replaceGroupSQL), g.Tenant, g.Name, uuids(keep)).Scan(&cancelled, &inFlight)
	return cancelled, inFlight, err
}

var lockJobSQL = register(`select q.id from @notification_queue q where q.id = $1::uuid for update`)

var requestCancelSQL = register(`
with marked as (
    update @notification_queue q set cancel_reason = 'cancel_requested'
     where q.id = $1::uuid and q.status + 0 = {processing} and q.cancel_reason is null
    returning q.id, q.tenant
)
insert into @operations (id, what, tenant, job_id, actor, reason) overriding system value
select {operation_id}, 'cancel', tenant, id, $2, $3 from marked`)

// RequestCancel locks an unfinished job until the transaction ends, and marks it if it is claimed.
func (s *Store) RequestCancel(ctx context.Context, q Querier, id uuid.UUID, by By) error {
	_, err := q.Exec(ctx, s.sql(lockJobSQL), pgUUID(id))
	if err == nil {
		_, err = q.Exec(ctx, s.sql(requestCancelSQL), pgUUID(id), by.Actor, by.Reason)
	}
	return err
}

var markedJobsSQL = register(`
select q.id from @notification_queue q where q.cancel_reason is not null and q.status + 0 = {pending}
 order by q.id limit $1 for update skip locked`)

var cancelMarkedSQL = register(`select from @cancel_jobs($1::uuid[], null)`)

// CancelMarked cancels up to limit marked jobs that have returned to the queue, where no worker may claim them for a long time.
func (s *Store) CancelMarked(ctx context.Context, pool *pgxpool.Pool, limit int) (int, error) {
	var ids []uuid.UUID
	err := pinned(ctx, pool, func(b *pgx.Batch) { b.Queue(s.sql(markedJobsSQL), limit).Query(collectIDs(&ids)) })
	if err == nil && len(ids) > 0 {
		err = recording(ctx, pool, func(b *pgx.Batch) { b.Queue(s.sql(cancelMarkedSQL), uuids(ids)) })
	}
	return len(ids), err
}

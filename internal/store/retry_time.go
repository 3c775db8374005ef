package store

import (
	"context"
	"time"

	"github.com/google/uuid"
	"github.com/jackc/pgx/v5"
	"github.com/jackc/pgx/v5/pgtype"
	"github.com/jackc/pgx/v5/pgxpool"
)

// Overdue is a claim on a retry that starts later than its backoff required.
type Overdue struct {
	ID          uuid.UUID
	Token       uuid.UUID
	TenantUntil time.Time // the end of a hold by its tenant's limits or a hook, or zero
}

var overdueColumns = columns[Overdue]{
	{"id", "uuid", perItem(func(o *Overdue) pgtype.UUID { return pgUUID(o.ID) })},
	{"token", "uuid", perItem(func(o *Overdue) pgtype.UUID { return pgUUID(o.Token) })},
	{"tenant_until", "timestamptz", perItem(func(o *Overdue) pgtype.Timestamptz { return optionalTime(o.TenantUntil) })},
}

// refunded_until marks the end of a retry's backoff. Every hold either postpones the due time or stores when it ended, so
// the latest of those times ends the last hold. Advancing the mark makes overlapping holds count once.
//
// Rows are locked in ID order, as in Record. The time zone is explicit because Citus allows only immutable functions of a
// column.
var refundHoldsSQL = register(`
with held as materialized (
    select c.id, c.token, h.since, h.until
      from unnest({arrays}) as c({columns})
     cross join lateral (
         select coalesce(q.refunded_until, q.next_attempt_at) as since, least(q.locked_at, greatest(
                    q.next_attempt_at, c.tenant_until,
                    (select max(c.resumed_at)`+coveringStatesSQL("q.channel")+`),
                    (select g.resumed_at from @notifications n
                      cross join lateral (select g.resumed_at from @groups g where g.tenant = n.tenant and g.name = n.group_name offset 0) g
                      where n.id = q.id))) as until
           from @notification_queue q where q.id = c.id and q.claim_token = c.token offset 0) h
     where isfinite(h.since) and h.until > h.since
     order by c.id
), mine as materialized (
    select h.id, h.until, h.until - h.since as waited
      from held h cross join lateral (select from @notification_queue q where q.id = h.id and q.claim_token = h.token for update) q
)
update @notification_queue q
   set tried_since = (q.tried_since at time zone 'UTC' + mine.waited) at time zone 'UTC',
       refused_at = (q.refused_at at time zone 'UTC' + mine.waited) at time zone 'UTC', refunded_until = mine.until
  from mine where q.id = any(array[mine.id])
returning q.id, (extract(epoch from mine.waited) * 1000000)::bigint`, overdueColumns.placeholders(1)...)

// RefundHolds extends the retry periods of claimed jobs by the time that they were held, and returns the extensions.
func (s *Store) RefundHolds(ctx context.Context, pool *pgxpool.Pool, jobs []Overdue) (map[uuid.UUID]time.Duration, error) {
	refunds := make(map[uuid.UUID]time.Duration, len(jobs))
	err := poolWrite(ctx, pool, func(b *pgx.Batch) {
		queueForEachRow(b, s.sql(refundHoldsSQL), overdueColumns.args(jobs), func(row pgx.CollectableRow) error {
			var id uuid.UUID
			var waited int64
			if err := row.Scan(&id, &waited); err != nil {
				return err
			}

			refunds[id] = fromMicros(waited)
			return nil
		})
	})
	return refunds, err
}

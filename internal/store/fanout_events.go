package store

import (
	"context"

	"github.com/google/uuid"
	"github.com/jackc/pgx/v5/pgtype"
)

var fanOutEventsSQL = register(`
with matched as materialized (
    select v.*, w.id as endpoint_id from (select {unnested}, unnest($1::text[]) as reason, unnest($2::uuid[]) as job_id) v{subscribers}
), deliveries as (
    insert into @webhook_deliveries (id, event_id, endpoint_id, created_at, next_attempt_at, topic, key, body, job_id, reason,
                                     channel, idempotency_key, group_name, category, recipient_key)
    select {id}, id, endpoint_id, statement_timestamp(), statement_timestamp(), topic, key, convert_to(body, 'UTF8'), job_id, reason,
           channel, idempotency_key, group_name, category, recipient_key
      from matched
)
select`,
	append(detailedEventColumns.parts(3), "{subscribers}", subscribersSQL, "{id}", deliveryIDSQL, "{event}", "id", "{endpoint}", "endpoint_id")...)

// fanOutEvents adds the deliveries of events that have a stored body. Each event must belong to one tenant.
func (s *Store) fanOutEvents(ctx context.Context, q Querier, events []DetailedEvent) error {
	if len(events) == 0 {
		return nil
	}
	reasons := column(events, func(e *DetailedEvent) pgtype.Text { return optional(e.Reason) })
	jobs := column(events, func(e *DetailedEvent) pgtype.UUID { return pgtype.UUID{Bytes: e.JobID, Valid: e.JobID != uuid.Nil} })
	_, err := q.Exec(ctx, s.sql(fanOutEventsSQL), detailedEventColumns.args(events, reasons, jobs)...)
	return err
}

// eraseDeliveriesSQL is for events whose bodies contain the address.
var eraseDeliveriesSQL = register(`
delete from @webhook_deliveries e
 where e.recipient_key = any($1::text[])
   and not exists (select from @tenant_endpoints w where w.id = e.endpoint_id and w.tenant <> $2::text)`)

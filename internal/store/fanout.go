package store

import (
	"context"
	"fmt"
	"strings"

	"github.com/google/uuid"
	"github.com/jackc/pgx/v5"
)

// The transaction that causes an event also inserts its deliveries, one for each of the tenant's matching endpoints.
// Nothing is stored for a tenant without endpoints, and nothing depends on the operator's outbox.

// deliveryIDSQL derives a delivery's ID, so that the primary key prevents duplicates. It keeps the event ID's time prefix.
const deliveryIDSQL = `encode(substr(uuid_send({event}), 1, 6) || substr(sha256(uuid_send({event}) || uuid_send({endpoint}::uuid)), 1, 10), 'hex')::uuid`

// subscribersSQL joins the endpoints w that receive the event v.
const subscribersSQL = `
     cross join lateral (
         select w.id from @tenant_endpoints w
          where w.tenant = coalesce(v.tenant, '')
            and (cardinality(w.topics) = 0 or exists (
                select from unnest(w.topics) t where t = v.topic or right(t, 1) = '*' and starts_with(v.topic, left(t, -1))))
         offset 0) w`

const fanOutJobsTemplate = `
    insert into @webhook_deliveries (id, event_id, endpoint_id, created_at, next_attempt_at, topic, job_id, status, attempt_count, reason,
                                     channel, idempotency_key, group_name, category, recipient_key)
    select {id}, v.event, w.id, statement_timestamp(), statement_timestamp(), v.topic, v.id, v.status, v.attempt_count, v.reason,
           n.channel, n.idempotency_key, n.group_name, n.category, n.recipient_key
      from (select id, tenant, attempt_count, {status}::smallint as status, {reason}::text as reason,
                   @event_id(id, {status}::smallint, redrive_count) as event,
                   case {status} when {sent} then 'notification.sent' when {failed} then 'notification.failed'
                        else 'notification.dead_lettered' end as topic
              from gone where {status} <> {cancelled}) v` + subscribersSQL + `
     cross join lateral (
         select n.channel, coalesce(n.masked_key, n.idempotency_key) as idempotency_key, n.group_name, n.category,
                nullif(n.recipient_key, '') as recipient_key
           from @notifications n where n.id = v.id and w.id is not null offset 0) n
    on conflict do nothing
`

// fanOutGoneSQL returns an INSERT of the deliveries for the jobs in a CTE named gone. status and reason are expressions.
func fanOutGoneSQL(status, reason string) string {
	return strings.NewReplacer("{id}", fanOutIDSQL, "{status}", status, "{reason}", reason).Replace(fanOutJobsTemplate)
}

var fanOutIDSQL = strings.NewReplacer("{event}", "v.event", "{endpoint}", "w.id").Replace(deliveryIDSQL)

// A job whose claim was lost may have an outcome from another worker. Its deliveries exist already.
var fanOutRecordedSQL = register(`
with gone as materialized (
    select o.id, o.tenant, o.status, o.reason, o.attempt_count, o.redrive_count from @notification_outcomes o where o.id = any($1::uuid[])
), deliveries as ({insert})
select`, "{insert}", fanOutGoneSQL("status", "reason"))

// unhashedSQL undoes hashedSQL.
const unhashedSQL = `select set_config('enable_nestloop', 'on', true), set_config('enable_hashjoin', 'off', true),
       set_config('enable_indexscan', 'on', true)`

// queueFanOut adds the deliveries of the jobs whose outcomes the batch has written.
func (s *Store) queueFanOut(b *pgx.Batch, sent []Sent, ended []Ended) {
	ids := make([]uuid.UUID, 0, len(sent)+len(ended))
	for i := range sent {
		ids = append(ids, sent[i].ID)
	}
	for i := range ended {
		ids = append(ids, ended[i].ID)
	}
	b.Queue(unhashedSQL)
	b.Queue(s.sql(fanOutRecordedSQL), uuids(ids))
}

var testDeliverySQL = register(`
insert into @webhook_deliveries (id, event_id, endpoint_id, created_at, next_attempt_at, topic, key, body)
values ({id}, $1::uuid, $2::text, $3, $3, $4, '', $5)`, "{id}", deliveryIDSQL, "{event}", "$1::uuid", "{endpoint}", "$2::text")

// InsertTestDelivery queues a test event for one endpoint.
func (s *Store) InsertTestDelivery(ctx context.Context, q Querier, e *TenantEndpoint, id uuid.UUID, topic string) error {
	body := fmt.Appendf(nil, `{"eventId":"%s","type":"%s","timestamp":"%s"}`, id, topic, e.ReadAt.UTC().Format("2006-01-02T15:04:05.000Z"))
	_, err := q.Exec(ctx, s.sql(testDeliverySQL), pgUUID(id), e.ID, e.ReadAt, topic, body)
	return err
}

// A deleted endpoint's tenant is unknown, so its deliveries are erased for any tenant.
var eraseDeliveryKeysSQL = register(`
update @webhook_deliveries e set idempotency_key = null, recipient_key = null, last_error = null
 where e.recipient_key = $1 and ($3::text is null or e.channel = $3)
   and not exists (select from @tenant_endpoints w where w.id = e.endpoint_id and w.tenant <> $2::text)`)

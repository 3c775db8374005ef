package store

import (
	"context"
	"fmt"
	"strings"
	"time"

	"github.com/google/uuid"
	"github.com/jackc/pgx/v5"
	"github.com/jackc/pgx/v5/pgtype"
	"github.com/jackc/pgx/v5/pgxpool"

	"github.com/notifyq/notifyq/notifyqtype"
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
                                     channel, idempotency_key, group_name, category, user_id, recipient_key, address_hash)
    select {id}, v.event, w.id, statement_timestamp(), statement_timestamp(), v.topic, v.id, v.status, v.attempt_count, v.reason,
           n.channel, n.idempotency_key, n.group_name, n.category, n.user_id, n.recipient_key, n.address_hash
      from (select id, tenant, attempt_count, {status}::smallint as status, {reason}::text as reason,
                   @event_id(id, {status}::smallint, redrive_count) as event,
                   case {status} when {sent} then 'notification.sent' when {failed} then 'notification.failed'
                        else 'notification.dead_lettered' end as topic
              from gone where {status} <> {cancelled}) v` + subscribersSQL + `
     cross join lateral (
         select n.channel, coalesce(n.masked_key, n.idempotency_key) as idempotency_key, n.group_name, n.category, n.user_id,
                nullif(n.recipient_key, '') as recipient_key, ` + addressHashSQL + ` as address_hash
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
func (s *Store) InsertTestDelivery(ctx context.Context, q Querier, endpoint *TenantEndpoint, id uuid.UUID, topic string) error {
	body := fmt.Appendf(nil, `{"eventId":"%s","type":"%s","timestamp":"%s"}`, id, topic, eventTimestamp(endpoint.ReadAt))
	_, err := q.Exec(ctx, s.sql(testDeliverySQL), pgUUID(id), endpoint.ID, endpoint.ReadAt, topic, body)
	return err
}

var fanOutEventsSQL = register(`
with matched as materialized (
    select v.*, w.id as endpoint_id from `+hashedEventsSQL+` v{subscribers}
), deliveries as (
    insert into @webhook_deliveries (id, event_id, endpoint_id, created_at, next_attempt_at, topic, key, body, job_id, reason,
                                     channel, idempotency_key, group_name, category, user_id, recipient_key, address_hash)
    select {id}, id, endpoint_id, statement_timestamp(), statement_timestamp(), topic, key, convert_to(body, 'UTF8'), job_id, reason,
           channel, idempotency_key, group_name, category, user_id, recipient_key, address_hash
      from matched
)
select`,
	append(detailedEventColumns.placeholders(3),
		"{subscribers}", subscribersSQL,
		"{id}", deliveryIDSQL,
		"{event}", "id",
		"{endpoint}", "endpoint_id",
	)...)

// fanOutEvents adds the deliveries of events that have a stored body. Each event must belong to one tenant.
func (s *Store) fanOutEvents(ctx context.Context, q Querier, events []DetailedEvent) error {
	if len(events) == 0 {
		return nil
	}
	_, err := q.Exec(ctx, s.sql(fanOutEventsSQL), hashedEventArgs(events)...)
	return err
}

// eraseDeliveriesSQL is for events whose bodies contain the address.
var eraseDeliveriesSQL = register(`
delete from @webhook_deliveries e
 where e.recipient_key = any($1::text[])
   and not exists (select from @tenant_endpoints w where w.id = e.endpoint_id and w.tenant <> $2::text)`)

// webhook_deliveries is a second outbox, for tenants' endpoints. Its claims end by the same statements as those of
// outbox_events, with other table names.
var deliveryStatements = func() map[statement]statement {
	shared := []statement{
		renewEventsSQL,
		eventFailedSQL,
		eventReleasedSQL,
		releaseOrphanedEventsSQL,
		eventBacklogsSQL,
		resumeEventsSQL,
		resumeProbeEventSQL,
		publishedSQL,
		reportEndpointSQL,
	}

	all := map[statement]statement{}
	for _, st := range shared {
		all[st] = register(registry[st],
			"@outbox_events", "@webhook_deliveries",
			"@webhook_endpoints", "@tenant_endpoints",
			"order by w.name, w.target", "order by w.id",
			"w.name", "w.id",
			"d.name", "d.id",
		)
	}
	return all
}()

// UseDeliveries points RenewEvents, RecordEvents, ReleaseOrphanedEvents, EventBacklogs, ResumeEvents and ReportEndpoint at tenants'
// deliveries and endpoints. Call it before the store is used.
func (s *Store) UseDeliveries() { s.variants = deliveryStatements }

// The states of a webhook delivery, as deliveryStateSQL computes them.
const (
	DeliveryPending int32 = iota
	DeliveryPublished
	DeliveryParked
)

const deliveryStateSQL = `num_nonnulls(e.published_at, e.parked_at, e.parked_at)`

// DeliveryStates maps the results of deliveryStateSQL to states.
var DeliveryStates = []notifyqtype.WebhookState{
	DeliveryPending:   notifyqtype.WebhookPending,
	DeliveryPublished: notifyqtype.WebhookPublished,
	DeliveryParked:    notifyqtype.WebhookParked,
}

// DeliveryFilter selects deliveries of one endpoint.
type DeliveryFilter struct {
	Endpoint string
	States   []int32
	Since    time.Time
	Before   Cursor    // exclusive bound on the creation time and event ID
	EventID  uuid.UUID // optional
	Limit    int
}

const selectDeliveriesSQL = `
select e.id, e.event_id, e.job_id, e.topic, {state}, e.failure_count, coalesce(e.parked_reason, ''), coalesce(e.last_error, ''),
       e.created_at, case when e.claim_token is null and e.deferred_for is null and {state} = 0 then nullif(e.next_attempt_at, 'infinity') end,
       coalesce(e.published_at, e.parked_at)
  from @webhook_deliveries e`

// Merges one index range for each state, so that a rare state needs no long scan.
var deliveryLogSQL = register(`
select d.* from unnest($2::int[]) as s(state)
 cross join lateral ({select}
     where e.endpoint_id = $1 and {state} = s.state
       and e.created_at >= $3 and (e.created_at, e.event_id) < ($4::timestamptz, $5::uuid)
     order by e.created_at desc, e.event_id desc limit $6) d
 order by d.created_at desc, d.event_id desc limit $6`, "{select}", selectDeliveriesSQL, "{state}", deliveryStateSQL)

var loggedDeliverySQL = register(selectDeliveriesSQL+`
 where e.id = {id} and {state} + 0 = any($2::int[]) and e.created_at >= $3 and (e.created_at, e.event_id) < ($4::timestamptz, $5::uuid)`,
	"{id}", deliveryIDSQL, "{event}", "$6::uuid", "{endpoint}", "$1::text", "{state}", deliveryStateSQL)

// DeliveryLog returns the matching deliveries, newest first.
func (s *Store) DeliveryLog(ctx context.Context, q Querier, filter DeliveryFilter) ([]notifyqtype.WebhookDelivery, error) {
	st := deliveryLogSQL
	args := []any{filter.Endpoint, filter.States, cursorTime(Cursor{At: filter.Since}), filter.Before.At, pgUUID(filter.Before.ID)}
	if filter.EventID != uuid.Nil {
		st = loggedDeliverySQL
		args = append(args, pgUUID(filter.EventID))
	} else {
		args = append(args, filter.Limit)
	}

	return collect(ctx, q, s.sql(st), args, func(row pgx.CollectableRow) (notifyqtype.WebhookDelivery, error) {
		var delivery notifyqtype.WebhookDelivery
		var job pgtype.UUID
		var state int32
		err := row.Scan(
			&delivery.ID,
			&delivery.EventID,
			&job,
			&delivery.Topic,
			&state,
			&delivery.Failures,
			&delivery.ParkedReason,
			&delivery.LastError,
			timeScanner{&delivery.CreatedAt},
			timeScanner{&delivery.NextAttemptAt},
			timeScanner{&delivery.FinishedAt},
		)
		if err != nil {
			return notifyqtype.WebhookDelivery{}, err
		}

		delivery.JobID = job.Bytes
		delivery.State = DeliveryStates[state]
		return delivery, nil
	})
}

var replayDeliveriesSQL = register(`
with mine as materialized (
    select e.id from @webhook_deliveries e where e.id = any($1::uuid[]) and e.claim_token is null order by e.id for update
)
update @webhook_deliveries e
   set published_at = null, parked_at = null, parked_reason = null, endpoint = null, deferred_for = null, failure_count = 0,
       next_attempt_at = statement_timestamp()
  from mine where e.id = any(array[mine.id])`)

// ReplayDeliveries makes deliveries due with a new retry budget, unless they are in flight, and returns their number.
func (s *Store) ReplayDeliveries(ctx context.Context, q Querier, deliveries []notifyqtype.WebhookDelivery) (int, error) {
	ids := make([]uuid.UUID, len(deliveries))
	for i := range deliveries {
		ids[i] = deliveries[i].ID
	}
	tag, err := q.Exec(ctx, s.sql(replayDeliveriesSQL), uuids(ids))
	if err != nil {
		return 0, err
	}
	return int(tag.RowsAffected()), nil
}

var pruneDeliveriesSQL = register(`
with mine as materialized (
    select e.id, coalesce(e.published_at, e.parked_at) as ended_at from @webhook_deliveries e
     where coalesce(e.published_at, e.parked_at) >= $1::timestamptz
       and coalesce(e.published_at, e.parked_at) < statement_timestamp() - $2::bigint * interval '1 microsecond'
     order by coalesce(e.published_at, e.parked_at) limit $3 for update skip locked
), gone as (
    delete from @webhook_deliveries e using mine where e.id = any(array[mine.id]) returning e.id
)
select (select count(*) from gone), (select max(ended_at) from mine)`)

// PruneDeliveries is like PruneOwnEvents, for deliveries that were published or parked more than keep ago.
func (s *Store) PruneDeliveries(
	ctx context.Context, pool *pgxpool.Pool, from time.Time, keep time.Duration, limit int,
) (deleted int, last time.Time, err error) {
	return pruneFrom(ctx, pool, s.sql(pruneDeliveriesSQL), from, keep, limit)
}

// SecretUnreadable is the last error of a delivery whose endpoint's secret a worker could not decrypt. It is stored, and is
// part of the predicate of webhook_deliveries_unreadable, so it must not change.
const SecretUnreadable = "not_sent: no encryption key of the worker decrypts the signing secret"

const unreadableSQL = `e.last_error = '` + SecretUnreadable + `' and num_nonnulls(e.published_at, e.parked_at) = 0`

// UnreadableEndpoint is an endpoint with pending deliveries whose last error is SecretUnreadable.
type UnreadableEndpoint struct {
	Tenant     string
	Name       string
	Deliveries int
	Since      time.Time
}

var unreadableEndpointsSQL = register(`
with waiting as materialized (
    select e.endpoint_id, e.created_at from @webhook_deliveries e
     where ` + unreadableSQL + `
       and ($1::text is null or e.endpoint_id = any(array(select w.id from @tenant_endpoints w where w.tenant = $1)))
     order by e.endpoint_id, e.created_at limit 10000
)
select w.tenant, w.name, d.deliveries, d.since
  from (select endpoint_id, count(*) as deliveries, min(created_at) as since from waiting group by endpoint_id) d
 cross join lateral (select w.tenant, w.name from @tenant_endpoints w where w.id = d.endpoint_id offset 0) w
 order by w.tenant, w.name limit 20`)

// UnreadableEndpoints examines up to 10,000 deliveries and returns up to 20 endpoints. tenant may be nil.
func (s *Store) UnreadableEndpoints(ctx context.Context, pool *pgxpool.Pool, tenant *string) ([]UnreadableEndpoint, error) {
	var all []UnreadableEndpoint
	err := poolRead(ctx, pool, func(b *pgx.Batch) {
		queueForEachRow(b, s.sql(unreadableEndpointsSQL), []any{tenant}, func(row pgx.CollectableRow) error {
			var e UnreadableEndpoint
			if err := row.Scan(&e.Tenant, &e.Name, &e.Deliveries, timeScanner{&e.Since}); err != nil {
				return err
			}

			all = append(all, e)
			return nil
		})
	})
	return all, err
}

var retryUnreadableSQL = register(`
with mine as materialized (
    select e.id from @webhook_deliveries e
     where ` + unreadableSQL + ` and $1::text in ('', e.endpoint_id) and e.claim_token is null and e.deferred_for is null
     order by e.endpoint_id, e.created_at limit 1000 for update skip locked
)
update @webhook_deliveries e set next_attempt_at = statement_timestamp() from mine where e.id = any(array[mine.id])`)

// RetryUnreadable ends the backoff of up to 1,000 deliveries that wait for a readable secret. An empty endpoint ID selects
// all endpoints.
func (s *Store) RetryUnreadable(ctx context.Context, q Querier, endpoint string) error {
	_, err := q.Exec(ctx, s.sql(retryUnreadableSQL), endpoint)
	return err
}

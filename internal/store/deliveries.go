package store

import (
	"context"
	"slices"

	"github.com/google/uuid"
	"github.com/jackc/pgx/v5"
	"github.com/jackc/pgx/v5/pgtype"
	"github.com/jackc/pgx/v5/pgxpool"
)

// webhook_deliveries is a second outbox, for tenants' endpoints. Its claims end by the same statements as those of
// outbox_events, with other table names.
var deliveryStatements = func() map[statement]statement {
	all := map[statement]statement{}
	for _, st := range []statement{
		renewEventsSQL, eventFailedSQL, eventReleasedSQL, disclaimEventsSQL, eventBacklogsSQL, resumeEventsSQL, resumeProbeEventSQL,
		publishedSQL, reportEndpointSQL,
	} {
		all[st] = register(registry[st], "@outbox_events", "@webhook_deliveries", "@webhook_endpoints", "@tenant_endpoints",
			"order by w.name, w.target", "order by w.id", "w.name", "w.id", "d.name", "d.id")
	}
	return all
}()

// UseDeliveries points RenewEvents, RecordEvents, DisclaimEvents, EventBacklogs, ResumeEvents and ReportEndpoint at tenants'
// deliveries and endpoints. Call it before the store is used.
func (s *Store) UseDeliveries() { s.variants = deliveryStatements }

// See claimEventsTemplate.
var claimDeliveriesSQL = register(`
with due as materialized (
    select e.id, e.next_attempt_at, coalesce(octet_length(e.body), 0) as size
      from @webhook_deliveries e
     where e.published_at is null and e.parked_at is null
       and (e.next_attempt_at, e.id) > ($1::timestamptz, $2::uuid) and e.next_attempt_at <= statement_timestamp()
     order by e.next_attempt_at, e.id
     limit $3
       for update skip locked
), fitting as materialized (
    select s.id, s.next_attempt_at, statement_timestamp() as now
      from (select d.id, d.next_attempt_at, sum(d.size) over (order by d.next_attempt_at, d.id) - d.size as before from due d) s
     where s.before < $4
)
update @webhook_deliveries e
   set claim_token = $5, locked_by = $6, next_attempt_at = statement_timestamp() + $7::bigint * interval '1 microsecond',
       deferred_for = null, failure_count = e.failure_count + (e.claim_token is not null)::int,
       last_error = case when e.claim_token is null then e.last_error else 'the lease expired before an outcome was recorded' end
  from fitting f
 where e.id = any(array[f.id])
returning e.id, e.event_id, e.endpoint_id, e.job_id, coalesce(e.status, 0), coalesce(e.attempt_count, 0), e.topic,
          coalesce(e.key, e.job_id::text), e.body, e.created_at, f.now, e.failure_count, f.next_attempt_at,
          coalesce(e.channel, ''), coalesce(e.idempotency_key, ''), coalesce(e.group_name, ''), coalesce(e.category, ''),
          coalesce(e.reason, '')`)

// ClaimedDelivery is the part of a ClaimedEvent that only a delivery to a tenant's endpoint has.
type ClaimedDelivery struct {
	EventID  uuid.UUID
	Endpoint *TenantEndpoint // nil if it was deleted

	endpointID string
}

// ClaimDeliveries is ClaimEvents for tenants' deliveries. It also reads their endpoints, so a relay never uses an outdated
// URL or secret.
func (s *Store) ClaimDeliveries(ctx context.Context, pool *pgxpool.Pool, by Claimant, low Mark, limit, maxBytes int) ([]ClaimedEvent, error) {
	var events []ClaimedEvent
	err := pinned(ctx, pool, func(b *pgx.Batch) {
		b.Queue(s.sql(claimDeliveriesSQL), lowAt(low), pgUUID(low.ID), limit, maxBytes, pgUUID(by.Token), by.Worker, micros(by.Lease)).
			Query(func(rows pgx.Rows) (err error) {
				events, err = pgx.CollectRows(rows, scanDelivery)
				return err
			})
	})
	if err != nil || len(events) == 0 {
		return nil, err
	}
	endpoints, err := s.endpointsOfDeliveries(ctx, pool, events)
	if err != nil {
		return nil, &partError{err}
	}
	for i := range events {
		e := &events[i]
		if e.Delivery.Endpoint = endpoints[e.Delivery.endpointID]; e.Delivery.Endpoint != nil {
			e.Tenant = e.Delivery.Endpoint.Tenant
		}
		e.Body = e.appendTo(e.Body)
	}
	return events, nil
}

func scanDelivery(row pgx.CollectableRow) (ClaimedEvent, error) {
	e := ClaimedEvent{Delivery: new(ClaimedDelivery)}
	var job pgtype.UUID
	var status, attempts int16
	err := row.Scan(&e.ID, &e.Delivery.EventID, &e.Delivery.endpointID, &job, &status, &attempts, &e.Topic, &e.Key, &e.Body,
		moment{&e.CreatedAt}, &e.ClaimedAt, &e.Failures, moment{&e.Due.At}, &e.Channel, &e.IdempotencyKey, &e.Group, &e.Category, &e.Reason)
	e.Due.ID = e.ID
	if err == nil && status != 0 {
		e.Body = eventBody(e.Delivery.EventID, job.Bytes, status, attempts, e.CreatedAt)
	}
	return e, err
}

func (s *Store) endpointsOfDeliveries(ctx context.Context, pool *pgxpool.Pool, events []ClaimedEvent) (map[string]*TenantEndpoint, error) {
	ids := make([]string, len(events))
	for i := range events {
		ids[i] = events[i].Delivery.endpointID
	}
	slices.Sort(ids)
	byID := make(map[string]*TenantEndpoint)
	err := patientRead(ctx, pool, func(b *pgx.Batch) {
		each(b, s.sql(tenantEndpointsByIDSQL), []any{slices.Compact(ids)}, func(row pgx.CollectableRow) error {
			e, err := scanTenantEndpoint(row)
			byID[e.ID] = &e
			return err
		})
	})
	return byID, err
}

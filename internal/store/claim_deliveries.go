package store

// Deliveries are claimed by endpoint, so a claim never reads the backlog of a busy one. See internal/relay/lanes.go.

import (
	"context"
	"slices"
	"time"

	"github.com/google/uuid"
	"github.com/jackc/pgx/v5"
	"github.com/jackc/pgx/v5/pgtype"
	"github.com/jackc/pgx/v5/pgxpool"
)

// pendingOfEndpointSQL is the predicate of webhook_deliveries_endpoint_due, and of no other index.
const pendingOfEndpointSQL = `coalesce(e.published_at, e.parked_at) is null`

// firstDeliveriesSQL returns a recursive CTE with the earliest due time of each endpoint that has pending deliveries. If filters
// is true, it omits the endpoints that have no due one; see skip_scans.go.
func firstDeliveriesSQL(filters string) string {
	return `firsts (endpoint_id, due, size) as (
    select ''::text collate "C", 'infinity'::timestamptz, 0
    union all
    select e.endpoint_id, e.next_attempt_at, e.size
      from firsts f
     cross join lateral (
         select e.endpoint_id, e.next_attempt_at, octet_length(e.body) as size from @webhook_deliveries e
          where e.endpoint_id > f.endpoint_id and ` + pendingOfEndpointSQL + ` and e.next_attempt_at <= ` + skipScanEndSQL(filters) + `
          order by e.endpoint_id, e.next_attempt_at limit 1) e
)`
}

// searchedDeliveries is how many due deliveries a search reads one by one.
const searchedDeliveries = 1000

// The skip scan runs only if more deliveries are due than were read, because thousands of endpoints may only wait for retries.
// The last column counts those.
var dueEndpointsSQL = register(`
with recursive newest as materialized (
    select e.endpoint_id, e.next_attempt_at as due, octet_length(e.body) as size from @webhook_deliveries e
     where e.published_at is null and e.parked_at is null and e.next_attempt_at >= $1 and e.next_attempt_at <= statement_timestamp()
     order by e.next_attempt_at desc, e.id desc limit $2
), `+firstDeliveriesSQL("$3")+`, found as materialized (
    select d.endpoint_id, max(d.due) as due, coalesce(max(d.size), 0) as size, bool_or(d.is_test) as tested
      from (select endpoint_id, due, size, false as is_test from newest
            union all
            (select e.endpoint_id, e.next_attempt_at, 0, true from @webhook_deliveries e where `+dueTestSQL+`
              order by e.endpoint_id limit $2)
            union all
            select endpoint_id, due, size, false from firsts where {skip scan runs} and due <= statement_timestamp()) d
     group by d.endpoint_id
)
select f.endpoint_id, f.due, statement_timestamp(), coalesce(w.target, ''), w.enabled_at, w.target is null or w.disabled_at is not null,
       f.size, f.tested,
       case when {skip scan runs} and not $3::boolean
            then (select count(*) from firsts where endpoint_id <> '' and due > statement_timestamp()) end
  from found f
  left join lateral (select w.target, w.enabled_at, w.disabled_at from @tenant_endpoints w where w.id = f.endpoint_id offset 0) w on true`,
	"{skip scan runs}", `$1 = '-infinity'::timestamptz and (select count(*) from newest) = $2`)

// DueEndpoint is a tenant's endpoint that has due deliveries.
type DueEndpoint struct {
	ID        string
	Due       time.Time // the latest due time that the search has seen
	FoundAt   time.Time // by the database's clock
	Target    string
	EnabledAt time.Time
	Parks     bool // it is disabled or deleted
	Size      int  // of the largest body that the search has seen
	Tested    bool // it has a due test
}

// DueEndpoints finds all endpoints that have due deliveries if since is zero. Otherwise, it finds those of the 1,000 deliveries
// that fell due last, and not before since. It always finds those with due tests.
func (s *Store) DueEndpoints(ctx context.Context, pool *pgxpool.Pool, since time.Time) ([]DueEndpoint, error) {
	scan := skipScan{index: "webhook_deliveries_endpoint_due"}
	var plan skipPlan
	if since.IsZero() {
		var err error
		if plan, err = s.planSkipScan(ctx, pool, scan); err != nil {
			return nil, err
		}
	}

	var idle pgtype.Int8
	scanEndpoint := func(row pgx.CollectableRow) (DueEndpoint, error) {
		var e DueEndpoint
		err := row.Scan(&e.ID, timeScanner{&e.Due}, &e.FoundAt, &e.Target, timeScanner{&e.EnabledAt}, &e.Parks, &e.Size, &e.Tested, &idle)
		return e, err
	}

	var found []DueEndpoint
	err := workerRead(ctx, pool, func(b *pgx.Batch) {
		b.Queue(s.sql(dueEndpointsSQL), cursorTime(Cursor{At: since}), searchedDeliveries, plan.filters).Query(collectInto(&found, scanEndpoint))
	})
	if err != nil {
		return nil, err
	}

	s.idleKeys.set(scan, idle, time.Now())
	return found, nil
}

// DeliveryLane is one endpoint's part of a claim.
type DeliveryLane struct {
	Endpoint string
	Limit    int
	From     Cursor // the oldest deliveries are taken after it
	Held     int    // how many of the endpoint's deliveries the relay already has
	Bytes    int    // it gets no further large body once the claim's large bodies have this size

	// Up to Newest of the deliveries are instead taken from those that fell due last, within 10 s and after NewerThan. They must
	// never have failed.
	Newest    int
	NewerThan time.Time

	Probe ProbeKind
}

// ProbeKind says which delivery may test an endpoint whose circuit is open. A probe prefers the newest that has failed least.
type ProbeKind int

// The kinds of probes.
const (
	NoProbe ProbeKind = iota
	ProbeUntried
	ProbeAny
)

var deliveryLaneColumns = columns[DeliveryLane]{
	{"endpoint", "text", perItem(func(l *DeliveryLane) pgtype.Text { return text(l.Endpoint) })},
	{"most", "integer", perItem(func(l *DeliveryLane) pgtype.Int4 { return int4(l.Limit) })},
	{"from_at", "timestamptz", perItem(func(l *DeliveryLane) pgtype.Timestamptz { return cursorTime(l.From) })},
	{"from_id", "uuid", perItem(func(l *DeliveryLane) pgtype.UUID { return pgUUID(l.From.ID) })},
	{"held", "integer", perItem(func(l *DeliveryLane) pgtype.Int4 { return int4(l.Held) })},
	{"bytes", "integer", perItem(func(l *DeliveryLane) pgtype.Int4 { return int4(l.Bytes) })},
	{"newest", "integer", perItem(func(l *DeliveryLane) pgtype.Int4 { return int4(l.Newest) })},
	{"newer_than", "timestamptz", perItem(func(l *DeliveryLane) pgtype.Timestamptz { return cursorTime(Cursor{At: l.NewerThan}) })},
	{"probe", "boolean", perItem(func(l *DeliveryLane) pgtype.Bool { return boolean(l.Probe != NoProbe) })},
	{"any_probe", "boolean", perItem(func(l *DeliveryLane) pgtype.Bool { return boolean(l.Probe == ProbeAny) })},
}

// The lease works as in claimEventsTemplate. The choice among the newest deliveries reads at most 100 of them.
//
// Bodies of up to $1 bytes always fit. Larger ones are counted first for the lanes with the lowest byte limit, so that the other
// lanes cannot use it up. Then each endpoint's first delivery precedes any second one. The commit unlocks any surplus rows.
var claimDeliveriesSQL = register(`
with due as materialized (
    select d.id, d.next_attempt_at, d.size, bool_and(d.is_newest) as is_newest, min(l.held + d.n) as place, min(l.bytes) as bytes
      from unnest({arrays}) as l({columns})
     cross join lateral (
         select d.*, row_number() over () as n from (
             select e.*, true as is_newest
               from (select e.id from (
                         select e.id, e.failure_count, e.throttle_count, e.next_attempt_at from @webhook_deliveries e
                          where l.newest > 0 and {of_endpoint} and e.next_attempt_at <= statement_timestamp()
                            and e.next_attempt_at >= case when l.probe then '-infinity'
                                                          else greatest(l.newer_than, statement_timestamp() - interval '10 seconds') end
                          order by e.next_attempt_at desc, e.id desc limit 100) e
                      where e.failure_count = 0 or l.any_probe
                      order by e.failure_count, e.throttle_count nulls first, e.next_attempt_at desc limit l.newest) c
              cross join lateral (
                  select e.id, e.next_attempt_at, coalesce(octet_length(e.body), 0) as size from @webhook_deliveries e
                   where e.id = c.id and num_nonnulls(e.published_at, e.parked_at) + 0 = 0 and e.next_attempt_at <= statement_timestamp()
                     for update skip locked) e
             union all
             select e.*, false from (
                 select e.id, e.next_attempt_at, coalesce(octet_length(e.body), 0) as size from @webhook_deliveries e
                  where not l.probe and {of_endpoint}
                    and (e.next_attempt_at, e.id) > (l.from_at, l.from_id) and e.next_attempt_at <= statement_timestamp()
                  order by e.next_attempt_at, e.id limit l.most
                    for update skip locked) e
             limit l.most) d) d
     group by d.id, d.next_attempt_at, d.size
), fitting as materialized (
    select s.id, s.next_attempt_at, s.is_newest, statement_timestamp() as now
      from (select d.*, sum(d.size) filter (where d.size > $1::int and d.bytes > 0) over (order by d.bytes, d.place, d.id) - d.size as before
              from due d) s
     where s.size <= $1::int or s.bytes > 0 and s.before < s.bytes
)`+claimFittingSQL,
	append(deliveryLaneColumns.placeholders(5), "{of_endpoint}", `e.endpoint_id = l.endpoint and `+pendingOfEndpointSQL)...)

// claimFittingSQL claims the deliveries in a CTE named fitting, and returns what scanDelivery reads.
var claimFittingSQL = `
update @webhook_deliveries e
   set claim_token = $2, locked_by = $3, next_attempt_at = statement_timestamp() + $4::bigint * interval '1 microsecond',
       deferred_for = null, failure_count = e.failure_count + (e.claim_token is not null)::int,
       ` + logExpiredLeaseSQL + `
  from fitting f
 where e.id = any(array[f.id])
returning e.id, e.event_id, e.endpoint_id, f.is_newest, e.job_id, coalesce(e.status, 0), coalesce(e.attempt_count, 0), e.topic,
          coalesce(e.key, e.job_id::text), e.body, e.created_at, f.now, e.failure_count, f.next_attempt_at,
          coalesce(e.channel, ''), coalesce(e.idempotency_key, ''), coalesce(e.group_name, ''), coalesce(e.category, ''),
          coalesce(e.user_id, ''), coalesce(e.reason, ''), coalesce(e.throttle_count, 0)`

// ClaimedDelivery is the part of a ClaimedEvent that only a delivery to a tenant's endpoint has.
type ClaimedDelivery struct {
	EventID    uuid.UUID
	JobID      uuid.UUID // zero unless the event is about a job
	EndpointID string
	Endpoint   *TenantEndpoint // nil if row-level security may hide it
	OutOfOrder bool            // it was taken from the newest
}

// ClaimDeliveries is ClaimEvents for tenants' deliveries. It also reads their endpoints, so a relay never uses an outdated
// URL or secret. leftOut reports that it has left out deliveries, which came with a copy of the database or had no endpoint.
func (s *Store) ClaimDeliveries(
	ctx context.Context, pool *pgxpool.Pool, claimant Claimant, lanes []DeliveryLane, smallBody int,
) (events []ClaimedEvent, leftOut bool, err error) {
	ids := make([]string, len(lanes))
	for i := range lanes {
		ids[i] = lanes[i].Endpoint
	}

	args := deliveryLaneColumns.args(lanes, smallBody, pgUUID(claimant.Token), claimant.Worker, micros(claimant.Lease))
	return s.claimDeliveries(ctx, pool, claimant, ids, claimDeliveriesSQL, args)
}

// claimDeliveries runs a claim for the endpoints with the given IDs.
func (s *Store) claimDeliveries(
	ctx context.Context, pool *pgxpool.Pool, claimant Claimant, ids []string, claim statement, args []any,
) (events []ClaimedEvent, leftOut bool, err error) {
	var origin Origin
	var endpoints []TenantEndpoint
	err = poolWrite(ctx, pool, func(b *pgx.Batch) {
		s.queueOrigin(b, &origin)
		b.Queue(s.sql(claim), args...).Query(collectInto(&events, scanDelivery))
		b.Queue(s.sql(tenantEndpointsByIDSQL), ids).Query(collectInto(&endpoints, scanTenantEndpoint))
	})
	if err != nil {
		return nil, false, err
	}

	claimed := len(events)
	events, err = s.stopCopiedDeliveries(ctx, pool, origin, claimant.Token, events)
	if err != nil {
		return nil, false, &partError{err} // so that the relay releases the claim
	}

	byID := make(map[string]*TenantEndpoint, len(endpoints))
	for i := range endpoints {
		byID[endpoints[i].ID] = &endpoints[i]
	}

	for i := range events {
		event := &events[i]
		event.Delivery.Endpoint = byID[event.Delivery.EndpointID]
		if to := event.Delivery.Endpoint; to != nil {
			event.Tenant = to.Tenant
			event.Body = RequestBody(to, event.Topic, event.Body, event.EventDetails)
		}
	}

	events, err = s.deleteOrphanedDeliveries(ctx, pool, claimant.Token, events)
	if err != nil {
		return nil, false, &partError{err}
	}
	return events, len(events) < claimed, nil
}

// endpointDeletedSQL is true if the endpoint of the delivery x no longer exists. A hidden endpoint only looks deleted.
const endpointDeletedSQL = `not exists (select from @tenant_endpoints w where w.id = x.endpoint_id offset 0)
       and not row_security_active('@tenant_endpoints')`

// The order is that of the locks of DeleteTenantEndpoint.
var deleteOrphanedDeliveriesSQL = register(`
with mine as materialized (
    select x.id from @webhook_deliveries x
     where x.id = any($1::uuid[]) and x.claim_token = $2 and ` + endpointDeletedSQL + `
     order by x.id for update
)
delete from @webhook_deliveries e using mine where e.id = any(array[mine.id]) returning e.id`)

// deleteOrphanedDeliveries deletes the claimed deliveries of deleted endpoints, and returns the others. A purge leaves such deliveries,
// and so does a transaction that commits after its endpoint's deletion.
func (s *Store) deleteOrphanedDeliveries(ctx context.Context, pool *pgxpool.Pool, token uuid.UUID, events []ClaimedEvent) ([]ClaimedEvent, error) {
	var orphans []uuid.UUID
	for i := range events {
		if events[i].Delivery.Endpoint == nil {
			orphans = append(orphans, events[i].ID)
		}
	}
	if len(orphans) == 0 {
		return events, nil
	}

	var deleted [][16]byte
	err := poolWrite(ctx, pool, func(b *pgx.Batch) {
		b.Queue(s.sql(deleteOrphanedDeliveriesSQL), uuids(orphans), pgUUID(token)).Query(collectInto(&deleted, pgx.RowTo[[16]byte]))
	})
	if err != nil {
		return nil, err
	}
	return slices.DeleteFunc(events, func(e ClaimedEvent) bool { return slices.Contains(deleted, [16]byte(e.ID)) }), nil
}

func scanDelivery(row pgx.CollectableRow) (ClaimedEvent, error) {
	event := ClaimedEvent{Delivery: new(ClaimedDelivery)}
	var id, eventID, job pgtype.UUID
	var status, attempts int16
	err := row.Scan(
		&id,
		&eventID,
		&event.Delivery.EndpointID,
		&event.Delivery.OutOfOrder,
		&job,
		&status,
		&attempts,
		&event.Topic,
		&event.Key,
		&event.Body,
		timeScanner{&event.CreatedAt},
		&event.ClaimedAt,
		&event.Failures,
		timeScanner{&event.Due.At},
		&event.Channel,
		&event.IdempotencyKey,
		&event.Group,
		&event.Category,
		&event.User,
		&event.Reason,
		&event.Throttles,
	)
	if err != nil {
		return ClaimedEvent{}, err
	}

	event.ID = id.Bytes
	event.Due.ID = event.ID
	event.Delivery.EventID = eventID.Bytes
	event.Delivery.JobID = job.Bytes

	// The delivery of a job's outcome stores no body.
	if status != 0 {
		event.Body = eventBody(event.Delivery.EventID, job.Bytes, status, attempts, event.CreatedAt)
	}
	return event, nil
}

// A delivery that waits for its own endpoint does not lag, because more workers are not the remedy. That is the case while the
// endpoint has a claimed delivery, has a lowered rate, or has failed often enough to open its circuit. A claim's due time is the end
// of its lease. A lowered rate outlasts its pacing lease by less than a minute.
var deliveryLagSQL = register(`
with recursive ` + firstDeliveriesSQL("false") + `
select coalesce(greatest(extract(epoch from statement_timestamp() - min(f.due)) * 1000000, 0), 0)::bigint
  from firsts f
 where (select e.next_attempt_at from @webhook_deliveries e where e.published_at is null and e.parked_at is null
         order by e.next_attempt_at, e.id limit 1) <= statement_timestamp()
   and case when isfinite(f.due) and f.due <= statement_timestamp() then
           (select (w.failures >= 10 or w.paced_until > statement_timestamp() - interval '1 minute') and w.disabled_at is null
              from @tenant_endpoints w where w.id = f.endpoint_id) is not true
           and not exists (
               select from (select e.claim_token from @webhook_deliveries e
                             where e.endpoint_id = f.endpoint_id and ` + pendingOfEndpointSQL + ` and e.next_attempt_at > statement_timestamp()
                             order by e.next_attempt_at, e.id limit 1000) e
                where e.claim_token is not null)
       end`)

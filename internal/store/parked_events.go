package store

import (
	"context"
	"strconv"
	"time"

	"github.com/google/uuid"
	"github.com/jackc/pgx/v5"
	"github.com/jackc/pgx/v5/pgtype"
	"github.com/jackc/pgx/v5/pgxpool"

	"github.com/notifyq/notifyq/internal/wire/requesthead"
	"github.com/notifyq/notifyq/notifyqtype"
)

// ParkedFilter selects parked events. An empty field matches all events.
type ParkedFilter struct {
	Endpoint string
	Reason   string
	Since    time.Time // parked at or after
	OrHeld   bool      // or held for their endpoint, at any time
	After    uuid.UUID // exclusive lower bound on the ID
}

// There is one statement per index, because a shared plan would scan the larger one. outbox_events_parked and
// outbox_events_parked_endpoint contain only parked events, in list order. The endpoint filter is written as an ordered
// range, which only the second index can serve.
const parkedColumns = `
select e.id, e.job_id, e.status, e.topic, e.key, e.endpoint, e.parked_reason, e.last_error, e.failure_count, e.created_at,
       e.parked_at
  from @outbox_events e`

var (
	parkedSQL   = register(parkedColumns + ` where e.parked_at is not null and e.id > $1 order by e.id limit $2`)
	parkedAtSQL = register(parkedColumns + ` where e.parked_at is not null and e.endpoint <= $3 and (e.endpoint, e.id) > ($3, $1) order by e.endpoint, e.id limit $2`)
)

// Parked returns up to limit parked events after the given ID, in ID order. An empty endpoint means all endpoints.
func (s *Store) Parked(
	ctx context.Context, pool *pgxpool.Pool, endpoint string, after uuid.UUID, limit int,
) ([]notifyqtype.ParkedEvent, error) {
	sql := s.sql(parkedSQL)
	args := []any{pgUUID(after), limit}
	if endpoint != "" {
		sql = s.sql(parkedAtSQL)
		args = append(args, endpoint)
	}

	var events []notifyqtype.ParkedEvent
	err := poolRead(ctx, pool, func(b *pgx.Batch) {
		b.Queue(sql, args...).Query(collectInto(&events, scanParked))
	})
	return events, err
}

func scanParked(row pgx.CollectableRow) (notifyqtype.ParkedEvent, error) {
	var event notifyqtype.ParkedEvent
	var job pgtype.UUID
	var status pgtype.Int2
	var topic, key, endpoint, lastError pgtype.Text
	err := row.Scan(
		&event.ID,
		&job,
		&status,
		&topic,
		&key,
		&endpoint,
		&event.Reason,
		&lastError,
		&event.Failures,
		timeScanner{&event.CreatedAt},
		timeScanner{&event.ParkedAt},
	)
	if err != nil {
		return notifyqtype.ParkedEvent{}, err
	}

	event.JobID = job.Bytes
	event.Topic = topic.String
	event.Key = key.String
	event.Endpoint = endpoint.String
	event.LastError = lastError.String
	if event.JobID != uuid.Nil {
		event.Topic = OutcomeTopic(status.Int16)
		event.Key = event.JobID.String()
	}
	return event, nil
}

// ForwardedRequest identifies a request in the outbox.
type ForwardedRequest struct {
	requesthead.Head
	Tenant string
}

const forwardedRequestsTemplate = `
select e.id, coalesce(e.tenant, ''), e.start from unnest($1::uuid[]) as given(id)
 cross join lateral (select e.id, e.tenant, {start} as start from @outbox_events e
                      where e.id = given.id and ` + isForwardedSQL + ` is true offset 0) e`

// A body can have 1 MiB, of which substring fetches and decompresses only the start.
var (
	forwardedRequestsSQL = register(forwardedRequestsTemplate, "{start}", "substring(e.body, 1, "+strconv.Itoa(requesthead.MaxBytes)+")")
	forwardedTenantsSQL  = register(forwardedRequestsTemplate, "{start}", "null::bytea")
)

// ForwardedRequests returns those of the events that are requests. It leaves out what the role's column privileges hide.
func (s *Store) ForwardedRequests(ctx context.Context, pool *pgxpool.Pool, ids []uuid.UUID) (map[uuid.UUID]ForwardedRequest, error) {
	requests := make(map[uuid.UUID]ForwardedRequest, len(ids))
	scan := func(row pgx.CollectableRow) error {
		var id uuid.UUID
		var tenant string
		var start []byte
		if err := row.Scan(&id, &tenant, &start); err != nil {
			return err
		}

		requests[id] = ForwardedRequest{Head: requesthead.Read(start), Tenant: tenant}
		return nil
	}

	for _, st := range []statement{forwardedRequestsSQL, forwardedTenantsSQL} {
		err := poolRead(ctx, pool, func(b *pgx.Batch) {
			queueForEachRow(b, s.sql(st), []any{uuids(ids)}, scan)
		})
		if Code(err) != noPrivilegeCode {
			return requests, err
		}
	}
	return requests, nil
}

// The filter and cursor conditions shared by the parked event statements.
const (
	parkedScope = ` e.parked_at is not null
       and (($5::boolean and e.parked_reason = 'disabled')
         or (($2::text is null or e.parked_reason = $2) and ($3::timestamptz is null or e.parked_at >= $3)))`
	ofAnyEndpoint = ` $1::text is null and e.id > $4 and`
	ofOneEndpoint = ` e.endpoint = $1::text and (e.endpoint, e.id) > ($1::text, $4) and`
)

// Locks in ID order with SKIP LOCKED, so that concurrent calls share the events. The rate is limited as in
// redriveManySQL. {endpoint} has two variants, one per index.
const redriveEventsTemplate = `
with chosen as materialized (
    select e.id
      from @outbox_events e
     where{endpoint}` + parkedScope + `
     order by e.id
     limit $6
       for update skip locked
), pace as materialized (
    select greatest(statement_timestamp(), (select max(p.paced_until) from @operations p
             where p.what = 'redrive_events' and p.paced_until > statement_timestamp() and p.paced_until < 'infinity'
               and p.endpoint is not distinct from $1 and $7::bigint > 0)) as start
), paced as materialized (
    select c.id, pace.start + (row_number() over (order by c.id) - 1) * $7::bigint * interval '1 microsecond' as due
      from chosen c cross join pace
), back as (
    update @outbox_events e
       set parked_at = null, parked_reason = null, endpoint = null, failure_count = 0, throttle_count = null, next_attempt_at = p.due
      from paced p where e.id = any(array[p.id])
    returning e.id
), operation as (
    insert into @operations (id, what, endpoint, actor, reason, bulk_id, details, affected, paced_until) overriding system value
    select {operation_id}, 'redrive_events', $1, $8, $9, $10::uuid, $11::text, count(*),
           case when $7::bigint > 0 then max(due) + $7::bigint * interval '1 microsecond' end
      from paced having count(*) > 0
)
select count(*), max(id::text)::uuid from back`

var (
	redriveEventsSQL   = register(redriveEventsTemplate, "{endpoint}", ofAnyEndpoint)
	redriveEventsAtSQL = register(redriveEventsTemplate, "{endpoint}", ofOneEndpoint)
)

const parkedCountTemplate = `
select count(*), max(id::text)::uuid from (select e.id from @outbox_events e where{endpoint}` + parkedScope + ` order by e.id limit $6) t`

var (
	parkedCountSQL   = register(parkedCountTemplate, "{endpoint}", ofAnyEndpoint)
	parkedCountAtSQL = register(parkedCountTemplate, "{endpoint}", ofOneEndpoint)
)

// RedriveEvents redrives up to limit parked events, and returns their number and the last ID.
func (s *Store) RedriveEvents(
	ctx context.Context, q Querier, filter ParkedFilter, limit int, every time.Duration, action BulkAction,
) (redriven int, last uuid.UUID, err error) {
	redrive := s.sql(redriveEventsSQL)
	if filter.Endpoint != "" {
		redrive = s.sql(redriveEventsAtSQL)
	}

	if every > 0 {
		if _, err = q.Exec(ctx, s.sql(lockRedriveRateSQL), "events "+filter.Endpoint); err != nil {
			return 0, last, err
		}
	}

	var id pgtype.UUID
	args := append(filter.filterArgs(filter.After), limit, micros(every))
	args = append(args, action.args()...)
	if err := q.QueryRow(ctx, redrive, args...).Scan(&redriven, &id); err != nil {
		return 0, uuid.Nil, err
	}
	return redriven, id.Bytes, nil
}

// EventsLeft counts the parked events that match filter.
func (s *Store) EventsLeft(ctx context.Context, pool *pgxpool.Pool, filter ParkedFilter) int {
	count := s.sql(parkedCountSQL)
	if filter.Endpoint != "" {
		count = s.sql(parkedCountAtSQL)
	}

	return countRemaining(ctx, pool, filter.After, func(after uuid.UUID, limit int) (string, []any) {
		return count, append(filter.filterArgs(after), limit)
	})
}

func (f *ParkedFilter) filterArgs(after uuid.UUID) []any {
	return []any{optionalText(f.Endpoint), optionalText(f.Reason), optionalTime(f.Since), pgUUID(after), f.OrHeld}
}

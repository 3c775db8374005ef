package store

import (
	"context"
	"time"

	"github.com/google/uuid"
	"github.com/jackc/pgx/v5"
	"github.com/jackc/pgx/v5/pgconn"
	"github.com/jackc/pgx/v5/pgxpool"
)

// The states of a webhook delivery, as deliveryStateSQL computes them.
const (
	DeliveryPending int32 = iota
	DeliveryPublished
	DeliveryParked
)

const deliveryStateSQL = `num_nonnulls(e.published_at, e.parked_at, e.parked_at)`

// LoggedDelivery is an entry in an endpoint's delivery log.
type LoggedDelivery struct {
	ID, EventID                       uuid.UUID
	JobID                             uuid.NullUUID
	Topic                             string
	State, Failures                   int32
	ParkedReason, LastError           string
	CreatedAt, NextAttemptAt, EndedAt time.Time
}

// DeliveryFilter selects deliveries of one endpoint.
type DeliveryFilter struct {
	Endpoint string
	States   []int32
	Since    time.Time
	Before   Mark      // exclusive bound on the creation time and event ID
	EventID  uuid.UUID // optional
	Limit    int
}

const selectDeliveriesSQL = `
select e.id, e.event_id, e.job_id, e.topic, {state}, e.failure_count, coalesce(e.parked_reason, ''), coalesce(e.last_error, ''),
       e.created_at, case when e.claim_token is null and e.deferred_for is null and {state} = 0 then e.next_attempt_at end,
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
func (s *Store) DeliveryLog(ctx context.Context, q Querier, f DeliveryFilter) ([]LoggedDelivery, error) {
	st, args := deliveryLogSQL, []any{f.Endpoint, f.States, lowAt(Mark{At: f.Since}), f.Before.At, pgUUID(f.Before.ID), f.Limit}
	if f.EventID != uuid.Nil {
		st, args[5] = loggedDeliverySQL, pgUUID(f.EventID)
	}
	return collect(ctx, q, s.sql(st), args, func(row pgx.CollectableRow) (d LoggedDelivery, err error) {
		err = row.Scan(&d.ID, &d.EventID, &d.JobID, &d.Topic, &d.State, &d.Failures, &d.ParkedReason, &d.LastError,
			moment{&d.CreatedAt}, moment{&d.NextAttemptAt}, moment{&d.EndedAt})
		return d, err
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
func (s *Store) ReplayDeliveries(ctx context.Context, q Querier, deliveries []LoggedDelivery) (int, error) {
	ids := make([]uuid.UUID, len(deliveries))
	for i := range deliveries {
		ids[i] = deliveries[i].ID
	}
	tag, err := q.Exec(ctx, s.sql(replayDeliveriesSQL), uuids(ids))
	return int(tag.RowsAffected()), err
}

var pruneDeliveriesSQL = register(`
with mine as materialized (
    select e.id from @webhook_deliveries e
     where coalesce(e.published_at, e.parked_at) < statement_timestamp() - $1::bigint * interval '1 microsecond'
     order by coalesce(e.published_at, e.parked_at) limit $2 for update skip locked
)
delete from @webhook_deliveries e using mine where e.id = any(array[mine.id])`)

// PruneDeliveries deletes up to limit deliveries that were published or parked more than keep ago. It needs no cursor.
func (s *Store) PruneDeliveries(ctx context.Context, pool *pgxpool.Pool, _ uuid.UUID, keep time.Duration, limit int) (Pruned, error) {
	var n int
	err := discarding(ctx, pool, func(b *pgx.Batch) {
		b.Queue(s.sql(pruneDeliveriesSQL), micros(keep), limit).Exec(func(tag pgconn.CommandTag) error {
			n = int(tag.RowsAffected())
			return nil
		})
	})
	return Pruned{Read: n, Deleted: n}, err
}

var deliveryLagSQL = register(`
select case when isfinite(d.due) then greatest(extract(epoch from statement_timestamp() - d.due) * 1000000, 0)::bigint else 0 end
  from (select (select e.next_attempt_at from @webhook_deliveries e
                 where e.published_at is null and e.parked_at is null and e.next_attempt_at > '-infinity'
                 order by e.next_attempt_at, e.id limit 1) as due offset 0) d`)

package store

import (
	"context"
	"fmt"

	"github.com/google/uuid"
	"github.com/jackc/pgx/v5/pgxpool"

	"github.com/notifyq/notifyq/notifyqtype"
)

// A test event is an ordinary delivery with the topic webhook.test. It has an index and a claim of its own, so that it does not
// wait until its endpoint has room.

// pendingTestSQL is the predicate of webhook_deliveries_tests.
const pendingTestSQL = `e.topic = '` + notifyqtype.TopicWebhookTest + `' and num_nonnulls(e.published_at, e.parked_at) = 0`

const dueTestSQL = pendingTestSQL + ` and e.next_attempt_at <= statement_timestamp()`

var testDeliverySQL = register(`
insert into @webhook_deliveries (id, event_id, endpoint_id, created_at, next_attempt_at, topic, key, body)
values ({id}, $1::uuid, $2::text, $3, $3, $4, '', $5)`, "{id}", deliveryIDSQL, "{event}", "$1::uuid", "{endpoint}", "$2::text")

// InsertTestDelivery queues a test event for one endpoint.
func (s *Store) InsertTestDelivery(ctx context.Context, q Querier, endpoint *TenantEndpoint, id uuid.UUID) error {
	const format = `{"eventId":"%s","type":"%s","timestamp":"%s","data":{"message":"This is a test."}}`

	body := fmt.Appendf(nil, format, id, notifyqtype.TopicWebhookTest, eventTimestamp(endpoint.ReadAt))
	_, err := q.Exec(ctx, s.sql(testDeliverySQL), pgUUID(id), endpoint.ID, endpoint.ReadAt, notifyqtype.TopicWebhookTest, body)
	return err
}

var pendingTestsSQL = register(`select count(*) from @webhook_deliveries e where e.endpoint_id = $1 and ` + pendingTestSQL)

// PendingTests counts an endpoint's tests that wait or are being sent.
func (s *Store) PendingTests(ctx context.Context, q Querier, endpoint string) (n int, err error) {
	err = q.QueryRow(ctx, s.sql(pendingTestsSQL), endpoint).Scan(&n)
	return n, err
}

var claimTestsSQL = register(`
with fitting as materialized (
    select e.id, e.next_attempt_at, true as is_newest, statement_timestamp() as now from @webhook_deliveries e
     where e.endpoint_id = any($1::text[]) and ` + dueTestSQL + `
     order by e.endpoint_id limit $5
       for update skip locked
)` + claimFittingSQL)

// ClaimTests is like ClaimDeliveries, for up to limit tests of the given endpoints.
func (s *Store) ClaimTests(ctx context.Context, pool *pgxpool.Pool, claimant Claimant, endpoints []string, limit int) ([]ClaimedEvent, error) {
	args := []any{endpoints, pgUUID(claimant.Token), claimant.Worker, micros(claimant.Lease), limit}
	events, _, err := s.claimDeliveries(ctx, pool, claimant, endpoints, claimTestsSQL, args)
	return events, err
}

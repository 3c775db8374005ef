package store

import (
	"context"
	"time"

	"github.com/jackc/pgx/v5"
	"github.com/jackc/pgx/v5/pgxpool"
)

// The last errors of deliveries that a worker skipped, because it could not build their requests. The tenant reads them. They are
// part of the predicate of webhook_deliveries_skipped, so they must not change.
const (
	SecretUnreadable  = "not_sent: no encryption key of the worker decrypts the signing secret"
	HeadersUnreadable = "not_sent: the headers of the endpoint cannot be decrypted, and must be set again"
	HeadersFailed     = "not_sent: the sending application could not prepare the request, and will try again"
)

const skippedSQL = `e.last_error in ('` + SecretUnreadable + `',
                            '` + HeadersUnreadable + `',
                            '` + HeadersFailed + `')
       and num_nonnulls(e.published_at, e.parked_at) = 0`

// SkippedEndpoint is an endpoint with pending deliveries that were skipped for one reason.
type SkippedEndpoint struct {
	Tenant     string
	Name       string
	Reason     string // SecretUnreadable, HeadersUnreadable or HeadersFailed
	Deliveries int
	Since      time.Time
}

var skippedEndpointsSQL = register(`
with waiting as materialized (
    select e.endpoint_id, e.last_error, e.created_at from @webhook_deliveries e
     where ` + skippedSQL + `
       and ($1::text is null or e.endpoint_id = any(array(select w.id from @tenant_endpoints w where w.tenant = $1)))
     order by e.endpoint_id, e.created_at limit 10000
)
select w.tenant, w.name, d.last_error, d.deliveries, d.since
  from (select endpoint_id, last_error, count(*) as deliveries, min(created_at) as since from waiting group by endpoint_id, last_error) d
 cross join lateral (select w.tenant, w.name from @tenant_endpoints w where w.id = d.endpoint_id offset 0) w
 order by w.tenant, w.name, d.last_error limit 20`)

// SkippedEndpoints examines up to 10,000 deliveries and returns up to 20 endpoints. tenant may be nil.
func (s *Store) SkippedEndpoints(ctx context.Context, pool *pgxpool.Pool, tenant *string) ([]SkippedEndpoint, error) {
	var all []SkippedEndpoint
	err := poolRead(ctx, pool, func(b *pgx.Batch) {
		queueForEachRow(b, s.sql(skippedEndpointsSQL), []any{tenant}, func(row pgx.CollectableRow) error {
			var e SkippedEndpoint
			if err := row.Scan(&e.Tenant, &e.Name, &e.Reason, &e.Deliveries, timeScanner{&e.Since}); err != nil {
				return err
			}

			all = append(all, e)
			return nil
		})
	})
	return all, err
}

var retrySkippedSQL = register(`
with mine as materialized (
    select e.id from @webhook_deliveries e
     where ` + skippedSQL + ` and $1::text in ('', e.endpoint_id) and e.claim_token is null and e.deferred_for is null
     order by e.endpoint_id, e.created_at limit 1000 for update skip locked
)
update @webhook_deliveries e set next_attempt_at = statement_timestamp() from mine where e.id = any(array[mine.id])`)

// RetrySkipped ends the backoff of up to 1,000 skipped deliveries. An empty endpoint ID selects all endpoints.
func (s *Store) RetrySkipped(ctx context.Context, q Querier, endpoint string) error {
	_, err := q.Exec(ctx, s.sql(retrySkippedSQL), endpoint)
	return err
}

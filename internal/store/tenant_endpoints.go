package store

import (
	"context"
	"slices"
	"strings"
	"time"

	"github.com/jackc/pgx/v5"
	"github.com/jackc/pgx/v5/pgxpool"

	"github.com/notifyq/notifyq/internal/base/audittext"
	"github.com/notifyq/notifyq/internal/base/topics"
	"github.com/notifyq/notifyq/notifyqtype"
)

// TenantEndpoint is a webhook endpoint that a tenant owns.
type TenantEndpoint struct {
	notifyqtype.WebhookEndpoint
	Target    string // changes with the URL and the headers
	EnabledAt time.Time

	// Both secrets are encrypted. PreviousSecret also signs until PreviousUntil.
	Secret         []byte
	PreviousSecret []byte
	PreviousUntil  time.Time

	Headers []byte // encrypted; nil without HeaderNames

	ReadAt time.Time // by the database's clock
}

// Health returns the endpoint as a relay tracks it, with the ID as its name.
func (e *TenantEndpoint) Health() Endpoint {
	return Endpoint{
		EndpointKey:  EndpointKey{Name: e.ID, Target: e.Target},
		Failures:     e.Failures,
		FailingSince: e.FailingSince,
		DisabledAt:   e.DisabledAt,
		EnabledAt:    e.EnabledAt,
		Reason:       e.Reason,
	}
}

const selectTenantEndpointsSQL = `
select w.id, w.tenant, w.name, w.url, w.target, w.topics, w.created_at, w.secret, w.previous_secret, w.previous_until,
       w.failures, w.failing_since, w.disabled_at, w.enabled_at, coalesce(w.reason, ''), statement_timestamp(),
       w.body_format, w.header_names, w.headers, ` + slowedDownSQL + `
  from @tenant_endpoints w`

func scanTenantEndpoint(row pgx.CollectableRow) (TenantEndpoint, error) {
	var endpoint TenantEndpoint
	err := row.Scan(
		&endpoint.ID,
		&endpoint.Tenant,
		&endpoint.Name,
		&endpoint.URL,
		&endpoint.Target,
		&endpoint.Events,
		timeScanner{&endpoint.CreatedAt},
		&endpoint.Secret,
		&endpoint.PreviousSecret,
		timeScanner{&endpoint.PreviousUntil},
		&endpoint.Failures,
		timeScanner{&endpoint.FailingSince},
		timeScanner{&endpoint.DisabledAt},
		timeScanner{&endpoint.EnabledAt},
		&endpoint.Reason,
		timeScanner{&endpoint.ReadAt},
		&endpoint.Body,
		&endpoint.HeaderNames,
		&endpoint.Headers,
		&endpoint.SlowedDown,
	)
	endpoint.Events = topics.Loaded(endpoint.Events)
	return endpoint, err
}

const namedEndpointSQL = selectTenantEndpointsSQL + ` where w.tenant = $1 and $2 in (w.name, w.id)`

var (
	tenantEndpointSQL      = register(namedEndpointSQL)
	lockTenantEndpointSQL  = register(namedEndpointSQL + ` for update`)
	tenantEndpointsByIDSQL = register(selectTenantEndpointsSQL + ` where w.id = any($1::text[])`)
	endpointsOfTenantSQL   = register(selectTenantEndpointsSQL + ` where w.tenant = $1 order by w.name`)
	allTenantEndpointsSQL  = register(selectTenantEndpointsSQL + `
 where (w.tenant, w.name) > ($1::text, $2::text) order by w.tenant, w.name limit $3`)
)

// TenantEndpoint returns the tenant's endpoint with the given name or ID, or nil. With lock, it locks the row.
func (s *Store) TenantEndpoint(ctx context.Context, q Querier, tenant, name string, lock bool) (*TenantEndpoint, error) {
	st := tenantEndpointSQL
	if lock {
		st = lockTenantEndpointSQL
	}

	found, err := collect(ctx, q, s.sql(st), []any{tenant, name}, scanTenantEndpoint)
	if err != nil {
		return nil, err
	}
	if len(found) == 0 {
		return nil, nil
	}
	return &found[0], nil
}

// EndpointsOfTenant returns a tenant's endpoints, ordered by name.
func (s *Store) EndpointsOfTenant(ctx context.Context, q Querier, tenant string) ([]TenantEndpoint, error) {
	return collect(ctx, q, s.sql(endpointsOfTenantSQL), []any{tenant}, scanTenantEndpoint)
}

// AllTenantEndpoints returns up to limit endpoints after the given tenant and name.
func (s *Store) AllTenantEndpoints(ctx context.Context, q Querier, tenant, name string, limit int) ([]TenantEndpoint, error) {
	return collect(ctx, q, s.sql(allTenantEndpointsSQL), []any{tenant, name, limit}, scanTenantEndpoint)
}

// An index on failures would make every report of a relay write index entries, so this reads the table once.
var failingTenantEndpointsSQL = register(selectTenantEndpointsSQL + `
 where case when w.disabled_at is null then w.failures >= $1 else w.reason <> 'manual' end
 order by w.disabled_at desc nulls first, w.failing_since desc, w.id limit $2`)

// FailingTenantEndpoints returns up to limit endpoints of all tenants. First come the enabled ones with at least the given
// number of failures in a row, and then those that a relay has disabled. The latest of each are first.
func (s *Store) FailingTenantEndpoints(ctx context.Context, q Querier, failures, limit int) ([]TenantEndpoint, error) {
	return collect(ctx, q, s.sql(failingTenantEndpointsSQL), []any{failures, limit}, scanTenantEndpoint)
}

var lockEndpointCreationSQL = register(`select pg_advisory_xact_lock(hashtextextended('@ endpoints ' || $1::text, 0))`)

// LockEndpointCreation serializes the transactions that create a tenant's endpoints.
func (s *Store) LockEndpointCreation(ctx context.Context, q Querier, tenant string) error {
	_, err := q.Exec(ctx, s.sql(lockEndpointCreationSQL), tenant)
	return err
}

var insertTenantEndpointSQL = register(`
insert into @tenant_endpoints (id, tenant, name, url, target, topics, secret, body_format, header_names, headers)
values ($1, $2, $3, $4, $5, coalesce($6::text[], array[]::text[]), $7, $8, $9, $10)
returning created_at`)

// InsertTenantEndpoint stores a new endpoint and sets its CreatedAt.
func (s *Store) InsertTenantEndpoint(ctx context.Context, q Querier, endpoint *TenantEndpoint) error {
	row := q.QueryRow(ctx, s.sql(insertTenantEndpointSQL),
		endpoint.ID,
		endpoint.Tenant,
		endpoint.Name,
		endpoint.URL,
		endpoint.Target,
		topics.Stored(endpoint.Events),
		endpoint.Secret,
		string(endpoint.Body),
		endpoint.HeaderNames,
		endpoint.Headers,
	)
	return row.Scan(timeScanner{&endpoint.CreatedAt})
}

var saveTenantEndpointSQL = register(`
update @tenant_endpoints
   set url = $2, target = $3, topics = coalesce($4::text[], array[]::text[]), secret = $5, previous_secret = $6, previous_until = $7,
       failures = $8, failing_since = $9, disabled_at = $10, enabled_at = $11, reason = $12, header_names = $13, headers = $14,
       paced_until = case when target = $3 then paced_until end
 where id = $1`)

// SaveTenantEndpoint writes an endpoint that the transaction has locked.
func (s *Store) SaveTenantEndpoint(ctx context.Context, q Querier, endpoint *TenantEndpoint) error {
	_, err := q.Exec(ctx, s.sql(saveTenantEndpointSQL),
		endpoint.ID,
		endpoint.URL,
		endpoint.Target,
		topics.Stored(endpoint.Events),
		endpoint.Secret,
		endpoint.PreviousSecret,
		optionalTime(endpoint.PreviousUntil),
		endpoint.Failures,
		optionalTime(endpoint.FailingSince),
		optionalTime(endpoint.DisabledAt),
		optionalTime(endpoint.EnabledAt),
		optionalText(endpoint.Reason),
		endpoint.HeaderNames,
		endpoint.Headers,
	)
	return err
}

var deleteTenantEndpointSQL = register(`delete from @tenant_endpoints where id = $1`)

const deleteDeliveriesBatch = 10_000

// The first order selects webhook_deliveries_log and puts pending deliveries first. The second is that of a relay's locks.
var deleteDeliveriesSQL = register(`
with page as materialized (
    select e.id from @webhook_deliveries e where e.endpoint_id = $1 order by {state} limit $2
), mine as materialized (
    select e.id from @webhook_deliveries e where e.id = any(array(select id from page)) order by e.id for update
), gone as (
    delete from @webhook_deliveries e using mine where e.id = any(array[mine.id])
)
select count(*) from page`, "{state}", deliveryStateSQL)

// DeleteTenantEndpoint deletes a batch of an endpoint's deliveries, and the endpoint together with the last batch. It reports
// whether it has done that. The transaction must have locked the endpoint.
func (s *Store) DeleteTenantEndpoint(ctx context.Context, tx Querier, id string) (deleted bool, err error) {
	var count int
	if err := tx.QueryRow(ctx, s.sql(deleteDeliveriesSQL), id, deleteDeliveriesBatch).Scan(&count); err != nil {
		return false, err
	}
	if count == deleteDeliveriesBatch {
		return false, nil
	}

	if _, err := tx.Exec(ctx, s.sql(deleteTenantEndpointSQL), id); err != nil {
		return false, err
	}
	return true, nil
}

// pendingOwnSQL is the predicate of webhook_deliveries_own. A new topic needs a new index, which the test of plans shows.
var pendingOwnSQL = `e.topic in ('` + strings.Join(slices.DeleteFunc(topics.ForTenants(), HasData), `', '`) + `')
       and num_nonnulls(e.published_at, e.parked_at) = 0`

// The order selects the index.
var hasPendingOwnSQL = register(`
select count(*) > 0 from (
    select from @webhook_deliveries e where e.endpoint_id = $1 and ` + pendingOwnSQL + `
     order by e.topic collate "C" limit 1) e`)

// HasPendingOwnEvent reports whether an endpoint has a pending delivery of one of notifyq's events, other than a test.
func (s *Store) HasPendingOwnEvent(ctx context.Context, q Querier, endpoint string) (found bool, err error) {
	err = q.QueryRow(ctx, s.sql(hasPendingOwnSQL), endpoint).Scan(&found)
	return found, err
}

// EndpointOperation says that an actor has performed an operation on a tenant's endpoint.
type EndpointOperation struct {
	What    string
	Actor   string
	Details audittext.Details
}

// The condition isfinite and the order select operations_tenant.
var hasEndpointOperationSQL = register(`
select count(*) > 0 from (
    select from @operations o
     where (o.tenant, o.id) > ($1::text, $2::bigint) and o.tenant <= $1::text and isfinite(o.at)
       and o.tenant_endpoint = $3 and o.what = $4 and o.actor = $5 and coalesce(o.details, '') = $6
     order by o.tenant, o.id limit 1) o`)

// HasEndpointOperation reports whether op was done after the given time to any endpoint with this one's tenant and name.
func (s *Store) HasEndpointOperation(
	ctx context.Context, q Querier, endpoint *TenantEndpoint, op EndpointOperation, after time.Time,
) (found bool, err error) {
	args := []any{endpoint.Tenant, after.UnixMicro() << operationTimeShift, endpoint.Name, op.What, op.Actor, string(op.Details)}
	err = q.QueryRow(ctx, s.sql(hasEndpointOperationSQL), args...).Scan(&found)
	return found, err
}

var webhooksInUseSQL = register(`select exists (select from @tenant_endpoints) or exists (select from @webhook_deliveries)`)

// WebhooksInUse reports whether a tenant has an endpoint, or deliveries of a deleted endpoint remain.
func (s *Store) WebhooksInUse(ctx context.Context, pool *pgxpool.Pool) (used bool, err error) {
	err = workerRead(ctx, pool, func(b *pgx.Batch) {
		b.Queue(s.sql(webhooksInUseSQL)).QueryRow(scanInto(&used))
	})
	return used, err
}

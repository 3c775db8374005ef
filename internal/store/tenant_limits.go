package store

import (
	"context"
	"encoding/json"
	"time"

	"github.com/jackc/pgx/v5"
	"github.com/jackc/pgx/v5/pgxpool"
)

// HighPriority is the stored priority of the jobs that may use reserves.
const HighPriority = 3

// TenantLimits is a tenant's stored limits. A zero field means no limit, or the default horizon or weight.
type TenantLimits struct {
	Tenant              string
	Rate                float64          // per second
	Quotas              map[string]Quota // by channel
	Backlog, Weight     int
	BacklogReserve      int
	Horizon             time.Duration
	PausedAt, UpdatedAt time.Time
}

// Quota limits a tenant's deliveries on one channel.
type Quota struct {
	Daily   int64 `json:"daily,omitempty"`
	Monthly int64 `json:"monthly,omitempty"`
	Reserve int64 `json:"reserve,omitempty"`
}

// Paused reports whether the tenant is paused.
func (l *TenantLimits) Paused() bool { return !l.PausedAt.IsZero() }

// MayHold reports whether the limits can delay due jobs on a channel.
func (l *TenantLimits) MayHold(channel string) bool {
	return l.Paused() || l.Rate > 0 || l.Quotas[channel] != Quota{}
}

// Release 0.3.0 changes a backlog limit without its reserve, so a reserve that is not below the limit is ignored.
// check_request_limits() does the same.
const tenantLimitColumnsSQL = `l.tenant, l.rate, l.quotas::text, l.backlog,
       case when l.backlog_reserve < l.backlog then l.backlog_reserve else 0 end, l.weight, l.horizon_us, l.paused_at, l.updated_at`

func scanTenantLimits(row pgx.CollectableRow) (l TenantLimits, err error) {
	var quotas string
	var horizon int64
	err = row.Scan(&l.Tenant, &l.Rate, &quotas, &l.Backlog, &l.BacklogReserve, &l.Weight, &horizon, timeScanner{&l.PausedAt}, timeScanner{&l.UpdatedAt})
	if l.Horizon = fromMicros(horizon); err == nil && quotas != "{}" {
		err = json.Unmarshal([]byte(quotas), &l.Quotas)
	}
	return l, err
}

var tenantLimitsSQL = register(`select ` + tenantLimitColumnsSQL + ` from @tenant_limits l where l.tenant = any($1::text[])`)

// LimitsOfTenants returns the stored limits of the given tenants.
func (s *Store) LimitsOfTenants(ctx context.Context, q Querier, tenants []string) ([]TenantLimits, error) {
	return collect(ctx, q, s.sql(tenantLimitsSQL), []any{tenants}, scanTenantLimits)
}

// TenantLimits returns a tenant's limits, which are zero if none are stored.
func (s *Store) TenantLimits(ctx context.Context, q Querier, tenant string) (TenantLimits, error) {
	found, err := s.LimitsOfTenants(ctx, q, []string{tenant})
	if len(found) == 0 {
		return TenantLimits{Tenant: tenant}, err
	}
	return found[0], err
}

var listTenantLimitsSQL = register(`
select ` + tenantLimitColumnsSQL + ` from @tenant_limits l
 where l.tenant > $1 and l.tenant between coalesce($3::text, '') and coalesce($3::text, repeat(chr(1114111), 17))
   and (l.paused_at is not null or l.quotas <> jsonb_build_object() or greatest(l.rate, l.backlog, l.weight, l.horizon_us) > 0)
 order by l.tenant limit $2`)

// ListTenantLimits returns up to limit tenants that have limits, in name order. A nil tenant means all tenants.
func (s *Store) ListTenantLimits(ctx context.Context, q Querier, tenant *string, after string, limit int) ([]TenantLimits, error) {
	return collect(ctx, q, s.sql(listTenantLimitsSQL), []any{after, limit, tenant}, scanTenantLimits)
}

var changedTenantLimitsSQL = register(`select ` + tenantLimitColumnsSQL + ` from @tenant_limits l where l.updated_at >= $1`)

// ChangedTenantLimits returns the limits that were set or cleared since a time, and the database's current time.
func (s *Store) ChangedTenantLimits(ctx context.Context, pool *pgxpool.Pool, since time.Time) (changed []TenantLimits, now time.Time, err error) {
	err = workerRead(ctx, pool, func(b *pgx.Batch) {
		b.Queue(`select statement_timestamp()`).QueryRow(func(row pgx.Row) error { return row.Scan(timeScanner{&now}) })
		b.Queue(s.sql(changedTenantLimitsSQL), lowAt(Mark{At: since})).Query(func(rows pgx.Rows) (err error) {
			changed, err = pgx.CollectRows(rows, scanTenantLimits)
			return err
		})
	})
	return changed, now, err
}

var quotaReservesSQL = register(`
select exists (select from @tenant_limits l where l.tenant > '' and jsonb_path_exists(l.quotas, '$.*.reserve'))`)

// HasQuotaReserves reports whether any quota has a reserve. It may read every tenant's limits.
func (s *Store) HasQuotaReserves(ctx context.Context, q Querier) (found bool, err error) {
	err = q.QueryRow(ctx, s.sql(quotaReservesSQL)).Scan(&found)
	return found, err
}

var lockTenantLimitsSQL = register(`
insert into @tenant_limits as l (tenant, updated_at) values ($1, statement_timestamp())
on conflict (tenant) do update set updated_at = excluded.updated_at
returning ` + tenantLimitColumnsSQL)

// LockTenantLimits locks and returns a tenant's row, which it creates if necessary. UpdatedAt is the current time.
func (s *Store) LockTenantLimits(ctx context.Context, tx Querier, tenant string) (TenantLimits, error) {
	found, err := collect(ctx, tx, s.sql(lockTenantLimitsSQL), []any{tenant}, scanTenantLimits)
	if err != nil {
		return TenantLimits{}, err
	}
	return found[0], nil
}

var (
	setTenantLimitsSQL = register(`
update @tenant_limits l
   set rate = $2, quotas = $3::text::jsonb, backlog = $4, weight = $5, horizon_us = $6, paused_at = $7, backlog_reserve = $8,
       updated_at = statement_timestamp()
 where l.tenant = $1
returning ` + tenantLimitColumnsSQL)
	auditTenantLimitsSQL = register(`
insert into @operations (id, what, tenant, actor, reason) overriding system value select {operation_id}, $1::text, $2::text, $3::text, $4::text`)
)

// SetTenantLimits replaces the row that LockTenantLimits locked, and writes an audit entry for the named operation.
func (s *Store) SetTenantLimits(ctx context.Context, tx Querier, l TenantLimits, operation string, by By) (TenantLimits, error) {
	if l.Quotas == nil {
		l.Quotas = map[string]Quota{}
	}
	quotas, err := json.Marshal(l.Quotas)
	if err != nil {
		return l, err
	}
	args := []any{l.Tenant, l.Rate, string(quotas), l.Backlog, l.Weight, micros(l.Horizon), optionalTime(l.PausedAt), l.BacklogReserve}
	stored, err := collect(ctx, tx, s.sql(setTenantLimitsSQL), args, scanTenantLimits)
	if err != nil {
		return l, err
	}
	_, err = tx.Exec(ctx, s.sql(auditTenantLimitsSQL), operation, l.Tenant, by.Actor, by.Reason)
	return stored[0], err
}

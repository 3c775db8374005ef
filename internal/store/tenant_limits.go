package store

import (
	"context"
	"encoding/json"
	"time"

	"github.com/google/uuid"
	"github.com/jackc/pgx/v5"
	"github.com/jackc/pgx/v5/pgxpool"
)

// TenantLimits is a tenant's stored limits. A zero field means no limit, or the default horizon or weight.
type TenantLimits struct {
	Tenant              string
	Rate                float64          // per second
	Quotas              map[string]Quota // by channel
	Backlog, Weight     int
	Horizon             time.Duration
	PausedAt, UpdatedAt time.Time
}

// Quota limits a tenant's deliveries on one channel.
type Quota struct {
	Daily   int64 `json:"daily,omitempty"`
	Monthly int64 `json:"monthly,omitempty"`
}

// Paused reports whether the tenant is paused.
func (l *TenantLimits) Paused() bool { return !l.PausedAt.IsZero() }

// MayHold reports whether the limits can delay due jobs on a channel.
func (l *TenantLimits) MayHold(channel string) bool {
	return l.Paused() || l.Rate > 0 || l.Quotas[channel] != Quota{}
}

const tenantLimitColumnsSQL = `l.tenant, l.rate, l.quotas::text, l.backlog, l.weight, l.horizon_us, l.paused_at, l.updated_at`

func scanTenantLimits(row pgx.CollectableRow) (l TenantLimits, err error) {
	var quotas string
	var horizon int64
	err = row.Scan(&l.Tenant, &l.Rate, &quotas, &l.Backlog, &l.Weight, &horizon, moment{&l.PausedAt}, moment{&l.UpdatedAt})
	if l.Horizon = span(horizon); err == nil && quotas != "{}" {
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
	err = patientRead(ctx, pool, func(b *pgx.Batch) {
		b.Queue(`select statement_timestamp()`).QueryRow(func(row pgx.Row) error { return row.Scan(moment{&now}) })
		b.Queue(s.sql(changedTenantLimitsSQL), lowAt(Mark{At: since})).Query(func(rows pgx.Rows) (err error) {
			changed, err = pgx.CollectRows(rows, scanTenantLimits)
			return err
		})
	})
	return changed, now, err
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
   set rate = $2, quotas = $3::text::jsonb, backlog = $4, weight = $5, horizon_us = $6, paused_at = $7, updated_at = statement_timestamp()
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
	args := []any{l.Tenant, l.Rate, string(quotas), l.Backlog, l.Weight, micros(l.Horizon), optionalTime(l.PausedAt)}
	stored, err := collect(ctx, tx, s.sql(setTenantLimitsSQL), args, scanTenantLimits)
	if err != nil {
		return l, err
	}
	_, err = tx.Exec(ctx, s.sql(auditTenantLimitsSQL), operation, l.Tenant, by.Actor, by.Reason)
	return stored[0], err
}

// refunded_until prevents a second refund if the job is released and claimed again. Rows are locked in ID order, as in Record.
var refundWaitsSQL = register(`
with mine as materialized (
    select q.id, q.locked_at - greatest(q.next_attempt_at, q.refunded_until) as waited
      from (select * from unnest($1::uuid[], $2::uuid[]) as c(id, token) order by c.id) c
     cross join lateral (
         select q.id, q.locked_at, q.next_attempt_at, q.refunded_until from @notification_queue q
          where q.id = c.id and q.claim_token = c.token and isfinite(q.next_attempt_at) and q.locked_at > coalesce(q.refunded_until, '-infinity')
            for update) q
)
update @notification_queue q
   set tried_since = (q.tried_since at time zone 'UTC' + mine.waited) at time zone 'UTC',
       refused_at = (q.refused_at at time zone 'UTC' + mine.waited) at time zone 'UTC', refunded_until = q.locked_at
  from mine where q.id = any(array[mine.id])
returning q.id, (extract(epoch from mine.waited) * 1000000)::bigint`)

// RefundWaits extends the retry periods of claimed jobs by the time that they were overdue, and returns the extensions.
func (s *Store) RefundWaits(ctx context.Context, pool *pgxpool.Pool, ids, tokens []uuid.UUID) (map[uuid.UUID]time.Duration, error) {
	refunds := make(map[uuid.UUID]time.Duration, len(ids))
	return refunds, pinned(ctx, pool, func(b *pgx.Batch) {
		each(b, s.sql(refundWaitsSQL), []any{uuids(ids), uuids(tokens)}, func(row pgx.CollectableRow) error {
			var id uuid.UUID
			var waited int64
			err := row.Scan(&id, &waited)
			refunds[id] = span(waited)
			return err
		})
	})
}

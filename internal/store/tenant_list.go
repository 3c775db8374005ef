package store

import (
	"context"
	"slices"

	"github.com/jackc/pgx/v5"
	"github.com/jackc/pgx/v5/pgxpool"
)

// Jobs take one index descent per tenant. Usage is read day by day, which skips the tenants that sent only in earlier months.
var activeTenantsSQL = register(`
with recursive walk (tenant, n) as (
    (select n.tenant, 1 from @notifications n where n.tenant <> '' and n.tenant >= $1::text order by n.tenant limit 1)
    union all
    select (select n.tenant from @notifications n where n.tenant <> '' and n.tenant > walk.tenant order by n.tenant limit 1), walk.n + 1
      from walk where walk.tenant is not null and walk.n < $2::int
)
select tenant from walk where tenant is not null
union
select u.tenant from generate_series($3::int, $4::int) d
 cross join lateral (select distinct u.day, u.tenant from @tenant_usage u
                      where isfinite(u.day) and (u.day, u.tenant) >= (date 'epoch' + d, $1::text) and u.day <= date 'epoch' + d
                        and u.tenant <> chr(10)
                      order by u.day, u.tenant limit $2::int) u`)

// ActiveTenants returns, in order, up to limit tenants that have a stored job or usage in today's month. from is inclusive.
func (s *Store) ActiveTenants(ctx context.Context, pool *pgxpool.Pool, from string, limit int, today Day) ([]string, error) {
	var names []string
	err := poolRead(ctx, pool, func(b *pgx.Batch) {
		args := []any{from, limit, int32(today.FirstOfMonth()), int32(today)}
		b.Queue(s.sql(activeTenantsSQL), args...).Query(collectInto(&names, pgx.RowTo[string]))
	})
	if err != nil {
		return nil, err
	}

	slices.Sort(names)
	return names[:min(limit, len(names))], nil
}

var tenantBacklogsSQL = register(`
select t.tenant, (select count(*) from (
           select from @notification_queue q
            where q.tenant = t.tenant and q.tenant <> '' and q.status in ({pending}, {processing}) order by q.status, q.id limit $2::int) j)
  from unnest($1::text[]) t (tenant)`)

// TenantBacklog is the number of a tenant's unfinished jobs.
type TenantBacklog struct {
	Jobs   int
	Capped bool // it has more than Jobs
}

// TenantBacklogs counts the unfinished jobs of tenants, and reads at most about twice budget jobs. Each tenant gets an equal
// share of the budget. The tenants that exceed their share then divide a second budget.
func (s *Store) TenantBacklogs(
	ctx context.Context, pool *pgxpool.Pool, tenants []string, budget int,
) (map[string]TenantBacklog, error) {
	found := make(map[string]TenantBacklog, len(tenants))
	capped, err := s.countBacklogs(ctx, pool, tenants, budget, found)
	if err != nil {
		return nil, err
	}
	if len(capped) == len(tenants) { // a second round would give them the same shares
		return found, nil
	}

	if _, err := s.countBacklogs(ctx, pool, capped, budget, found); err != nil {
		return nil, err
	}
	return found, nil
}

// countBacklogs divides one budget among the tenants, and stores their counts in found. It returns those that exceed their share.
func (s *Store) countBacklogs(
	ctx context.Context, pool *pgxpool.Pool, tenants []string, budget int, found map[string]TenantBacklog,
) ([]string, error) {
	if len(tenants) == 0 {
		return nil, nil
	}
	share := budget / len(tenants)

	var capped []string
	err := poolRead(ctx, pool, func(b *pgx.Batch) {
		queueForEachRow(b, s.sql(tenantBacklogsSQL), []any{tenants, share + 1}, func(row pgx.CollectableRow) error {
			var tenant string
			var jobs int
			if err := row.Scan(&tenant, &jobs); err != nil {
				return err
			}

			found[tenant] = TenantBacklog{Jobs: min(jobs, share), Capped: jobs > share}
			if jobs > share {
				capped = append(capped, tenant)
			}
			return nil
		})
	})
	return capped, err
}

// MonthUsage is the number of a tenant's jobs that were sent on one channel.
type MonthUsage struct {
	Tenant    string
	Channel   string
	Today     int64
	ThisMonth int64
}

// One statement reads both tables, so it counts each job once even while the log is being moved.
var monthUsageSQL = register(`
select t.tenant, u.channel, coalesce(sum(u.sent) filter (where u.day = date 'epoch' + $3::int), 0)::bigint, sum(u.sent)::bigint
  from unnest($1::text[]) t (tenant)
 cross join lateral (
       select u.day, u.channel, u.sent from @tenant_usage u where u.tenant = t.tenant and u.day >= date 'epoch' + $2::int
       union all
       select u.day, u.channel, u.sent from @tenant_usage_log u where u.tenant = t.tenant and u.day >= date 'epoch' + $2::int
       offset 0) u
 group by t.tenant, u.channel`)

// MonthUsage returns the usage of tenants in today's month.
func (s *Store) MonthUsage(ctx context.Context, pool *pgxpool.Pool, tenants []string, today Day) ([]MonthUsage, error) {
	var found []MonthUsage
	err := poolRead(ctx, pool, func(b *pgx.Batch) {
		args := []any{tenants, int32(today.FirstOfMonth()), int32(today)}
		b.Queue(s.sql(monthUsageSQL), args...).Query(collectInto(&found, pgx.RowToStructByPos[MonthUsage]))
	})
	return found, err
}

package store

import (
	"context"

	"github.com/jackc/pgx/v5"
	"github.com/jackc/pgx/v5/pgxpool"
)

// With an equality in the subquery, the planner would search the primary key for a tenant that it expects to be common.
var tenantsWithJobsSQL = register(`
select t.name from unnest($1::text[]) as t(name)
 cross join lateral (select n.tenant from @notifications n where n.tenant >= t.name and n.tenant <> '' order by n.tenant, n.id limit 1) n
 where n.tenant = t.name`)

// TenantsWithJobs returns those of the named tenants that have a job.
func (s *Store) TenantsWithJobs(ctx context.Context, pool *pgxpool.Pool, names []string) ([]string, error) {
	return s.readNames(ctx, pool, tenantsWithJobsSQL, names)
}

// Takes one index descent per tenant, however many jobs it has.
var tenantsWithPrefixSQL = register(`
with recursive walk (tenant, n) as (
    select $1::text collate "C", 0
    union all
    select (select x.tenant from @notifications x where x.tenant <> '' and x.tenant > walk.tenant order by x.tenant, x.id limit 1), n + 1
      from walk where starts_with(walk.tenant, $1) and n < $2
)
select tenant from walk where n > 0 and starts_with(tenant, $1)`)

// TenantsWithPrefix returns up to limit tenants that have jobs, and whose names continue after prefix.
func (s *Store) TenantsWithPrefix(ctx context.Context, pool *pgxpool.Pool, prefix string, limit int) ([]string, error) {
	return s.readNames(ctx, pool, tenantsWithPrefixSQL, prefix, limit)
}

var purgingTenantsSQL = register(`select p.tenant from @tenant_purges p where p.finished_at is null order by p.started_at limit 1000`)

// PurgingTenants returns the tenants of the oldest running purges.
func (s *Store) PurgingTenants(ctx context.Context, pool *pgxpool.Pool) ([]string, error) {
	return s.readNames(ctx, pool, purgingTenantsSQL)
}

var servedChannelsSQL = register(`
select distinct c.name from (select w.channels from @workers w order by w.id limit $1) w, unnest(w.channels) as c(name)`)

// ServedChannels returns the channels of the registered workers, including offline ones.
func (s *Store) ServedChannels(ctx context.Context, pool *pgxpool.Pool) ([]string, error) {
	return s.readNames(ctx, pool, servedChannelsSQL, 10*MaxWorkers)
}

func (s *Store) readNames(ctx context.Context, pool *pgxpool.Pool, st statement, args ...any) (names []string, err error) {
	err = pinnedRead(ctx, pool, func(b *pgx.Batch) {
		b.Queue(s.sql(st), args...).Query(func(rows pgx.Rows) (err error) {
			names, err = pgx.CollectRows(rows, pgx.RowTo[string])
			return err
		})
	})
	return names, err
}

package store

import (
	"context"
	"slices"

	"github.com/jackc/pgx/v5"
	"github.com/jackc/pgx/v5/pgxpool"

	"github.com/notifyq/notifyq/internal/store/schema"
)

// TenantData is a set of kinds of data. A tenant exists if it has any.
type TenantData int

// The kinds. Each has a term in tenantDataTemplate.
const (
	HasJobs TenantData = 1 << iota
	HasLimits
	HasSuppressions
	HasPolicies
	HasEndpoints
	HasGroups
	hasContents
	hasRedrives
	hasOther // keys, senders, notice requests, usage or a purge
	hasUsers
)

// With an equality on notifications, the planner would search the primary key for a tenant that it expects to be common.
const tenantDataTemplate = `
select t.name,
       coalesce((select (x.tenant = t.name)::int from @notifications x
                  where x.tenant >= t.name and x.tenant <> '' order by x.tenant, x.id limit 1), 0)
     + coalesce((select 2 from @tenant_limits l where l.tenant = t.name and ` + hasLimitsSQL + `), 0)
     + coalesce((select 4 from @suppressions x where x.tenant = t.name and x.tenant <> '' limit 1), 0)
     + coalesce((select 8 from @category_policies x where x.override and x.tenant = t.name limit 1), 0)
     + coalesce((select 16 from @tenant_endpoints x where x.tenant = t.name limit 1), 0)
     + coalesce((select 32 from @groups x where x.tenant = t.name limit 1), 0)
     + coalesce((select 64 from @contents x where x.tenant = t.name and x.tenant <> '' limit 1), 0)
     + coalesce((select 128 from @redrives x where x.owner = t.name and x.owner <> '' limit 1), 0)
     + coalesce((select 512 from @users x where x.tenant = t.name limit 1), 0)
     + coalesce({keys}
                (select 256 from @tenant_senders x where x.tenant = t.name),
                (select 256 from @notice_requests x where x.tenant = t.name limit 1),
                (select 256 from @tenant_usage x where x.tenant = t.name limit 1),
                (select 256 from @tenant_usage_log x where x.tenant = t.name limit 1),
                (select 256 from @tenant_purges x where x.tenant = t.name), 0)
  from unnest($1::text[]) as t(name)`

var (
	tenantDataSQL            = register(tenantDataTemplate, "{keys}", `(select 256 from @api_keys x where x.tenant = t.name and x.tenant <> '*' limit 1),`)
	tenantDataWithoutKeysSQL = register(tenantDataTemplate, "{keys}", "")
)

const maySelectSQL = `select has_table_privilege($1::text, 'select')`

// TenantData returns what each of the tenants has stored. It ignores API keys if the role may not read them.
func (s *Store) TenantData(ctx context.Context, q Querier, tenants ...string) (map[string]TenantData, error) {
	var seesKeys bool
	if err := q.QueryRow(ctx, maySelectSQL, schema.Quote(s.schema)+".api_keys").Scan(&seesKeys); err != nil {
		return nil, err
	}

	sql := s.sql(tenantDataWithoutKeysSQL)
	if seesKeys {
		sql = s.sql(tenantDataSQL)
	}

	found := make(map[string]TenantData, len(tenants))
	read := func(rows pgx.Rows) error {
		var name string
		var data int
		_, err := pgx.ForEachRow(rows, []any{&name, &data}, func() error {
			found[name] = TenantData(data)
			return nil
		})
		return err
	}

	err := s.Query(ctx, q, sql, []any{tenants}, read)
	return found, err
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

var tenantlessChannelsSQL = register(`
select distinct n.channel from (select n.tenant, n.channel from @notifications n order by n.id desc limit 1000) n where n.tenant = ''`)

// TenantlessChannels returns the channels on which one of the newest 1,000 jobs has no tenant.
func (s *Store) TenantlessChannels(ctx context.Context, pool *pgxpool.Pool) ([]string, error) {
	return s.readNames(ctx, pool, tenantlessChannelsSQL)
}

var purgingTenantsSQL = register(`select p.tenant from @tenant_purges p where p.finished_at is null order by p.started_at limit 1000`)

// PurgingTenants returns the tenants of the oldest running purges.
func (s *Store) PurgingTenants(ctx context.Context, pool *pgxpool.Pool) ([]string, error) {
	return s.readNames(ctx, pool, purgingTenantsSQL)
}

var servedChannelsSQL = register(`
select distinct c.name from (select w.channels from @workers w order by w.id limit $1) w, unnest(w.channels) as c(name)`)

// ServedChannels returns the channels of the registered workers, including offline ones.
func (s *Store) ServedChannels(ctx context.Context, q Querier) ([]string, error) {
	return s.readNames(ctx, q, servedChannelsSQL, 10*MaxWorkers)
}

// ChannelUse lists the channels that are known to be real.
type ChannelUse struct {
	Served []string // see ServedChannels
	SentOn []string
}

// Has reports whether a worker serves the channel, or has sent on it.
func (u *ChannelUse) Has(channel string) bool {
	return slices.Contains(u.Served, channel) || slices.Contains(u.SentOn, channel)
}

var deniedTablesSQL = register(`
select t.name from unnest($1::text[]) t (name) where not has_table_privilege(t.name, 'select')`)

// The workers' statistics cover eight days. They lack the last seconds, which the latest outcomes have.
var channelsSentOnSQL = register(`
select m.channel from (select m.channel, m.outcome from @outcome_minutes m order by m.minute desc limit $1) m where m.outcome = {sent}
union
select n.channel
  from (select o.id, o.status from @notification_outcomes o where o.id < ` + lastID + ` order by o.id desc limit $2) o
 cross join lateral (select n.channel from @notifications n where n.id = o.id offset 0) n
 where o.status = {sent}`)

// ChannelUse returns nothing for a role that may only schedule, because a denied read would abort its transaction.
func (s *Store) ChannelUse(ctx context.Context, q Querier) (ChannelUse, error) {
	var tables []string
	for _, table := range []string{"workers", "outcome_minutes", "notification_outcomes", "notifications"} {
		tables = append(tables, pgx.Identifier{s.schema, table}.Sanitize())
	}

	denied, err := s.readNames(ctx, q, deniedTablesSQL, tables)
	if err != nil {
		return ChannelUse{}, err
	}
	if len(denied) > 0 {
		return ChannelUse{}, nil
	}

	served, err := s.ServedChannels(ctx, q)
	if err != nil {
		return ChannelUse{}, err
	}

	const statisticsRows = 1_000_000
	sentOn, err := s.readNames(ctx, q, channelsSentOnSQL, statisticsRows, readCap)
	if err != nil {
		return ChannelUse{}, err
	}
	return ChannelUse{Served: served, SentOn: sentOn}, nil
}

func (s *Store) readNames(ctx context.Context, q Querier, st statement, args ...any) ([]string, error) {
	var names []string
	err := s.Query(ctx, q, s.sql(st), args, collectInto(&names, pgx.RowTo[string]))
	return names, err
}

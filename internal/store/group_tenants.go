package store

import (
	"context"
	"math"
	"time"
	"unicode"

	"github.com/google/uuid"
	"github.com/jackc/pgx/v5"
	"github.com/jackc/pgx/v5/pgxpool"

	"github.com/notifyq/notifyq/notifyqtype"
)

// AllTenants is the GroupKey.Tenant of a group in all tenants, and chr(10) in SQL. No tenant has a control character. Its row
// in groups holds only a pause and the time of a cancellation.
const AllTenants = "\n"

// collectWithForcedPlan returns the rows of a statement with a forced plan. With a pool, the statement must be read-only.
func collectWithForcedPlan[T any](ctx context.Context, s *Store, q Querier, sql string, args []any, scan pgx.RowToFunc[T]) ([]T, error) {
	var out []T
	err := s.Query(ctx, q, sql, args, collectInto(&out, scan))
	return out, err
}

// GroupState says whether a tenant's group has jobs, and when it was paused.
type GroupState struct {
	HasJobs              bool
	PausedAt             time.Time
	PausedInAllTenantsAt time.Time
}

var groupStateSQL = register(`
select (select n.group_name from @notifications n where n.group_name = any(array[$2::text]) and n.tenant = $1
         order by n.group_name, n.id limit 1) is not null,
       (select g.paused_at from @groups g where g.tenant = $1 and g.name = $2),
       (select g.paused_at from @groups g where g.tenant = chr(10) and g.name = $2)`)

// GroupState reads the state of a group.
func (s *Store) GroupState(ctx context.Context, q Querier, group GroupKey) (GroupState, error) {
	var state GroupState
	err := s.Query(ctx, q, s.sql(groupStateSQL), []any{group.Tenant, group.Name}, func(rows pgx.Rows) error {
		return scanOptional(rows, &state.HasJobs, timeScanner{&state.PausedAt}, timeScanner{&state.PausedInAllTenantsAt})
	})
	return state, err
}

// GroupTenant is a tenant that has jobs in a group.
type GroupTenant struct {
	Name   string
	Paused bool // by a pause of this tenant alone
}

// The statements below are skip scans: they take one index lookup for each result, however many jobs it has. Appending chr(1)
// gives the next possible name.
var groupTenantsSQL = register(`
with recursive found (position, tenant, next) as (
    select 0, '' collate "C", '' collate "C"
    union all
    select f.position + 1, n.tenant, n.tenant || chr(1)
      from found f
     cross join lateral (select n.tenant from @notifications n where n.group_name = any(array[$1::text]) and n.tenant >= f.next
                          order by n.group_name, n.tenant limit 1) n
     where f.position < $2::integer
)
select f.tenant, (select g.paused_at from @groups g where g.tenant = f.tenant and g.name = $1) is not null from found f where f.position > 0`)

// GroupTenants returns the first tenants that have jobs in a group, in name order.
func (s *Store) GroupTenants(ctx context.Context, q Querier, name string, limit int) ([]GroupTenant, error) {
	args := []any{name, limit}
	return collectWithForcedPlan(ctx, s, q, s.sql(groupTenantsSQL), args, func(row pgx.CollectableRow) (GroupTenant, error) {
		var t GroupTenant
		err := row.Scan(&t.Name, &t.Paused)
		return t, err
	})
}

// These find the first group at or after the name {name}: in the tenant $1, or in any tenant, starting with {tenant}.
const (
	nextGroupOfTenantSQL = `select n.group_name, n.tenant from @notifications n
        where octet_length(n.group_name) > 0 and n.tenant = any(array[$1::text]) and n.group_name >= {name}
        order by n.tenant, n.group_name limit 1`
	nextGroupSQL = `select n.group_name, n.tenant from @notifications n
        where $1::text is not null and n.group_name is not null and (n.group_name, n.tenant) >= ({name}, {tenant})
        order by n.group_name, n.tenant limit 1`
)

// The search extends the matching prefixes by one character at a time. Each element of $2 holds the cases of a character.
const groupSpellingsTemplate = `
with recursive found (length, prefixes) as (
    select 0, array[''::text]
    union all
    select f.length + 1, array(
               select p.prefix
                 from (select head || tail as prefix
                         from unnest(f.prefixes) head, unnest(string_to_array(($2::text[])[f.length + 1], null)) tail) p
                cross join lateral ({next}) n
                where starts_with(n.group_name, p.prefix) limit 8)
      from found f where f.length < cardinality($2::text[]) and cardinality(f.prefixes) > 0
)
select p.prefix from found f cross join unnest(f.prefixes) p (prefix) cross join lateral ({next}) n
 where f.length = cardinality($2::text[]) and n.group_name = p.prefix`

var (
	groupSpellingsSQL       = register(groupSpellingsTemplate, "{next}", nextGroupSQL, "{name}", "p.prefix", "{tenant}", "''")
	tenantGroupSpellingsSQL = register(groupSpellingsTemplate, "{next}", nextGroupOfTenantSQL, "{name}", "p.prefix")
)

// GroupSpellings returns up to eight names of groups with jobs that equal group.Name in any case.
func (s *Store) GroupSpellings(ctx context.Context, q Querier, group GroupKey) ([]string, error) {
	// List the cases of each character. For example, "a1" gives "aA" and "1".
	var cases []string
	for _, first := range group.Name {
		all := []rune{first}
		for r := unicode.SimpleFold(first); r != first; r = unicode.SimpleFold(r) {
			all = append(all, r)
		}
		cases = append(cases, string(all))
	}

	st := tenantGroupSpellingsSQL
	if group.Tenant == AllTenants {
		st = groupSpellingsSQL
	}

	return collectWithForcedPlan(ctx, s, q, s.sql(st), []any{group.Tenant, cases}, pgx.RowTo[string])
}

const listGroupsTemplate = `
with recursive found (position, name, tenant) as (
    select 0, $2::text collate "C", $3::text collate "C"
    union all
    select f.position + 1, n.group_name, n.tenant from found f cross join lateral ({next}) n
     where f.position < $5::integer and starts_with(n.group_name, $4::text)
)
select f.tenant, f.name,
       (select n.id from @notifications n where n.group_name = any(array[f.name]) and n.tenant = f.tenant
         order by n.group_name desc, n.id desc limit 1),
       (select min(g.paused_at) from @groups g where g.tenant = any(array[f.tenant, chr(10)]) and g.name = f.name)
  from found f where f.position > 0`

var (
	listGroupsSQL = register(listGroupsTemplate,
		"{next}", nextGroupSQL,
		"{name}", "f.name",
		"{tenant}", "f.tenant || case when f.position > 0 then chr(1) else '' end",
	)
	listTenantGroupsSQL = register(listGroupsTemplate,
		"{next}", nextGroupOfTenantSQL,
		"{name}", "f.name || case when f.position > 0 then chr(1) else '' end",
	)
)

// ListGroups returns the groups of a tenant or of AllTenants whose names have a prefix, ordered by name and tenant. after is
// the last group of the previous page, or zero.
func (s *Store) ListGroups(
	ctx context.Context, pool *pgxpool.Pool, tenant, prefix string, after GroupKey, limit int,
) ([]notifyqtype.GroupSummary, error) {
	st := listTenantGroupsSQL

	// The statements include their starting point. Appending \x01 gives the next possible name.
	from := GroupKey{Name: after.Name + "\x01"}
	if tenant == AllTenants {
		st = listGroupsSQL
		from = GroupKey{Name: after.Name, Tenant: after.Tenant + "\x01"}
	}
	if after.Name < prefix {
		from = GroupKey{Name: prefix}
	}

	args := []any{tenant, from.Name, from.Tenant, prefix, limit}
	return collectWithForcedPlan(ctx, s, pool, s.sql(st), args, func(row pgx.CollectableRow) (notifyqtype.GroupSummary, error) {
		var g notifyqtype.GroupSummary
		var lastJob [16]byte
		err := row.Scan(&g.Tenant, &g.Name, &lastJob, timeScanner{&g.PausedAt})
		g.LastJobAt = TimeOf(lastJob)
		g.PausedAt = g.PausedAt.UTC()
		return g, err
	})
}

var endPauseInAllTenantsSQL = register(`
update @groups set paused_at = null, changed_at = statement_timestamp(), held_from = paused_at, held_until = statement_timestamp()
 where tenant = chr(10) and name = $1 and paused_at is not null returning name`)

// A tenant that has its own pause is swept when that ends.
var resumeTenantsSQL = register(`
insert into @groups as g (tenant, name, resumed_at, sweep_after) select unnest($1::text[]), $2::text, statement_timestamp(), '{start}'::uuid
on conflict (tenant, name) do update set resumed_at = excluded.resumed_at, sweep_after = excluded.sweep_after where g.paused_at is null`,
	"{start}", uuid.Nil.String())

var lockTenantsSQL = register(`
insert into @groups (tenant, name) select unnest($1::text[]), $2::text
on conflict (tenant, name) do update set changed_at = excluded.changed_at`)

// This is cancelGroupSQL for several tenants.
var cancelTenantsSQL = register(`
update @groups g
   set `+endPauseSQL+`, sweep_after = '{start}',
       cancel_through = (select n.id from @notifications n where n.group_name = any(array[$2::text]) and n.tenant = g.tenant
                          order by n.group_name desc, n.id desc limit 1)`+fromNowSQL+`
 where g.tenant = any($1::text[]) and g.name = $2`, "{start}", uuid.Nil.String())

// changeInAllTenants writes one row for a pause, so that it covers tenants that have no jobs yet and waits for no tenant's
// lock. Resuming and cancelling start a sweep in each tenant.
func (s *Store) changeInAllTenants(ctx context.Context, tx Querier, name string, action GroupAction, record AuditRecord) (Swept, error) {
	// The pause is locked before the tenants are listed, because a worker holds that lock while it defers a job.
	pauseChanged, err := s.setPauseInAllTenants(ctx, tx, name, action == PauseGroup)
	if err != nil {
		return Swept{}, err
	}

	found, err := s.GroupTenants(ctx, tx, name, math.MaxInt32)
	if err != nil {
		return Swept{}, err
	}
	tenants := make([]string, len(found))
	for i := range found {
		tenants[i] = found[i].Name
	}

	var steps []statement
	switch {
	case action == CancelGroup:
		steps = []statement{lockTenantsSQL, cancelTenantsSQL}
	case action == ResumeGroup && pauseChanged:
		steps = []statement{resumeTenantsSQL}
	case action == ResumeGroup:
		steps = []statement{resumeLostPausesSQL}
	}
	for _, step := range steps {
		if _, err := collectWithForcedPlan(ctx, s, tx, s.sql(step), []any{tenants, name}, pgx.RowTo[string]); err != nil {
			return Swept{}, err
		}
	}

	record.What += "_in_all_tenants"
	record.Affected = len(tenants)
	if steps == nil { // no sweep was started
		return Swept{}, s.auditGroup(ctx, tx, record, pauseChanged, Swept{})
	}

	var items int
	if action == CancelGroup {
		items, err = s.DropScheduledItems(ctx, tx, ItemFilter{GroupKey: GroupKey{Tenant: AllTenants, Name: name}}, "")
		if err != nil {
			return Swept{}, err
		}
	}

	done, err := s.sweepTenants(ctx, tx, name, action, tenants)
	if err != nil {
		return done, err
	}

	done.Items = items
	return done, s.auditGroup(ctx, tx, record, pauseChanged || action == CancelGroup, done)
}

// setPauseInAllTenants starts or ends a group's pause, and reports whether that was a change.
func (s *Store) setPauseInAllTenants(ctx context.Context, tx Querier, name string, paused bool) (bool, error) {
	if paused {
		started, err := collect(ctx, tx, s.sql(pauseGroupSQL), []any{AllTenants, name}, pgx.RowTo[string])
		return len(started) > 0, err
	}

	ended, err := collectWithForcedPlan(ctx, s, tx, s.sql(endPauseInAllTenantsSQL), []any{name}, pgx.RowTo[string])
	if err != nil {
		return false, err
	}
	return len(ended) > 0, nil
}

// sweepTenants divides one batch among the first tenants. Workers sweep the rest.
func (s *Store) sweepTenants(ctx context.Context, tx Querier, name string, action GroupAction, tenants []string) (Swept, error) {
	const maxTenants = 20
	first := tenants[:min(len(tenants), maxTenants)]

	done := Swept{More: len(first) < len(tenants)}
	for _, tenant := range first {
		var part Swept
		group := GroupKey{Tenant: tenant, Name: name}
		if err := s.sweepFirst(ctx, tx, group, action, sweepBatch/len(first), &part); err != nil {
			return done, err
		}

		done.Cancelled += part.Cancelled
		done.InFlight += part.InFlight
		done.Resumed += part.Resumed
		done.More = done.More || part.More
	}

	return done, nil
}

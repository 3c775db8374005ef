package store

import (
	"context"
	"time"

	"github.com/jackc/pgx/v5"
	"github.com/jackc/pgx/v5/pgtype"
	"github.com/jackc/pgx/v5/pgxpool"
)

// PolicyKey identifies a category's default policy, or a tenant's override of it.
type PolicyKey struct {
	Override         bool
	Tenant, Category string
}

// Policy is a stored category policy.
type Policy struct {
	PolicyKey
	Rules     string // JSON; see package category
	UpdatedAt time.Time
}

const auditPolicySQL = `, operation as (
    insert into @operations (id, what, tenant, category, actor, reason) overriding system value
    select {operation_id}, '{what}', case when override then tenant end, category, $4, $5 from changed
)
select count(*) from changed`

var setPolicySQL = register(`
with changed as (
    insert into @category_policies as p (override, tenant, category, rules, updated_at)
    values ($1, $2, $3, $6::text::jsonb, statement_timestamp())
    on conflict (override, tenant, category) do update set rules = excluded.rules, updated_at = excluded.updated_at
    returning p.override, p.tenant, p.category
)`+auditPolicySQL, "{what}", "set_policy")

var deletePolicySQL = register(`
with changed as (
    delete from @category_policies p where p.override = $1 and p.tenant = $2 and p.category = $3
    returning p.override, p.tenant, p.category
)`+auditPolicySQL, "{what}", "delete_policy")

// SetPolicy creates or replaces a policy.
func (s *Store) SetPolicy(ctx context.Context, q Querier, k PolicyKey, rules string, by By) error {
	_, err := s.changed(ctx, q, setPolicySQL, k.Override, k.Tenant, k.Category, by.Actor, by.Reason, rules)
	return err
}

// DeletePolicy deletes a policy and reports whether it existed.
func (s *Store) DeletePolicy(ctx context.Context, q Querier, k PolicyKey, by By) (bool, error) {
	return s.changed(ctx, q, deletePolicySQL, k.Override, k.Tenant, k.Category, by.Actor, by.Reason)
}

const selectPoliciesSQL = `select p.override, p.tenant, p.category, p.rules::text, p.updated_at from @category_policies p`

var policyKeyColumns = columns[PolicyKey]{
	{"override", "boolean", of(func(k *PolicyKey) pgtype.Bool { return boolean(k.Override) })},
	{"tenant", "text", of(func(k *PolicyKey) pgtype.Text { return text(k.Tenant) })},
	{"category", "text", of(func(k *PolicyKey) pgtype.Text { return text(k.Category) })},
}

var policiesSQL = register(`
select p.* from unnest({arrays}) as k({columns})
 cross join lateral (`+selectPoliciesSQL+`
     where p.override = k.override and p.tenant = k.tenant and p.category = k.category offset 0) p`, policyKeyColumns.parts(1)...)

// Policies returns the policies that exist for the keys.
func (s *Store) Policies(ctx context.Context, pool *pgxpool.Pool, keys []PolicyKey) ([]Policy, error) {
	return s.readPolicies(ctx, pool, policiesSQL, policyKeyColumns.args(keys)...)
}

var listPoliciesSQL = register(selectPoliciesSQL + `
 where (p.override, p.tenant, p.category) > ($1::boolean, $2::text, $3::text) and ($4::text is null or not p.override or p.tenant = $4)
 order by p.override, p.tenant, p.category limit $5`)

// ListPolicies returns up to limit policies after a key: the defaults, then the overrides of one tenant or all.
func (s *Store) ListPolicies(ctx context.Context, pool *pgxpool.Pool, tenant *string, after PolicyKey, limit int) ([]Policy, error) {
	return s.readPolicies(ctx, pool, listPoliciesSQL, after.Override, after.Tenant, after.Category, tenant, limit)
}

func (s *Store) readPolicies(ctx context.Context, pool *pgxpool.Pool, st statement, args ...any) (found []Policy, err error) {
	err = pinnedRead(ctx, pool, func(b *pgx.Batch) {
		b.Queue(s.sql(st), args...).Query(func(rows pgx.Rows) (err error) {
			found, err = pgx.CollectRows(rows, func(row pgx.CollectableRow) (p Policy, err error) {
				err = row.Scan(&p.Override, &p.Tenant, &p.Category, &p.Rules, moment{&p.UpdatedAt})
				return p, err
			})
			return err
		})
	})
	return found, err
}

// WaitsForCategory starts the values of waits_for that notification_queue_policy indexes.
const WaitsForCategory = "category "

const waitsForCategorySQL = `q.waits_for like '` + WaitsForCategory + `%'`

// Takes one index descent per value, however many jobs have it.
var policyWaitsSQL = register(`
with recursive walk (waits_for, n) as (
    select $1::text collate "C", 0
    union all
    select (select q.waits_for from @notification_queue q
             where ` + waitsForCategorySQL + ` and q.waits_for > walk.waits_for order by q.waits_for limit 1), n + 1
      from walk where walk.waits_for is not null and n < $2
)
select waits_for from walk where n > 0 and waits_for is not null`)

// PolicyWaits returns up to limit distinct values of waits_for that start with WaitsForCategory, in ascending order.
func (s *Store) PolicyWaits(ctx context.Context, pool *pgxpool.Pool, after string, limit int) (waits []string, err error) {
	err = patientRead(ctx, pool, func(b *pgx.Batch) {
		b.Queue(s.sql(policyWaitsSQL), after, limit).Query(func(rows pgx.Rows) (err error) {
			waits, err = pgx.CollectRows(rows, pgx.RowTo[string])
			return err
		})
	})
	return waits, err
}

// waitSQL extended the retry period by the whole wait, so the unused part is subtracted.
var endPolicyWaitsSQL = register(`
with mine as materialized (
    select q.* from unnest($1::text[]) as w(waits_for)
     cross join lateral (
         select q.id, least(q.next_attempt_at, statement_timestamp()) as due,
                case when isfinite(q.next_attempt_at) then greatest(q.next_attempt_at - statement_timestamp(), '0') end as unused
           from @notification_queue q
          where ` + waitsForCategorySQL + ` and q.waits_for = w.waits_for
          limit $2 for update skip locked) q
     limit $2
), woken as (
    update @notification_queue q
       set waits_for = null, next_attempt_at = mine.due, updated_at = statement_timestamp(),
           tried_since = (q.tried_since at time zone 'UTC' - mine.unused) at time zone 'UTC'
      from mine where q.id = any(array[mine.id])
    returning q.id
)
select count(*) from woken`)

// EndPolicyWaits makes up to limit jobs with the given values of waits_for due, and returns their number.
func (s *Store) EndPolicyWaits(ctx context.Context, pool *pgxpool.Pool, waits []string, limit int) (n int, err error) {
	err = pinned(ctx, pool, func(b *pgx.Batch) {
		b.Queue(s.sql(endPolicyWaitsSQL), waits, limit).QueryRow(func(row pgx.Row) error { return row.Scan(&n) })
	})
	return n, err
}

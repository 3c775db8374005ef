package store

import (
	"context"
	"encoding/json"
	"strconv"

	"github.com/jackc/pgx/v5"
	"github.com/jackc/pgx/v5/pgxpool"
)

// A channel's budget is a daily quota of the reserved tenant AllTenants, which has its own reservations and usage rows. Those
// rows count in the column copies, whose units fill a quota but are never billed.
const (
	// budgetsSQL is NULL without a budget. The range and the order select the index even after hashedSQL.
	budgetsSQL = `(select nullif(b.budgets, jsonb_build_object()) from @tenant_limits b
                 where b.tenant between chr(10) and chr(10) order by b.tenant limit 1)`
	todaySQL = `(statement_timestamp() at time zone 'UTC')::date`
	// usageTodaySQL includes the rows of AllTenants.
	usageTodaySQL = `(
    select u.tenant, u.channel, u.sent, u.copies from @tenant_usage u where isfinite(u.day) and u.day = ` + todaySQL + `
    union all
    select u.tenant, u.channel, u.sent, u.copies from @tenant_usage_log u where u.tenant > '' and u.day = ` + todaySQL + `)`
)

// countUsageSQL counts the jobs in the CTE gone for their tenants and, while any budget exists, for their channels.
func countUsageSQL(day string) string {
	return `
    insert into @tenant_usage_log (tenant, channel, day, sent, copies)
    select u.tenant, u.channel, u.day, u.sent, u.copies
      from (select tenant, channel, ` + day + ` as day, count(*) as sent, 0::bigint as copies from gone where tenant <> '' group by 1, 2, 3
            union all
            select chr(10), channel, ` + day + `, 0, count(*) from gone where ` + budgetsSQL + ` is not null group by 2, 3) u
`
}

// Tenants' usage lacks the jobs without a tenant, and the workers' statistics lack the last seconds, so the larger one counts.
var startBudgetsSQL = register(`
with missed as materialized (
    select u.channel, greatest(sum(u.billed), sum(u.tallied)) - sum(u.counted) as jobs
      from (select u.channel, u.sent as billed, 0 as tallied, case u.tenant when chr(10) then u.copies else 0 end as counted from ` + usageTodaySQL + ` u
            union all
            select m.channel, 0, m.count, 0 from @outcome_minutes m
             where m.minute >= date_trunc('day', statement_timestamp(), 'UTC') and m.outcome = {sent}) u
     where ` + budgetsSQL + ` is null group by u.channel
)
insert into @tenant_usage_log (tenant, channel, day, sent, copies) select chr(10), channel, ` + todaySQL + `, 0, jobs from missed where jobs > 0`)

var setBudgetsSQL = register(`update @tenant_limits l set budgets = $1::text::jsonb, updated_at = statement_timestamp() where l.tenant = chr(10)`)

// SetBudgets replaces all budgets. The first budget also counts the jobs that were sent earlier today.
// The caller must have locked the limits of AllTenants.
func (s *Store) SetBudgets(ctx context.Context, tx Querier, budgets map[string]Quota) error {
	encoded, err := json.Marshal(budgets)
	if err != nil {
		return err
	}

	if _, err := tx.Exec(ctx, s.sql(startBudgetsSQL)); err != nil {
		return err
	}

	_, err = tx.Exec(ctx, s.sql(setBudgetsSQL), string(encoded))
	return err
}

// JobSource counts the jobs of one origin.
type JobSource struct {
	Tenant   string
	Category string
	Channel  string
	Priority int16 // zero for a spender
	Jobs     int
}

// The jobs without a tenant are the channel's total minus the tenants' usage. Nothing counts categories, so they are sampled.
var topSpenderSQL = register(`
select t.tenant, coalesce((
           select n.category
             from (select o.id, o.tenant, o.status, o.finished_at from @notification_outcomes o order by o.id desc limit 20000) o
            cross join lateral (select n.category, n.channel from @notifications n where n.id = o.id offset 0) n
            where o.tenant = t.tenant and o.status = {sent} and o.finished_at >= date_trunc('day', statement_timestamp(), 'UTC')
              and ` + coversSQL("$1::text", "n.channel") + `
            group by n.category order by count(*) desc, n.category limit 1), ''), $1::text, 0, t.jobs
  from (select p.tenant, sum(p.jobs)::bigint as jobs from ` + usageTodaySQL + ` u
         cross join lateral (values (u.tenant, u.sent), ('', case u.tenant when chr(10) then u.copies else -u.sent end)) p (tenant, jobs)
         where ` + coversSQL("$1::text", "u.channel") + ` group by p.tenant order by 2 desc, 1 limit 1) t
 where t.jobs > 0`)

// WaitingSample is how many due jobs of each channel and priority topWaitingSQL reads.
const WaitingSample = 10000

var topWaitingSQL = register(`
select q.tenant, coalesce(n.category, ''), c.channel, p.priority, count(*)
  from unnest($1::text[]) c (channel) cross join generate_series(1, {high}) p (priority)
 cross join lateral (
     select q.id, q.tenant from @notification_queue q
      where q.status = {pending} and q.channel = c.channel and q.priority = p.priority::smallint and q.next_attempt_at <= statement_timestamp()
      order by q.next_attempt_at desc limit {sample}) q
 cross join lateral (select n.category from @notifications n where n.id = q.id offset 0) n
 where not exists (select from @tenant_limits l where l.tenant = q.tenant and l.paused_at is not null offset 0)
 group by 1, 2, 3, 4 order by 5 desc, 4, 1, 2, 3 limit 1`, "{sample}", strconv.Itoa(WaitingSample))

// BudgetSources returns who has used the most of a budget today, and who has the most due jobs on the held channels. Either can be zero.
func (s *Store) BudgetSources(
	ctx context.Context, pool *pgxpool.Pool, channel string, held []string,
) (spender, waiting JobSource, err error) {
	err = poolRead(ctx, pool, func(b *pgx.Batch) {
		queueForEachRow(b, s.sql(topSpenderSQL), []any{channel}, spender.scan)
		queueForEachRow(b, s.sql(topWaitingSQL), []any{held}, waiting.scan)
	})
	return spender, waiting, err
}

func (s *JobSource) scan(row pgx.CollectableRow) error {
	return row.Scan(&s.Tenant, &s.Category, &s.Channel, &s.Priority, &s.Jobs)
}

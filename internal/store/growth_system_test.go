package store

import (
	"context"
	"testing"
	"time"

	"github.com/google/uuid"
	"github.com/jackc/pgx/v5"
	"github.com/jackc/pgx/v5/pgtype"
	"github.com/jackc/pgx/v5/pgxpool"
	"github.com/stretchr/testify/require"

	"github.com/notifyq/notifyq/internal/test/level"
	"github.com/notifyq/notifyq/notifyqtype"
)

// rowsRead returns how many rows of the tables do reads, in a transaction that is rolled back. Unlike EXPLAIN, it sees
// into functions.
func (p *planTables) rowsRead(t *testing.T, tables []string, do func(q Querier) error) int {
	t.Helper()
	tx, err := p.pool.Begin(t.Context())
	require.NoError(t, err)
	defer func() { _ = tx.Rollback(t.Context()) }()
	count := func() (n int) {
		require.NoError(t, tx.QueryRow(t.Context(), `
			select sum(seq_tup_read + idx_tup_fetch) from pg_stat_xact_user_tables where relname = any($1)`, tables).Scan(&n))
		return n
	}
	before := count()
	_, err = tx.Exec(t.Context(), forcePlansSQL)
	require.NoError(t, err)
	require.NoError(t, do(tx))
	return count() - before
}

func TestSystemErasureReadsOnlyTheReasonsThatNameTheRecipient(t *testing.T) {
	level.Slow(t)
	t.Parallel()
	p := newPlanTables(t)
	p.analyze(t)
	p.exec(t, `
		with reasons as (
			select 'user' || i || chr(64) || 'example.test, 0171 ' || 1000000 + 7919 * i || ', id_' || i as reason from generate_series(1, 200) i
		), audit as (
			insert into @operations (what, tenant, actor, reason) select 'erase', 'a', '', reason from reasons
		), redrive as (
			insert into @redrives (id, tenant, per_second, total, status, more, state, actor, reason)
			select gen_random_uuid(), 'a', 1, 0, 3, false, 'running', '', reason from reasons
		)
		insert into @notification_outcomes (id, tenant, status, finished_at, attempt_count, max_attempts, reason)
		select gen_random_uuid(), 'a', 5, now(), 0, 4, reason from reasons`)
	tables := []string{"operations", "redrives", "notification_outcomes"}
	for _, stage := range []string{"statistics of nothing", "analyzed"} {
		for _, spelling := range []string{"user7@example.test", "01711055433", "id_17"} {
			for _, tenant := range []*string{nil, new("a")} {
				read := p.rowsRead(t, tables, func(q Querier) error {
					return p.store.RecordErasure(t.Context(), q, []string{spelling}, tenant, NewBulkAction(notifyqtype.Operation{}, ""), 0)
				})
				require.Equal(t, len(tables), read, "%s, %s", stage, spelling)
			}
		}
		p.analyze(t)
	}
}

// Each failure can be on a page of its own, and a page of jobs ends only between statements.
func TestSystemListStatementsReadFewScatteredRows(t *testing.T) {
	level.Slow(t)
	t.Parallel()
	p := newPlanTables(t)
	p.exec(t, `insert into @notification_outcomes (id, tenant, status, finished_at, first_attempt_at, attempt_count, max_attempts, reason)
		select `+planID+`, 'a', 3, now(), now(), 1, 4, 'refused' from generate_series(1, 2000) i`)
	for most, f := range map[int]Filter{
		500: {Status: new(StatusFailed), Error: ErrorFilter{Contains: "paper"}},
		200: {Status: new(StatusFailed), Channel: new("FAX")},
	} {
		page, err := p.store.List(t.Context(), p.pool, f, uuid.Max, 50, 0)
		require.NoError(t, err)
		require.True(t, page.More)
		var scanned int
		require.NoError(t, p.pool.QueryRow(t.Context(), `select count(*) from notifyq.notification_outcomes where id >= $1`, page.Last).Scan(&scanned))
		require.LessOrEqual(t, scanned, most)
	}
}

func TestSystemOnlyArchivingCommitsDurably(t *testing.T) {
	level.Slow(t)
	t.Parallel()
	p := newPlanTables(t)
	p.fill(t, 20)
	p.exec(t, `
		create table @commits (async boolean);
		create function @note_commit() returns trigger language plpgsql as
		$$ begin insert into @commits values (current_setting('synchronous_commit') = 'off'); return null; end $$;
		create constraint trigger note after delete on @notification_outcomes initially deferred for each row execute function @note_commit()`)
	pruned, err := p.store.PruneJobs(t.Context(), p.pool, uuid.Nil, time.Hour, 3)
	require.NoError(t, err)
	archived, err := p.store.ArchiveJobs(t.Context(), p.pool, pruned.Last, time.Hour, 2, func(pgx.Tx, []Archived) error { return nil })
	require.NoError(t, err)
	require.Equal(t, []int{3, 2}, []int{pruned.Deleted, archived.Deleted})
	var async []bool
	require.NoError(t, p.pool.QueryRow(t.Context(), `select array(select async from notifyq.commits order by 1)`).Scan(&async))
	require.Equal(t, []bool{false, false, true, true, true}, async)
}

func TestSystemCursorsSkipDeadRows(t *testing.T) {
	level.Slow(t)
	t.Parallel()
	const rows, ago = 10_000, `now() - interval '1 day' + i * interval '1 ms'`
	p := newPlanTables(t)
	p.exec(t, `insert into @webhook_deliveries (id, event_id, endpoint_id, created_at, next_attempt_at, topic, body, published_at)
		select gen_random_uuid(), gen_random_uuid(), '', now(), now(), 't', '', `+ago+` from generate_series(1, $1) i`, rows)
	p.exec(t, `insert into @suppressions (id, address_hash, created_at, tenant, channel, category, reason, expires_at)
		select gen_random_uuid(), i, '2020-01-01', '', 'EMAIL', '', 'bounce', `+ago+` from generate_series(1, $1) i`, rows)
	p.exec(t, `insert into @delivery_reports (job_id, key, occurred_at, received_at, authenticated, events, kind, provider, recheck_at)
		select gen_random_uuid(), gen_random_uuid(), now(), now(), true, false, 'delivered', '', `+ago+` from generate_series(1, $1) i`, rows)
	p.hold(t)
	check := func(st statement, from time.Time, args func(from pgtype.Timestamptz) []any) {
		pages := func(from time.Time) int {
			return p.pages(t, planned{sql: p.store.sql(st), args: args(cursorTime(Cursor{At: from}))}, "force_generic_plan")
		}
		require.Greater(t, pages(time.Time{}), 100, "the snapshot keeps the rows")
		require.Less(t, pages(from), 20)
	}
	for st, prune := range map[statement]func(context.Context, *pgxpool.Pool, time.Time, time.Duration, int) (int, time.Time, error){
		pruneDeliveriesSQL: p.store.PruneDeliveries, pruneSuppressionsSQL: p.store.PruneSuppressions,
	} {
		var from time.Time
		for _, want := range []int{rows - 1, 1, 0} {
			deleted, last, err := prune(t.Context(), p.pool, from, time.Hour, rows-1)
			require.NoError(t, err)
			require.Equal(t, want, deleted)
			from = last
		}
		check(st, from, func(from pgtype.Timestamptz) []any { return []any{from, 1, planBatch} })
	}
	p.exec(t, `update @delivery_reports set recheck_at = null`)
	check(claimRechecksSQL, time.Now().Add(-time.Hour), func(from pgtype.Timestamptz) []any { return []any{planBatch, from} })
}

func TestSystemReplacementLooksUpAFinishedJobOnce(t *testing.T) {
	level.Slow(t)
	t.Parallel()
	const history = 2000
	p := newPlanTables(t)
	p.analyze(t)
	p.exec(t, `
		with jobs as (
			insert into @notifications (id, tenant, idempotency_key, request_fingerprint, recipient, recipient_key, channel, payload,
			                            priority, scheduled_at, max_attempts, on_ambiguous, group_name)
			select `+planID+`, 'a', i, '', 'u', 'u', 'EMAIL', '{}', 2, now(), 4, 2, case i when 1 then 'short' else 'long' end
			  from generate_series(1, $1) i returning id)
		insert into @notification_outcomes (id, tenant, status, finished_at, attempt_count, max_attempts, reason)
		select id, 'a', 5, now(), 0, 4, 'replaced' from jobs`, history)
	for _, stage := range []string{"statistics of nothing", "analyzed"} {
		for group, jobs := range map[string]int{"short": 1, "long": history - 1} {
			read := p.rowsRead(t, []string{"notifications", "notification_outcomes", "notification_queue"}, func(q Querier) error {
				_, _, err := p.store.ReplaceGroup(t.Context(), q, GroupKey{"a", group}, nil)
				return err
			})
			require.LessOrEqual(t, read, 2*jobs, "%s, %s", stage, group)
		}
		p.analyze(t)
	}
}

func TestSystemCallsSkipTheHistory(t *testing.T) {
	level.Slow(t)
	t.Parallel()
	const finished = 2000

	p := newPlanTables(t)
	p.fill(t, finished)
	p.exec(t, "vacuum analyze @notifications, @notification_queue, @notification_outcomes")

	t.Run("Stats", p.checkStatsCountIndexEntries)
	t.Run("a tenant's sent jobs", p.checkTenantsSentJobs)
	t.Run("old failures", p.checkOldFailuresAreSkipped)
	t.Run("a user's pending jobs", p.checkListUsesTheShorterIndex)
}

func (p *planTables) checkStatsCountIndexEntries(t *testing.T) {
	plan := p.explain(t, planned{sql: p.store.sql(statsSQL), args: []any{CountCap + 1}, free: true}, "force_custom_plan")
	require.Contains(t, plan.Reads(), "notification_outcomes_pkey", "%s", plan)

	for _, tenant := range []string{"many", ""} {
		args := []any{tenant, CountCap + 1, TenantCap + 1}
		pages := p.pages(t, planned{sql: p.store.tenantStatsText(tenant), args: args}, "force_generic_plan")
		require.Less(t, pages, 500, "tenant %q", tenant)
	}
}

func (p *planTables) checkTenantsSentJobs(t *testing.T) {
	// The empty tenant's sample has the jobs of all tenants.
	const sentSQL = `
select count(*) from (select id, tenant from notifyq.notifications where $1 in ('', tenant) order by id desc limit $2) n
  join notifyq.notification_outcomes o using (id) where n.tenant = $1 and o.status = 2`

	for _, tenant := range []string{"many", "rare", "unknown", ""} {
		for _, sample := range []int{1, 2, 3, 79, 80, 81, 555, TenantCap} {
			var want int64
			require.NoError(t, p.pool.QueryRow(t.Context(), sentSQL, tenant, sample).Scan(&want))

			rows, _ := p.pool.Query(t.Context(), p.store.tenantStatsText(tenant), tenant, CountCap+1, sample+1)
			stats, err := collectCounts(rows)
			require.NoError(t, err)
			require.Equal(t, want, stats.Jobs[notifyqtype.StatusSent], "the latest %d jobs of %q", sample, tenant)
		}
	}
}

func (p *planTables) checkOldFailuresAreSkipped(t *testing.T) {
	anHourAgo := time.Now().Add(-time.Hour)
	choice := Choice{Bulk: Bulk{Status: StatusFailed, Since: anHourAgo}}
	matching, matchingArgs := p.store.matchingQuery(&choice, time.Time{}, uuid.Nil, planBatch)
	for _, search := range []planned{
		{sql: p.store.sql(operatorFailuresSQL), args: []any{nil, StatusFailed, planBatch, ErrorLength, anHourAgo}},
		{sql: matching, args: matchingArgs},
		{sql: p.store.sql(redriveByStatus.find), args: choice.scanArgs(redriveByStatus, uuid.Nil, planBatch)},
	} {
		require.Less(t, p.pages(t, search, "force_generic_plan"), 2*planBatch, search.sql)
	}
}

func (p *planTables) checkListUsesTheShorterIndex(t *testing.T) {
	// Only three jobs of each tenant stay pending, and the user has two of them.
	p.exec(t, `delete from @notification_queue q using @notifications n
		where n.id = q.id and n.idempotency_key not in ('k2', 'k4', 'k3002', 'k40', 'k42', 'k3040')`)
	p.exec(t, `update @notifications set user_id = 'ann', recipient_key = 'ann', on_ambiguous = 10
		where idempotency_key not in ('k4', 'k42')`)

	for tenant, want := range map[string][]string{"many": {"k3002", "k2"}, "": {"k3040", "k40"}} {
		for _, filter := range []Filter{
			{User: "ann"},
			{RecipientKeys: []RecipientKey{{Key: "ann"}}},
		} {
			filter.Tenant = &tenant
			filter.Status = new(StatusPending)

			before := p.pool.Stat().AcquireCount()
			page, err := p.store.List(t.Context(), p.pool, filter, uuid.Max, 50, time.Hour)
			require.NoError(t, err)
			require.LessOrEqual(t, p.pool.Stat().AcquireCount()-before, int64(2), "statements")

			var keys []string
			for _, job := range page.Jobs {
				keys = append(keys, job.IdempotencyKey)
			}
			require.Equal(t, want, keys)
			require.False(t, page.More)
		}
	}
}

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
					return p.store.RecordErasure(t.Context(), q, []string{spelling}, tenant, By{}, 0)
				})
				require.Equal(t, len(tables), read, "%s, %s", stage, spelling)
			}
		}
		p.analyze(t)
	}
}

// Each failure can be on a page of its own, and a page of jobs ends only between statements.
func TestSystemListStatementsReadFewScatteredRows(t *testing.T) {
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
			return p.explain(t, planned{sql: p.store.sql(st), args: args(cursorTime(Cursor{At: from}))}, "force_generic_plan").Pages()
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

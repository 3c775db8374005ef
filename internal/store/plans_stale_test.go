package store

import (
	"maps"
	"slices"
	"strings"
	"testing"

	"github.com/jackc/pgx/v5"
	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"

	"github.com/notifyq/notifyq/internal/test/dbtest"
)

// staleStatistics returns statements that write what ANALYZE records for a drained queue, which keeps its pages. The planner
// then expects one row, however large the queue grows. Unlike ANALYZE, they end with their transaction.
//
// ANALYZE leaves the statistics of an empty table's columns alone. So they are either old or missing, and the plans differ.
func staleStatistics() []string {
	const (
		queue = `(select 'notifyq.notification_queue'::regclass::oid
			union all select indexrelid from pg_index where indrelid = 'notifyq.notification_queue'::regclass)`
		noRows    = `update pg_class set reltuples = 0 where oid = any(array` + queue + `)`
		noColumns = `delete from pg_statistic where starelid = any(array` + queue + `)`
	)
	return []string{noRows, noRows + "; " + noColumns}
}

// queueScans returns how a plan reads the queue: the index and condition of each scan.
func queueScans(plan dbtest.Plan) (scans []string) {
	for _, n := range plan.Scans() {
		if n.Relation == "notification_queue" {
			scans = append(scans, n.By()+" "+n.Bound())
		}
	}
	slices.Sort(scans)
	return scans
}

// looked returns the number of rows that a plan's scans examined.
func looked(plan dbtest.Plan) (rows int) {
	for _, n := range plan.Scans() {
		rows += n.Looked()
	}
	return rows
}

func scannedPages(plan dbtest.Plan) (pages int) {
	for _, n := range plan.Scans() {
		pages += n.Hit + n.Read
	}
	return pages
}

// checkStale runs a statement again as if the queue had been analyzed while empty. It may cost twice as much.
func (p *planTables) checkStale(t *testing.T, s planned, mode string, analyzed dbtest.Plan) {
	t.Helper()
	if !s.function && queueScans(analyzed) == nil {
		return
	}

	// The rollback of the first run left dead rows, and a function reads the catalog to plan its statements again.
	const margin = 50
	maxRows := 2*looked(analyzed) + margin
	maxPages := 2*analyzed.Pages() + margin

	for _, statistics := range staleStatistics() {
		s.statistics = statistics
		plan := p.explain(t, s, mode)
		const plans = "with stale statistics:\n%s\nanalyzed:\n%s"
		require.LessOrEqual(t, looked(plan), maxRows, plans, plan, analyzed)

		// An update's own pages depend on the room that earlier runs left in the table, and not on its plan.
		readsMore := s.function || scannedPages(plan) > 2*scannedPages(analyzed)+margin
		if readsMore && plan.Pages() > maxPages {
			require.LessOrEqual(t, p.pages(t, s, mode), maxPages, plans, plan, analyzed)
		}
	}
}

// checkAllStatementsStale also covers the statements that have no test of their plan, and those of other packages. It does not
// run them, so it requires that they read the queue in the same way.
func (p *planTables) checkAllStatementsStale(t *testing.T) {
	statements := dbtest.Statements(t, "notifyq")
	maps.DeleteFunc(statements, func(name, sql string) bool {
		return !strings.Contains(sql, "notification_queue") || strings.HasSuffix(name, " on Citus")
	})
	delete(statements, "store.onlyJobsDueSQL") // only simulated time runs it, and it scans the queue anyway
	delete(statements, "store.sentSQL")        // it runs after hashedSQL, as in recordPlans
	require.Greater(t, len(statements), 100)

	tx, err := p.pool.Begin(t.Context())
	require.NoError(t, err)
	defer tx.Rollback(t.Context())

	_, err = tx.Exec(t.Context(), forcePlansSQL+"; set local plan_cache_mode = force_generic_plan")
	require.NoError(t, err)
	analyzed := explainQueueScans(t, tx, statements)

	for _, statistics := range staleStatistics() {
		_, err = tx.Exec(t.Context(), statistics)
		require.NoError(t, err)
		for name, scans := range explainQueueScans(t, tx, statements) {
			assert.Equal(t, analyzed[name], scans, name)
		}
	}
}

func explainQueueScans(t *testing.T, tx pgx.Tx, statements map[string]string) map[string][]string {
	t.Helper()
	scans := map[string][]string{}
	for name, sql := range statements {
		described, err := tx.Prepare(t.Context(), "", sql)
		require.NoError(t, err, name)

		plan, err := dbtest.Explain(t.Context(), tx.Conn(), sql, make([]any, len(described.ParamOIDs))...)
		require.NoError(t, err, name)
		scans[name] = queueScans(plan)
	}
	return scans
}

// functionPlans call the SQL functions that read the queue. A plan shows their pages, but not their scans.
func (p *planTables) functionPlans() map[string]planned {
	call := func(sql string, args ...any) planned {
		return planned{sql: p.store.expand(sql), args: args, free: true, function: true, walks: true}
	}
	ids := uuids(p.ids())
	return map[string]planned{
		"cancel_jobs":      call(`select @cancel_jobs($1::uuid[], 'replaced')`, ids),
		"replace_group":    call(`select @replace_group('many', 'k5', '{}'::uuid[])`),
		"decide_fallbacks": call(`select count(*) from @decide_fallbacks($1::uuid[], $2::text)`, ids, primaryChanged),
		"backlog_room_for": call(`select @backlog_room_for('rare', 1000, now(), 1)`),
		"check_invariants": call(`select count(*) from @check_invariants()`),
	}
}

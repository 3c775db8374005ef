package store

import (
	"maps"
	"slices"
	"strings"
	"testing"

	"github.com/google/uuid"
	"github.com/jackc/pgx/v5"
	"github.com/stretchr/testify/require"

	"github.com/notifyq/notifyq/internal/test/dbtest"
	"github.com/notifyq/notifyq/internal/test/level"
)

// planned is a statement and the requirements on its plan.
type planned struct {
	sql  string
	args []any
	// free means that the plan is not forced, because the statement also runs in callers' transactions. It is not checked
	// on tables that seem nearly empty, where the planner prefers a sequential scan however the query is written.
	free bool
	// hashed runs after hashedSQL, and merged after mergedSQL.
	hashed, merged bool
	// function means that it calls an SQL function that reads the queue.
	function bool
	// statistics is one of staleStatistics, or empty. Only checkStale sets it.
	statistics string
	// reads lists exactly the indexes that the plan must use.
	reads []string
	// bounds maps an index to text that its index condition must contain.
	bounds    map[string]string
	indexScan string // for a list, the index to scan; replaces reads and bounds
	sorts     int    // maximum sorts of table rows; newer servers need fewer
	most      int    // maximum rows per scan; 0: twice the batch
	walks     bool   // it also reads the dead rows that a held snapshot keeps
	pages     int    // maximum pages read; 0: no limit of its own
}

const (
	planBatch = 100
	// A few dozen pages to find, update and index each row. A table scan per row takes ten times as many.
	planPages = planBatch * 60

	// optionsByName is read by every statement that ends a job.
	optionsByName = "worker_options_pkey"
	ctidScan      = "Tid Scan on notification_queue"
	// expirySQL reads these.
	policyByKey, policyExpiry = "category_policies_pkey", "category_policies_expiry"
)

// planModes lists custom and generic plans, because PostgreSQL may choose either.
func planModes() []string { return []string{"force_custom_plan", "force_generic_plan"} }

// check explains statements sequentially, because each locks the rows that it changes until its rollback. The order is fixed,
// because the next statements read the dead rows that a rollback leaves.
func (p *planTables) check(t *testing.T, stage string, statements map[string]planned) {
	t.Helper()
	for _, name := range slices.Sorted(maps.Keys(statements)) {
		for _, mode := range planModes() {
			t.Run(stage+"/"+name+"/"+mode, func(t *testing.T) { p.checkOne(t, statements[name], mode) })
		}
	}
}

func (p *planTables) checkOne(t *testing.T, s planned, mode string) {
	t.Helper()
	plan := p.explain(t, s, mode)
	if p.analyzed {
		p.checkStale(t, s, mode, plan)
	}
	if p.little && s.free {
		return
	}
	p.requireIndexes(t, s, plan)
	for _, n := range plan.Scans() {
		require.LessOrEqual(t, n.Looked(), max(s.most, 2*planBatch), "%s in\n%s", n.By(), plan)
	}
	if s.pages > 0 {
		require.LessOrEqual(t, p.pages(t, s, mode), s.pages, "%s", plan)
	}

	// A statement that keeps this wide limit on a cold connection need not run again.
	if limit := max(planPages, 8*s.most); !s.walks && plan.Pages() >= limit {
		require.Less(t, p.pages(t, s, mode), limit, "%s", plan)
	}
}

func (p *planTables) requireIndexes(t *testing.T, s planned, plan dbtest.Plan) {
	t.Helper()
	require.LessOrEqual(t, plan.Sorts(), s.sorts, "sorts in\n%s", plan)
	if s.indexScan != "" {
		requireWalk(t, plan, s.indexScan)
		return
	}
	reads := plan.Reads()
	if i := slices.Index(reads, "Seq Scan on worker_options"); s.hashed && i >= 0 { // hashedSQL disables both ways to read its few rows
		reads[i] = optionsByName
		slices.Sort(reads)
	}
	require.Equal(t, slices.Sorted(slices.Values(s.reads)), reads, "%s", plan)
	for index, bound := range s.bounds {
		requireBound(t, plan, index, bound)
	}
}

// requireWalk requires a list to scan one index from its cursor, and to read everything else by ID through any index.
func requireWalk(t *testing.T, plan dbtest.Plan, index string) {
	t.Helper()
	walks := 0
	for _, n := range plan.Scans() {
		require.NotEmpty(t, n.Index, "%s", plan)
		require.NotContains(t, n.Type, "Bitmap", "%s", plan)
		if !strings.HasPrefix(n.Alias, "x") {
			require.Contains(t, n.Bound(), "id = ", "%s", plan)
			continue
		}
		walks++
		require.Equal(t, index, n.Index, "%s", plan)
		require.Regexp(t, `\bid\)? < `, n.Bound(), "%s", plan)
	}
	require.Equal(t, 2, walks, "%s", plan)
}

func requireBound(t *testing.T, plan dbtest.Plan, index, bound string) {
	t.Helper()
	for _, n := range plan.Scans() {
		if n.By() == index && strings.Contains(n.Bound(), bound) {
			return
		}
	}
	t.Errorf("no %q in the condition of %s in\n%s", bound, index, plan)
}

// explain runs a statement in a transaction that is rolled back.
func (p *planTables) explain(t *testing.T, s planned, mode string) dbtest.Plan {
	t.Helper()
	tx, err := p.pool.Begin(t.Context())
	require.NoError(t, err)
	defer func() { _ = tx.Rollback(t.Context()) }()

	return s.explain(t, tx, mode)
}

// pages returns how many pages a statement reads.
func (p *planTables) pages(t *testing.T, s planned, mode string) int {
	t.Helper()
	return dbtest.CountPages(t, p.pool, func(tx pgx.Tx) int { return s.explain(t, tx, mode).Pages() })
}

func (s planned) explain(t *testing.T, tx pgx.Tx, mode string) dbtest.Plan {
	t.Helper()
	if s.statistics != "" {
		_, err := tx.Exec(t.Context(), s.statistics)
		require.NoError(t, err)
	}
	if !s.free {
		_, err := tx.Exec(t.Context(), forcePlansSQL)
		require.NoError(t, err)
	}
	if s.hashed {
		_, err := tx.Exec(t.Context(), hashedSQL)
		require.NoError(t, err)
	}
	if s.merged {
		_, err := tx.Exec(t.Context(), mergedSQL)
		require.NoError(t, err)
	}

	_, err := tx.Exec(t.Context(), "set local plan_cache_mode = "+mode)
	require.NoError(t, err)

	plan, err := dbtest.ExplainAnalyze(t.Context(), tx.Conn(), s.sql, s.args...)
	require.NoError(t, err)
	return plan
}

// all returns the frequently run statements, whose plans must hold for any table contents.
func (p *planTables) all() map[string]map[string]planned {
	return map[string]map[string]planned{
		"claims": p.claimPlans(), "flows": p.partitionPlans(), "recording": p.recordPlans(), "limits": p.limitPlans(), "schedule": p.schedulePlans(),
		"reads": p.readPlans(), "list": p.listPlans(), "operators": p.operatorPlans(), "one recipient": p.recipientPlans(), "housekeeping": p.maintenancePlans(),
		"events": p.eventPlans(), "explain": p.explainPlans(), "endpoint": p.endpointPlans("few"), "samples": p.samplePlans(),
		"health": p.healthPlans(),
	}
}

func (p *planTables) checkAll(t *testing.T, stage string) {
	t.Helper()
	all := p.all()
	for _, name := range slices.Sorted(maps.Keys(all)) {
		p.check(t, stage+"/"+name, all[name])
	}
}

// The system tests have the other states of the tables: empty, full, drained, and under a held snapshot.
func TestSystemPlansOnSmallTables(t *testing.T) {
	level.Slow(t)
	t.Parallel()
	p := newPlanTables(t)
	p.little = true
	p.checkFilled(t, smallRows)
	p.checkPlanModesDiffer(t)
	t.Run("all statements with stale statistics", p.checkAllStatementsStale)
	p.check(t, "functions", p.functionPlans())
	p.checkFeatures(t)
}

func (p *planTables) checkFilled(t *testing.T, rows int) {
	p.fillEmpty(t, rows)
	p.analyze(t)
	p.claim(t)
	p.analyzed = true
	p.checkAll(t, "analyzed")
}

// checkPlanModesDiffer is a control: the checks would miss generic plans if plan_cache_mode had no effect.
func (p *planTables) checkPlanModesDiffer(t *testing.T) {
	claim := p.eventPlans()["claim"]
	custom, generic := p.explain(t, claim, "force_custom_plan"), p.explain(t, claim, "force_generic_plan")
	require.NotContains(t, custom.String(), "ROW($1, $2)")
	require.Contains(t, generic.String(), "ROW($1, $2)")
}

var anID = uuid.MustParse("0190f3a0-0000-7000-8000-000000000000")

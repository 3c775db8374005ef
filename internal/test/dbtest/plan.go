package dbtest

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"slices"
	"strings"
	"testing"

	"github.com/jackc/pgx/v5"
	"github.com/jackc/pgx/v5/pgtype"
	"github.com/jackc/pgx/v5/pgxpool"
)

// CountPages returns what count measures on a warm connection. It calls count three times, in transactions that it rolls
// back, and returns the lowest result.
//
// A cold connection reads about 100 more pages to plan statements and fill its catalog cache. The first call warms it.
// Another test's migration can empty that cache again, even from another database, so two calls are not enough.
func CountPages(t testing.TB, pool *pgxpool.Pool, count func(tx pgx.Tx) int) int {
	t.Helper()
	conn, err := pool.Acquire(t.Context())
	if err != nil {
		t.Fatalf("dbtest: %v", err)
	}
	defer conn.Release()

	once := func() int {
		tx, err := conn.Begin(t.Context())
		if err != nil {
			t.Fatalf("dbtest: %v", err)
		}
		defer tx.Rollback(t.Context())

		return count(tx)
	}
	return min(once(), once(), once())
}

// Plan is a PostgreSQL query plan.
type Plan struct{ root PlanNode }

// PlanNode is a node of a plan. Its row, loop and page counts are 0 unless the statement was executed.
type PlanNode struct {
	Type     string     `json:"Node Type"`
	Role     string     `json:"Parent Relationship"`
	CTE      string     `json:"Subplan Name"`
	Relation string     `json:"Relation Name"`
	Alias    string     `json:"Alias"`
	Index    string     `json:"Index Name"`
	Cond     string     `json:"Index Cond"`
	TIDCond  string     `json:"TID Cond"`
	Rows     float64    `json:"Actual Rows"` // per loop
	Removed  float64    `json:"Rows Removed by Filter"`
	Loops    float64    `json:"Actual Loops"`
	Hit      int        `json:"Shared Hit Blocks"`
	Read     int        `json:"Shared Read Blocks"`
	Parts    []PlanNode `json:"Plans"`
}

// Explain plans a statement with the connection's current settings. It prepares the statement first, because a direct EXPLAIN
// with parameters uses a custom plan regardless of plan_cache_mode.
func Explain(ctx context.Context, conn *pgx.Conn, sql string, args ...any) (Plan, error) {
	return explain(ctx, conn, "costs off", sql, args)
}

// ExplainAnalyze is like Explain, but also executes the statement.
func ExplainAnalyze(ctx context.Context, conn *pgx.Conn, sql string, args ...any) (Plan, error) {
	return explain(ctx, conn, "analyze, buffers, costs off, timing off, summary off", sql, args)
}

func explain(ctx context.Context, conn *pgx.Conn, options, sql string, args []any) (p Plan, err error) {
	const name = "explained"
	prepared, err := conn.Prepare(ctx, name, sql)
	if err != nil {
		return p, err
	}
	defer func() { err = errors.Join(err, conn.Deallocate(ctx, name)) }()

	values, err := literals(conn.TypeMap(), prepared.ParamOIDs, args)
	if err != nil {
		return p, err
	}

	execute := "explain (" + options + ", format json) execute " + name + values
	var text string
	if err = conn.QueryRow(ctx, execute, pgx.QueryExecModeSimpleProtocol).Scan(&text); err != nil {
		return p, err
	}

	var roots []struct{ Plan PlanNode }
	if err = json.Unmarshal([]byte(text), &roots); err != nil {
		return p, err
	}
	return Plan{roots[0].Plan}, nil
}

// literals formats args as the parameter list of EXECUTE. They must not contain quotes.
func literals(types *pgtype.Map, oids []uint32, args []any) (string, error) {
	if len(args) == 0 {
		return "", nil
	}

	all := make([]string, len(args))
	for i, arg := range args {
		text, err := types.Encode(oids[i], pgtype.TextFormatCode, arg, []byte{}) // with nil, "" would look like NULL
		if err != nil {
			return "", fmt.Errorf("parameter %d: %w", i+1, err)
		}

		all[i] = "null"
		if text != nil {
			all[i] = "'" + string(text) + "'"
		}
	}

	return "(" + strings.Join(all, ", ") + ")", nil
}

// String summarizes the plan, one node per line.
func (p Plan) String() string {
	var b strings.Builder
	p.root.write(&b, 0)
	return b.String()
}

// Scans returns the nodes that read tables.
func (p Plan) Scans() (scans []PlanNode) {
	p.root.each(func(n *PlanNode) {
		if n.scans() {
			scans = append(scans, *n)
		}
	})
	return scans
}

// Reads returns the sorted, distinct access paths: an index name, or a scan type and table.
func (p Plan) Reads() (reads []string) {
	for _, n := range p.Scans() {
		reads = append(reads, n.By())
	}
	slices.Sort(reads)
	return slices.Compact(reads)
}

// Sorts counts the nodes that sort rows from a table. It ignores sorts of rows that the statement generated,
// which are already in memory.
func (p Plan) Sorts() (sorts int) {
	p.root.each(func(n *PlanNode) {
		if strings.HasSuffix(n.Type, "Sort") && n.feeds() {
			sorts++
		}
	})
	return sorts
}

// Pages returns the number of shared buffers that the statement accessed. See [CountPages].
func (p Plan) Pages() (most int) {
	p.root.each(func(n *PlanNode) { most = max(most, n.Hit+n.Read) })
	return most
}

// By returns the scan's index, or else its type and table.
func (n *PlanNode) By() string {
	if n.Index != "" {
		return n.Index
	}
	return n.Type + " on " + n.Relation
}

// Bound returns the index or TID condition that limits the scan.
func (n *PlanNode) Bound() string { return n.Cond + n.TIDCond }

// Looked returns the number of rows that the scan examined in all its loops.
func (n *PlanNode) Looked() int { return int((n.Rows + n.Removed) * n.Loops) }

func (n *PlanNode) scans() bool { return n.Relation != "" && strings.HasSuffix(n.Type, "Scan") }

func (n *PlanNode) each(do func(n *PlanNode)) {
	do(n)
	for i := range n.Parts {
		n.Parts[i].each(do)
	}
}

// feeds reports whether the node's rows come from a table scan, ignoring InitPlans and SubPlans.
func (n *PlanNode) feeds() bool {
	if n.scans() {
		return true
	}
	return slices.ContainsFunc(n.Parts, func(part PlanNode) bool {
		return part.Role != "InitPlan" && part.Role != "SubPlan" && part.feeds()
	})
}

func (n *PlanNode) write(b *strings.Builder, depth int) {
	b.WriteString(strings.Repeat("  ", depth))
	if n.CTE != "" {
		b.WriteString(n.CTE + ": ")
	}

	b.WriteString(n.Type)
	if n.Relation != "" {
		fmt.Fprintf(b, " %s of %s %s", n.Index, n.Relation, n.Alias)
	}

	if cond := n.Bound(); cond != "" {
		b.WriteString(" by " + cond)
	}

	fmt.Fprintf(b, " (%g + %g rows, %g loops, %d pages)\n", n.Rows, n.Removed, n.Loops, n.Hit+n.Read)
	for i := range n.Parts {
		n.Parts[i].write(b, depth+1)
	}
}

package schema

import (
	"go/ast"
	"go/parser"
	"go/token"
	"io/fs"
	"os"
	"regexp"
	"strconv"
	"strings"
	"testing"

	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"
)

// sqlText matches a string literal that starts an SQL statement.
var sqlText = regexp.MustCompile(`(?is)^[\s(]*(with\s+\w+ as|select\s|insert\s+into|update\s+\S+\s+(\w+\s+)?set|delete\s+from|` +
	`(create|drop|alter)\s+(table|schema|role|index|function|view|database)|grant\s|revoke\s|set\s+(local\s|\w+\s*(=|to))|listen\s|notify\s)`)

const walks = "walks through indexes, of which all parts are constants"

// joined lists, by file, how often SQL is built from parts and why that is safe. All other SQL must be a constant with
// parameters.
var joined = map[string]struct {
	times int
	why   string
}{
	"internal/store/schema/schema.go":       {1, "Quote"},
	"internal/store/store.go":               {1, "expand, which quotes; the parts are constants and numbers of states"},
	"internal/store/citus.go":               {2, "constants that rewrite our own statements"},
	"internal/store/unit.go":                {2, "constants, and a Lock, which is a constant with schema.Quote"},
	"internal/store/list.go":                {1, "constant parts, chosen by the filters, and index scans"},
	"internal/store/failures.go":            {1, walks},
	"internal/store/requests.go":            {1, "constants"},
	"internal/store/budgets.go":             {2, "constants"},
	"internal/store/replay.go":              {2, "constants"},
	"internal/store/settle.go":              {1, "constants"},
	"internal/store/processes.go":           {1, "constants"},
	"internal/store/tenant_limits.go":       {1, "constants"},
	"internal/store/erase.go":               {1, walks},
	"internal/store/recipients.go":          {4, walks},
	"internal/store/channels.go":            {1, walks},
	"internal/store/diagnosis.go":           {6, "constant conditions, and index scans"},
	"internal/store/redrive.go":             {2, "a constant, and index scans"},
	"internal/store/background_redrives.go": {2, walks},
	"internal/store/stats.go":               {3, "constants, and index scans"},
	"internal/store/parked_events.go":       {2, "parts that are constants, by which filters there are"},
	"internal/store/simulated_time.go":      {7, "expand, which quotes, and constants"},
	"internal/store/hooks.go":               {2, "constants"},
	"internal/store/leases.go":              {1, "constants"},
	"internal/store/reports.go":             {1, walks},
	"internal/store/report_owners.go":       {1, walks},
	"internal/store/deliveries.go":          {1, "constants"},
	"internal/store/suppressions.go":        {3, "constants, and constant conditions with numbered parameters"},
	"internal/store/claim.go":               {1, "lists of constant expressions"},
	"internal/store/tenant_keys.go":         {3, "expand, which quotes, and schema.Quote for a role"},
	"internal/store/groups.go":              {1, "a constant"},
	"internal/store/fallbacks.go":           {1, "constants"},
	"internal/store/retry_time.go":          {1, "constants"},
	"internal/store/tenant_admissions.go":   {1, "constants"},
	"internal/store/notifications.go":       {1, "constants"},
	"internal/store/opt_outs.go":            {2, "constants"},
	"users/declare.go":                      {1, "constants"},
	"users/client.go":                       {1, "schema.Quote"},
	"notifyqtest/schema.go":                 {1, "schema.Quote"},
	"internal/dev/demo/provider.go":         {3, "schema.Quote"},
	"internal/dev/demo/receiver.go":         {3, "schema.Quote"},
	"internal/dev/demo/foreign.go":          {2, "schema.Quote"},
	"internal/dev/devdb/cache.go":           {1, "a constant role name and a generated password"},
	"migrate/migrate.go":                    {1, "schema.Quote"},
	"migrate/script.go":                     {1, "schema.Quote, and our own migrations"},
	"migrate/restore.go":                    {2, "schema.Quote, and a validated schema name"},
	"migrate/steps.go":                      {1, "schema.Quote"},
	"migrate/citus.go":                      {1, "schema.Quote"},
	"migrate/files.go":                      {3, "schema.Quote, and our own migrations"},
	"migrate/privileges.go":                 {3, "schema.Quote, and a validated schema name"},
	"migrate/grants.go":                     {5, "schema.Quote, and the driver's for a role, which may have any name"},
	"cmd/internal/app/migrate.go":           {1, "it is printed"},
}

// runsNowhere lists the directories of examples, benchmarks and test support.
var runsNowhere = map[string]bool{"examples": true, "internal/test/browser": true, "internal/test/bench": true, "internal/test/faults": true, "internal/test/dbtest": true, "testdata": true}

// SQL is built only from constants and from names that Quote has quoted. No other statement may be concatenated or formatted.
func TestDynamicSQLIsBuiltInFewPlaces(t *testing.T) {
	t.Parallel()
	found := map[string][]string{}
	root := os.DirFS("../../..")
	err := fs.WalkDir(root, ".", func(path string, d fs.DirEntry, err error) error {
		switch {
		case err != nil:
			return err
		case d.IsDir() && strings.HasPrefix(d.Name(), ".") && path != ".", d.IsDir() && runsNowhere[path]:
			return fs.SkipDir
		case d.IsDir() || !strings.HasSuffix(path, ".go") || strings.HasSuffix(path, "_test.go"):
			return nil
		}
		text, err := fs.ReadFile(root, path)
		if err != nil {
			return err
		}
		files := token.NewFileSet()
		file, err := parser.ParseFile(files, path, text, 0)
		if err != nil {
			return err
		}
		ast.Inspect(file, func(n ast.Node) bool {
			if joinsSQL(n) {
				found[path] = append(found[path], files.Position(n.Pos()).String())
				return false
			}
			return true
		})
		return nil
	})
	require.NoError(t, err)
	for path, places := range found {
		assert.Len(t, places, joined[path].times, "%q: %s", places, joined[path].why)
	}
	for path := range joined {
		require.NotEmpty(t, found[path], "%s is listed for nothing", path)
	}
}

// joinsSQL reports whether n is a concatenation or call that combines SQL with a part that is not constant.
func joinsSQL(n ast.Node) bool {
	switch n := n.(type) {
	case *ast.BinaryExpr:
		return n.Op == token.ADD && isSQL(leftmost(n)) && !constantSum(n)
	case *ast.CallExpr:
		name := ""
		switch f := n.Fun.(type) {
		case *ast.SelectorExpr:
			name = f.Sel.Name
		case *ast.Ident:
			name = f.Name
		}
		switch name {
		case "Sprintf", "Appendf", "Fprintf", "Replace", "ReplaceAll", "WriteString", "expand":
			return len(n.Args) > 0 && anySQL(n.Args)
		}
	}
	return false
}

func anySQL(args []ast.Expr) bool {
	for _, a := range args {
		if isSQL(a) {
			return true
		}
	}
	return false
}

// isSQL recognizes literals by their first words, and the store's constants by their names.
func isSQL(e ast.Expr) bool {
	switch e := e.(type) {
	case *ast.BasicLit:
		text, err := strconv.Unquote(e.Value)
		return e.Kind == token.STRING && err == nil && sqlText.MatchString(text)
	case *ast.Ident:
		return strings.HasSuffix(e.Name, "SQL") || e.Name == "sql"
	default:
		return false
	}
}

func leftmost(e ast.Expr) ast.Expr {
	for {
		sum, ok := e.(*ast.BinaryExpr)
		if !ok {
			return e
		}
		e = sum.X
	}
}

// constantSum reports whether e concatenates only literals and known constants, such as column lists.
func constantSum(e ast.Expr) bool {
	switch e := e.(type) {
	case *ast.BinaryExpr:
		return constantSum(e.X) && constantSum(e.Y)
	case *ast.BasicLit:
		return true
	case *ast.SelectorExpr:
		pkg, ok := e.X.(*ast.Ident)
		return ok && pkg.Name == "store" && constantSum(e.Sel)
	case *ast.Ident:
		return strings.HasSuffix(e.Name, "SQL") || strings.HasSuffix(e.Name, "Columns") || e.Name == "notifyChannel"
	default:
		return false
	}
}

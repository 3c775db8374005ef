package store

import (
	"io/fs"
	"os"
	"regexp"
	"strings"
	"testing"

	"github.com/jackc/pgx/v5"
	"github.com/stretchr/testify/require"

	"github.com/notifyq/notifyq/internal/test/dbtest"
)

// outcomeInsert matches an insert into the outcomes table with any schema prefix, and captures its column list.
var outcomeInsert = regexp.MustCompile(`(?i)insert\s+into\s+[^(]*?notification_outcomes\b[^(]*(?:\(([^)]*)\))?`)

func insertedColumns(match []string) []string {
	return strings.Fields(strings.ReplaceAll(match[1], ",", " "))
}

func TestOutcomeTemplateListsEveryColumn(t *testing.T) {
	t.Parallel()
	db := dbtest.New(t)
	const sql = `select attname::text from pg_attribute where attrelid = $1::text::regclass and attnum > 0 and not attisdropped`
	inTable, err := collect(t.Context(), db.Pool, sql, []any{db.Schema + ".notification_outcomes"}, pgx.RowTo[string])
	require.NoError(t, err)
	listed := []string{"repeated_at"} // it is set only after the job has ended
	for _, c := range outcomeColumns {
		listed = append(listed, c.name)
	}
	require.ElementsMatch(t, inTable, listed)
}

// Only a migration can change an SQL function. This test fails until one gives it a column that the template has gained.
func TestSQLFunctionsFillTheColumnsOfTheOutcomeTemplate(t *testing.T) {
	t.Parallel()
	db := dbtest.New(t)
	const sql = `select proname::text, prosrc from pg_proc where pronamespace = $1::text::regnamespace`
	functions, err := collect(t.Context(), db.Pool, sql, []any{db.Schema}, pgx.RowToStructByPos[struct{ Name, Body string }])
	require.NoError(t, err)
	template := ending{set: outcomeValues{"status": `{cancelled}`, "reason": `'any'`}}.ctes()
	want := insertedColumns(outcomeInsert.FindStringSubmatch(template))
	var enders []string
	for _, f := range functions {
		for _, insert := range outcomeInsert.FindAllStringSubmatch(f.Body, -1) {
			require.ElementsMatch(t, want, insertedColumns(insert), f.Name)
			enders = append(enders, f.Name)
		}
	}
	require.Equal(t, []string{"cancel_jobs"}, enders)
}

func TestOnlyTheTemplateInsertsOutcomes(t *testing.T) {
	t.Parallel()
	root := os.DirFS("../..")
	var found []string
	err := fs.WalkDir(root, ".", func(path string, d fs.DirEntry, err error) error {
		switch {
		case err != nil:
			return err
		case d.IsDir() && (path == "internal/test" || path != "." && strings.HasPrefix(d.Name(), ".")): // fixtures may insert outcomes
			return fs.SkipDir
		case d.IsDir() || !strings.HasSuffix(path, ".go") || strings.HasSuffix(path, "_test.go"):
			return nil
		}
		source, err := fs.ReadFile(root, path)
		if text := string(source); strings.Contains(text, "notification_outcomes") {
			for range outcomeInsert.FindAllString(text, -1) {
				found = append(found, path)
			}
		}
		return err
	})
	require.NoError(t, err)
	// The second is endStatelessSQL, which has no queue row to end.
	require.Equal(t, []string{"internal/store/end.go", "internal/store/end.go"}, found, "build the statement from an ending")
}

func TestEndingRejectsAnUnknownColumn(t *testing.T) {
	t.Parallel()
	require.Panics(t, func() { ending{set: outcomeValues{"error": ``}}.ctes() })
}

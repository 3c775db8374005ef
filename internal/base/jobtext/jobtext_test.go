package jobtext

import (
	"os"
	"regexp"
	"strings"
	"testing"

	"github.com/stretchr/testify/require"
)

// The SQL that keeps free text out of events, and erases addresses from it, must tell a fixed reason from such text.
func TestStatementsKnowEveryFixedReason(t *testing.T) {
	t.Parallel()
	find := func(path, pattern string) []string {
		file, err := os.ReadFile("../../../" + path)
		require.NoError(t, err)
		list := regexp.MustCompile(pattern).FindSubmatch(file)
		require.NotNil(t, list, path)
		return regexp.MustCompile(`\w+`).FindAllString(string(list[1]), -1)
	}
	inEvents := find("internal/store/statements.sql", `when r\.reason in \(([^)]*)\) then r\.reason else 'skipped'`)
	neverErased := find("migrate/functions/erasure.sql", `o\.reason <> all \('\{(.*)\}'\)`)
	for reason := range reasons {
		if strings.Contains(reason, " ") || reason == "skipped" || reason == "read" { // with an error code, or from Skip
			continue
		}
		require.Contains(t, inEvents, reason, "add it to eventReasonSQL in internal/store/requests.go")
		if strings.Contains(reason, "_") { // erasure ignores plain words
			require.Contains(t, neverErased, reason, "add it to the list in migrate/functions/erasure.sql, with a migration")
		}
	}
	for _, reason := range append(inEvents, neverErased...) {
		require.Contains(t, reasons, reason)
	}
}

package httpapi_test

import (
	"encoding/json"
	"maps"
	"os"
	"path/filepath"
	"regexp"
	"slices"
	"strings"
	"testing"

	"github.com/danielgtaylor/huma/v2"
	"github.com/stretchr/testify/require"

	"github.com/notifyq/notifyq/internal/test/level"
)

// inSources returns the distinct first submatches of pattern in the files, except tests, that match the globs.
func inSources(t *testing.T, pattern string, globs ...string) []string {
	t.Helper()
	found := map[string]bool{}
	for _, glob := range globs {
		names, err := filepath.Glob(glob)
		require.NoError(t, err)
		for _, name := range slices.DeleteFunc(names, func(name string) bool { return strings.HasSuffix(name, "_test.go") }) {
			text, err := os.ReadFile(name)
			require.NoError(t, err)
			for _, match := range regexp.MustCompile(pattern).FindAllStringSubmatch(string(text), -1) {
				found[match[1]] = true
			}
		}
	}
	return slices.Sorted(maps.Keys(found))
}

func schemaErrors(t *testing.T, registry huma.Registry, s *huma.Schema, text string) []error {
	t.Helper()
	var value any
	require.NoError(t, json.Unmarshal([]byte(text), &value))
	result := &huma.ValidateResult{}
	huma.Validate(registry, s, huma.NewPathBuffer(nil, 0), huma.ModeReadFromServer, value, result)
	return result.Errors
}

func TestDocumentListsEveryErrorCodeAndAllowsNewOnes(t *testing.T) {
	level.Slow(t)
	t.Parallel()
	s := serve(t, nil)
	registry := s.serves.OpenAPI().Components.Schemas
	known := registry.Map()["ProblemCode"]
	used := inSources(t, `(?:\b[cC]ode(?:[A-Z]\w*)? *[=:] |statusError\{http\.\w+, )"([a-z_]+)"`,
		"*.go", "../internal/server/*/*.go", "../reports/errors.go", "../reports/body.go", "../cmd/internal/app/receiver.go")
	require.ElementsMatch(t, used, known.Enum, "update problemCodes in problem.go")

	var described []string
	for _, row := range inSources(t, "(?m)^\\| ([45]\\d\\d \\| [^|]+) \\|", "../docs/reference/http-api.md") {
		status, codes, _ := strings.Cut(row, " | ")
		for code := range strings.FieldsSeq(codes) {
			require.Contains(t, known.Description, code+" ("+status+")")
			described = append(described, strings.Trim(code, "`"))
		}
	}
	require.Subset(t, described, used, "update docs/reference/http-api.md")

	future := strings.Replace(s.get(t, "/nothing").body, "not_found", "from_the_future", 1)
	require.Empty(t, schemaErrors(t, registry, registry.Map()["Problem"], future))
}

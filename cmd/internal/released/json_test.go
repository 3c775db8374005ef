package released_test

import (
	"encoding/json"
	"regexp"
	"strings"
	"testing"

	"github.com/stretchr/testify/require"
)

// formats names the string formats that programs parse.
var formats = map[string]*regexp.Regexp{
	"uuid":      regexp.MustCompile(`^[0-9a-f]{8}(-[0-9a-f]{4}){3}-[0-9a-f]{12}$`),
	"date":      regexp.MustCompile(`^\d{4}-\d\d-\d\d$`),
	"date-time": regexp.MustCompile(`^\d{4}-\d\d-\d\dT\d\d:\d\d:\d\d(\.\d+)?(Z|[+-]\d\d:\d\d)$`),
}

// addLines records the members and types of output that has one JSON value per line.
func (s surface) addLines(t *testing.T, name, output string) {
	t.Helper()
	var values []any
	for line := range strings.Lines(output) {
		var value any
		require.NoError(t, json.Unmarshal([]byte(line), &value), "%s: %s", name, line)
		values = append(values, value)
	}
	require.NotEmpty(t, values, "%s printed nothing", name)
	s.addValues(name, values)
}

// addValues records the types of several samples of one value. A member that some samples lack is optional.
func (s surface) addValues(name string, samples []any) {
	members, objects := map[string][]any{}, 0
	var items []any
	for _, sample := range samples {
		switch sample := sample.(type) {
		case nil:
			s.add(name, "nullable")
		case bool:
			s.add(name, "boolean")
		case float64:
			s.add(name, "number")
		case string:
			s.add(name, "string")
			for format, pattern := range formats {
				if pattern.MatchString(sample) {
					s.add(name, format)
				}
			}
		case []any:
			s.add(name, "array")
			items = append(items, sample...)
		case map[string]any:
			s.add(name, "object")
			objects++
			for member, value := range sample {
				members[member] = append(members[member], value)
			}
		}
	}
	if items != nil {
		s.addValues(name+"[]", items)
	}
	for member, values := range members {
		s.addValues(name+"."+member, values)
		if len(values) < objects {
			s.add(name+"."+member, "optional")
		}
	}
}

func TestJSONSamplesDetermineTypesAndOmissions(t *testing.T) {
	t.Parallel()
	found := make(surface)
	found.addLines(t, "x", `{"a":"2026-01-02","b":[{"c":1},{}]}`+"\n"+`{"a":null}`)
	require.Equal(t, "x: object\nx.a: date, nullable, string\nx.b: array, optional\nx.b[]: object\nx.b[].c: number, optional\n", found.String())
}

package scrape

import (
	"slices"
	"strings"
	"testing"

	"github.com/stretchr/testify/require"
)

// FuzzAccept checks that JSON is served only if named, regardless of order or how values are split across headers.
func FuzzAccept(f *testing.F) {
	for _, accept := range []string{
		"", "*/*", "application/json", "Application/JSON; charset=utf-8", "text/plain;q=0.1,application/json;q=0.2", "application/json;q=NaN",
		"application/openmetrics-text;version=1.0.0;q=0.5,text/plain;version=0.0.4;q=0.3,*/*;q=0.1", "application/json;q=1e-400;Q=0,,;=",
	} {
		f.Add(accept)
	}
	f.Fuzz(func(t *testing.T, accept string) {
		parts := strings.Split(accept, ",")
		for _, part := range parts {
			_, parameters, _ := strings.Cut(part, ";")
			q := parseQuality(parameters)
			require.True(t, q >= 0 && q <= 1, "%v", q)
		}
		wantsJSON := prefersJSON([]string{accept})
		require.Equal(t, wantsJSON, prefersJSON(parts))
		slices.Reverse(parts)
		require.Equal(t, wantsJSON, prefersJSON(parts))
		if !strings.Contains(strings.ToLower(accept), "application/json") {
			require.False(t, wantsJSON)
		}
		require.True(t, prefersJSON([]string{accept, "application/json"}), "nothing is wanted more")
		require.False(t, prefersJSON([]string{strings.ReplaceAll(accept, "/", ""), "text/plain", "application/json;q=0.9"}))
	})
}

package console

import (
	"slices"
	"strings"
)

// PostRoutes returns the patterns of all POST routes, in order.
func PostRoutes() []string {
	var patterns []string
	for pattern := range new(site).routes() {
		if strings.HasPrefix(pattern, "POST ") {
			patterns = append(patterns, pattern)
		}
	}

	slices.Sort(patterns)
	return patterns
}

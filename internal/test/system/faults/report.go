//go:build linux

package main

import (
	"cmp"
	"fmt"
	"maps"
	"slices"
	"strings"
	"time"
)

// shown is the number of violations printed per kind. The rest are only counted.
const shown = 10

// report is the outcome of a run.
type report struct {
	Figures    map[string]map[string]int // by subject and category
	Worst      map[string]time.Duration
	Violations map[string][]string // by kind
	Diary      *diary              // set in runs with a provider incident
	Rate       *rate               // set in runs with -poisoned
}

func (r *report) count(what, sort string, n int) {
	if r.Figures == nil {
		r.Figures = map[string]map[string]int{}
	}
	if r.Figures[what] == nil {
		r.Figures[what] = map[string]int{}
	}
	r.Figures[what][sort] += n
}

func (r *report) worst(what string, took time.Duration) {
	if r.Worst == nil {
		r.Worst = map[string]time.Duration{}
	}
	r.Worst[what] = max(r.Worst[what], took)
}

func (r *report) violate(kind, format string, args ...any) {
	if r.Violations == nil {
		r.Violations = map[string][]string{}
	}
	r.Violations[kind] = append(r.Violations[kind], fmt.Sprintf(format, args...))
}

func (r *report) String() string {
	var text strings.Builder
	for _, what := range slices.Sorted(maps.Keys(r.Figures)) {
		sorts := r.Figures[what]
		names := slices.Sorted(maps.Keys(sorts))
		slices.SortStableFunc(names, func(a, b string) int { return cmp.Compare(sorts[b], sorts[a]) })
		parts := make([]string, len(names))

		for i, name := range names {
			parts[i] = fmt.Sprintf("%d %s", sorts[name], name)
		}
		fmt.Fprintf(&text, "%s: %s\n", what, strings.Join(parts, ", "))
	}

	for _, what := range slices.Sorted(maps.Keys(r.Worst)) {
		fmt.Fprintf(&text, "at most %.1f s %s\n", r.Worst[what].Seconds(), what)
	}

	for _, kind := range slices.Sorted(maps.Keys(r.Violations)) {
		all := r.Violations[kind]
		fmt.Fprintf(&text, "VIOLATED, %s: %d\n", kind, len(all))
		for _, violation := range all[:min(shown, len(all))] {
			text.WriteString("  " + violation + "\n")
		}
	}

	return text.String()
}

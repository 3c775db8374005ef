package main

import (
	"fmt"
	"io"
	"maps"
	"slices"
	"strings"
	"time"
)

// comparison holds one contender's results for two builds.
type comparison struct {
	measurement
	contender contender
	rounds    []pair
}

// pair holds both builds' figures for one round.
type pair struct {
	This  figures `json:"this"`
	Other figures `json:"other"`
}

// compared summarizes one figure for both builds.
type compared struct {
	This   float64 `json:"this"`   // the median
	Other  float64 `json:"other"`  // the median
	Better string  `json:"better"` // the side of 1 on which the ratio favors this build
	Ratio  *spread `json:"ratio"`  // this / other, over the rounds in which neither was 0; null if there are none
}

func (c *comparison) compare(figure string) compared {
	var this, other, ratios []float64
	for _, p := range c.rounds {
		this = append(this, p.This[figure])
		other = append(other, p.Other[figure])
		if p.This[figure] != 0 && p.Other[figure] != 0 {
			ratios = append(ratios, p.This[figure]/p.Other[figure])
		}
	}
	return compared{median(this), median(other), better(figure), spreadOf(ratios)}
}

// better returns which ratios favor this build: higher is better for rates, and lower for times, memory and per-job costs.
func better(figure string) string {
	if (strings.HasSuffix(figure, "/s") && figure != idleTrips) || figure == "jobs" || strings.HasSuffix(figure, backlogShare) {
		return "above 1"
	}
	return "below 1"
}

// figures returns the names of the figures that both builds report, with the primary one first.
func (c *comparison) figures() []string {
	out := []string{c.figure}
	for _, name := range slices.Sorted(maps.Keys(c.rounds[0].This)) {
		if _, both := c.rounds[0].Other[name]; both && name != c.figure {
			out = append(out, name)
		}
	}
	return out
}

// legend explains what print writes.
const legend = `this / other is the median of the per-round ratios. For throughput, a ratio above 1 means that this build is better.
For latency, CPU, memory and other costs, a ratio below 1 is better.`

func (c *comparison) print(w io.Writer) {
	fmt.Fprintf(w, "\n%s: %s; %s, rounds: %d\n", c.name, c.what, c.contender.name, len(c.rounds))
	fmt.Fprintf(w, "  %-20s %10s %10s   %-12s   %-9s   %-17s   %s\n", "", "this", "other", "this / other", "better if", "lowest to highest", "quartiles")

	for _, figure := range c.figures() {
		f := c.compare(figure)
		fmt.Fprintf(w, "  %-20s %10s %10s", figure, number(f.This), number(f.Other))

		if r := f.Ratio; r != nil {
			all := fmt.Sprintf("%.2f to %.2f", r.Lowest, r.Highest)
			fmt.Fprintf(w, "   %-12.2f   %-9s   %-17s   %.2f to %.2f", r.Median, f.Better, all, r.LowerQuartile, r.UpperQuartile)
		}
		fmt.Fprintln(w)
	}
}

// writeComparisons writes the summary and every round's figures as JSON.
func writeComparisons(path string, at conditions, otherGo string, all []*comparison) error {
	type measured struct {
		Name      string              `json:"name"`
		What      string              `json:"what"`
		Contender string              `json:"contender"`
		Figure    string              `json:"figure"`
		Compared  map[string]compared `json:"compared"`
		Rounds    []pair              `json:"rounds"`
	}

	out := struct {
		At          time.Time  `json:"at"`
		Conditions  conditions `json:"conditions"`
		OtherGo     string     `json:"otherGo"`
		Comparisons []measured `json:"comparisons"`
	}{At: time.Now().UTC(), Conditions: at, OtherGo: otherGo}

	for _, c := range all {
		m := measured{c.name, c.what, c.contender.name, c.figure, make(map[string]compared), c.rounds}
		for _, figure := range c.figures() {
			m.Compared[figure] = c.compare(figure)
		}
		out.Comparisons = append(out.Comparisons, m)
	}

	return writeFile(path, out)
}

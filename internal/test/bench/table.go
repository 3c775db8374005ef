package main

import (
	"cmp"
	"encoding/json"
	"fmt"
	"io"
	"maps"
	"os"
	"slices"
	"strings"
	"time"
)

// median returns the median of one figure over the rounds.
func (r *result) median(contender, figure string) float64 {
	var all []float64
	for _, f := range r.rounds[contender] {
		all = append(all, f[figure])
	}
	return median(all)
}

// print writes the medians and their ratios.
func (r *result) print(w io.Writer) {
	fmt.Fprintf(w, "\n%s: %s\n", r.name, r.what)
	if r.table {
		r.printTable(w)
	} else {
		r.printContenders(w)
	}

	for _, t := range r.targets {
		if line := r.judge(t); line != "" {
			fmt.Fprintln(w, "  "+line)
		}
	}
}

// printContenders prints a line for each contender, with the primary figure first.
func (r *result) printContenders(w io.Writer) {
	for _, c := range r.contenders {
		rounds := r.rounds[c.name]
		if len(rounds) == 0 {
			continue
		}

		var rest []string
		for _, figure := range slices.Sorted(maps.Keys(rounds[0])) {
			if figure != r.figure {
				rest = append(rest, number(r.median(c.name, figure))+" "+figure)
			}
		}

		fmt.Fprintf(w, "  %-34s %10s %s   (%s)\n", c.name, number(r.median(c.name, r.figure)), r.figure, strings.Join(rest, ", "))
	}
}

// printTable prints a column for each contender and a row for each figure.
func (r *result) printTable(w io.Writer) {
	fmt.Fprintf(w, "  %-34s", "")
	for _, c := range r.contenders {
		fmt.Fprintf(w, " %10s", c.name)
	}

	fmt.Fprintln(w)
	for _, figure := range slices.Sorted(maps.Keys(r.rounds[r.contenders[0].name][0])) {
		fmt.Fprintf(w, "  %-34s", figure)
		for _, c := range r.contenders {
			fmt.Fprintf(w, " %10s", number(r.median(c.name, figure)))
		}
		fmt.Fprintln(w)
	}
}

// judge returns a line that compares the result with a target, or "" if a ratio cannot be computed.
func (r *result) judge(t target) string {
	of := t.of
	if of == "" {
		of = r.contenders[0].name
	}

	if t.to == "" {
		got := r.median(of, t.figure)
		if t.atLeast > 0 {
			return fmt.Sprintf("%s: %s %s, target at least %s%s", of, number(got), t.figure, number(t.atLeast), missed(got < t.atLeast))
		}
		return fmt.Sprintf("%s: %s %s, target at most %s%s", of, number(got), t.figure, number(t.atMost), missed(got > t.atMost))
	}

	figure := cmp.Or(t.figure, r.figure)
	mine := r.median(of, figure)
	other := r.median(t.to, figure)
	if other == 0 || mine == 0 {
		return ""
	}

	ratio := mine / other
	name := of + " / " + t.to
	if t.figure != "" {
		name += ", " + t.figure
	}

	if t.atMost > 0 {
		return fmt.Sprintf("%s: %.2f, target at most %.2f%s", name, ratio, t.atMost, missed(ratio > t.atMost))
	}

	if r.least {
		ratio = other / mine
	}

	return fmt.Sprintf("%s: %.2f, target at least %.2f%s", name, ratio, t.atLeast, missed(ratio < t.atLeast))
}

func missed(yes bool) string {
	if yes {
		return "   MISSED"
	}
	return ""
}

// number formats v compactly: 45,678 or 0.0123.
func number(v float64) string {
	switch {
	case v == 0:
		return "0"
	case v < 1:
		return fmt.Sprintf("%.3g", v)
	case v < 100:
		return fmt.Sprintf("%.1f", v)
	}

	digits := fmt.Sprintf("%.0f", v)
	for i := len(digits) - 3; i > 0; i -= 3 {
		digits = digits[:i] + "," + digits[i:]
	}
	return digits
}

// writeJSON writes the figures of every round.
func writeJSON(path string, at conditions, results []*result) error {
	type measured struct {
		Name   string               `json:"name"`
		What   string               `json:"what"`
		Figure string               `json:"figure"`
		Rounds map[string][]figures `json:"rounds"`
	}

	out := struct {
		At           time.Time  `json:"at"`
		Conditions   conditions `json:"conditions"`
		Measurements []measured `json:"measurements"`
	}{At: time.Now().UTC(), Conditions: at}

	for _, r := range results {
		out.Measurements = append(out.Measurements, measured{r.name, r.what, r.figure, r.rounds})
	}

	return writeFile(path, out)
}

func writeFile(path string, content any) error {
	text, err := json.MarshalIndent(content, "", "  ")
	if err != nil {
		return err
	}
	return os.WriteFile(path, append(text, '\n'), 0o644)
}

package main

import (
	"reflect"
	"strings"
	"testing"
)

func latencies(rounds ...pair) *comparison {
	return &comparison{measurement: measurement{name: "latency", figure: "p99 ms", least: true}, contender: contender{name: "notifyq"}, rounds: rounds}
}

func TestRatiosAreOfEachRound(t *testing.T) {
	// The machine was slow during the second round. The ratio of the medians would be 1.5, which no round had.
	c := latencies(
		pair{This: figures{"p99 ms": 2}, Other: figures{"p99 ms": 4}},
		pair{This: figures{"p99 ms": 30}, Other: figures{"p99 ms": 40}},
		pair{This: figures{"p99 ms": 6}, Other: figures{"p99 ms": 3}},
	)
	want := compared{This: 6, Other: 4, Better: "below 1", Ratio: &spread{0.5, 0.625, 0.75, 1.375, 2}}
	if got := c.compare("p99 ms"); !reflect.DeepEqual(got, want) {
		t.Errorf("%+v %+v, not %+v %+v", got, got.Ratio, want, want.Ratio)
	}
}

func TestNothingIsDividedByZero(t *testing.T) {
	c := latencies(
		pair{This: figures{"WAL bytes": 0}, Other: figures{"WAL bytes": 0}},
		pair{This: figures{"WAL bytes": 8}, Other: figures{"WAL bytes": 0}},
	)
	if got := c.compare("WAL bytes"); got.Ratio != nil || got.This != 4 || got.Other != 0 {
		t.Errorf("%+v", got)
	}
	c.rounds = append(c.rounds, pair{This: figures{"WAL bytes": 8}, Other: figures{"WAL bytes": 4}})
	if got := c.compare("WAL bytes").Ratio; got == nil || *got != (spread{2, 2, 2, 2, 2}) {
		t.Errorf("%+v", got)
	}
}

func TestBetterAgreesWithEveryMeasurement(t *testing.T) {
	for _, m := range measurements(options{}) {
		if lower := better(m.figure) == "below 1"; lower != m.least {
			t.Errorf("%s: %s is better if %s", m.name, m.figure, better(m.figure))
		}
	}
}

func TestPrintSaysWhatIsBetter(t *testing.T) {
	var text strings.Builder
	latencies(pair{This: figures{"p99 ms": 3, "new": 1}, Other: figures{"p99 ms": 4, "old": 1}}).print(&text)
	lines := strings.Split(strings.TrimSpace(text.String()), "\n")
	if len(lines) != 3 {
		t.Fatalf("figures that only one build has are printed:\n%s", text.String())
	}
	want := "p99 ms 3.0 4.0 0.75 below 1 0.75 to 0.75 0.75 to 0.75"
	if got := strings.Join(strings.Fields(lines[2]), " "); got != want {
		t.Errorf("%q, not %q", got, want)
	}
}

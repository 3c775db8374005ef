//go:build system

package store

import (
	"testing"
)

func TestSystemPlansOnFullTables(t *testing.T) {
	t.Parallel()
	newPlanTables(t).checkFilled(t, 1_000_000)
}

func TestSystemPlansOnDrainedTables(t *testing.T) {
	t.Parallel()
	for name, left := range map[string]int{"nothing left": 0, "one left": 1, "20 left": 20} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			checkDrained(t, 20_000, left)
		})
	}
}

func TestSystemPlansUnderAHeldSnapshot(t *testing.T) {
	t.Parallel()
	checkHeldSnapshot(t, 300_000)
}

package scenarios

import (
	"flag"
	"fmt"
	"testing"
)

const defaultSeeds = 112

var (
	firstSeed = flag.Uint64("scenarios.seed", 5, "the first seed")
	seedCount = flag.Uint64("scenarios.count", defaultSeeds, "the number of seeds")
)

func TestSystemGeneratedScenarios(t *testing.T) {
	var covered coverage
	t.Cleanup(func() {
		t.Log(&covered)
		if missed := covered.missedSituations(); len(missed) > 0 && covered.scenarios >= defaultSeeds {
			t.Errorf("no scenario reached these situations: %q", missed)
		}
	})
	// A new schema needs new query plans, and an old one has dead rows.
	seedsPerSchema := min(*seedCount/4+1, 100)
	for first, end := *firstSeed, *firstSeed+*seedCount; first < end; first += seedsPerSchema {
		last := min(first+seedsPerSchema, end) - 1
		t.Run(fmt.Sprintf("%d-%d", first, last), func(t *testing.T) {
			t.Parallel()
			playSeeds(t, first, last, &covered)
		})
	}
}

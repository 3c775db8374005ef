//go:build !race

package engine

import (
	"flag"
	"testing"

	"github.com/notifyq/notifyq/internal/test/level"
)

var simFull = flag.Bool("sim.full", false, "simulate the 14-hour outage at every size, which takes minutes")

func TestSystemGeneratedDays(t *testing.T) {
	level.Slow(t)
	t.Parallel()

	// TestGeneratedDays has the first ten days.
	simulateDays(t, level.Size[uint64](11, 1), level.Size(20, 300))
}

// Throttling in fleets of slow workers, invoices behind a broken campaign, hangs with two slots or a shared rate,
// RetryAfter for a whole scope, a tenant that hangs on only some calls, slow calls with one or two slots, and a new job
// next to its tenant's recovered destination.
func TestSystemDifficultDays(t *testing.T) {
	level.Slow(t)
	t.Parallel()
	for _, seed := range []uint64{5190, 4731, 2029, 2667, 1935, 2575, 6666, 1728, 4892, 5992, 6300, 202, 262, 881, 1030} {
		simulateDays(t, seed, 1)
	}
}

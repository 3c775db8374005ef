package timing

import (
	"sync"
	"time"
)

// Clock measures elapsed time on both the monotonic and the wall clock. Use it only to trigger a check against the
// database; base decisions on Time.Sub, which is monotonic. A nil Clock uses the system clocks. Tests create one to
// simulate wall clock jumps.
type Clock struct {
	mu    sync.Mutex
	steps []step
}

type step struct {
	at time.Time
	by time.Duration
}

// Step puts the wall clock forward, or back if by is negative.
func (c *Clock) Step(by time.Duration) {
	c.mu.Lock()
	defer c.mu.Unlock()
	c.steps = append(c.steps, step{at: time.Now(), by: by})
}

// Elapsed returns the larger of the monotonic and the wall clock difference. The monotonic clock may stop while the
// machine is suspended, and the wall clock may be set back.
func (c *Clock) Elapsed(from, to time.Time) time.Duration {
	monotonic := to.Sub(from)
	wall := to.Round(0).Sub(from.Round(0)) + c.stepsBetween(from, to) // Round(0) removes the monotonic reading
	return max(monotonic, wall)
}

// stepsBetween returns the sum of the simulated jumps between from and to.
func (c *Clock) stepsBetween(from, to time.Time) time.Duration {
	if c == nil {
		return 0
	}

	c.mu.Lock()
	defer c.mu.Unlock()

	var total time.Duration
	for _, s := range c.steps {
		if s.at.After(from) && !s.at.After(to) {
			total += s.by
		}
	}
	return total
}

package timing

import (
	"sync"
	"time"
)

// Clock measures on both clocks of the machine. It may make a process ask the database, and never decide: what does is measured
// by Time.Sub, on the monotonic clock. See DESIGN.md. Nil is the machine as it is; tests make one to step its wall clock.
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
	c.steps = append(c.steps, step{time.Now(), by})
}

// Elapsed is the larger of what the monotonic clock and the wall clock say has passed: the monotonic one may stand still
// while the machine sleeps, the wall clock may be set back.
func (c *Clock) Elapsed(from, to time.Time) time.Duration {
	return max(to.Sub(from), to.Round(0).Sub(from.Round(0))+c.stepped(from, to))
}

// stepped is by how much the wall clock was stepped in between.
func (c *Clock) stepped(from, to time.Time) (by time.Duration) {
	if c == nil {
		return 0
	}
	c.mu.Lock()
	defer c.mu.Unlock()
	for _, s := range c.steps {
		if s.at.After(from) && !s.at.After(to) {
			by += s.by
		}
	}
	return by
}

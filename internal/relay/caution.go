package relay

import (
	"time"

	"github.com/google/uuid"

	"github.com/notifyq/notifyq/internal/policy/breaker"
)

// caution is how carefully a relay sends to one receiver. In doubt, one event goes to it after each pause. A success ends that.
type caution struct {
	judge   breaker.Judge
	pauses  int       // that have begun since doubt arose; 0: there is none
	until   time.Time // the end of the last one
	opening breaker.Opening
}

func (c *caution) inDoubt() bool { return c.pauses > 0 }

// allows tells whether one more event may go to the receiver beside the active ones.
func (c *caution) allows(active int, now time.Time) bool {
	if c.inDoubt() {
		return !now.Before(c.until)
	}
	return c.opening.Allows(active)
}

// began notes that an event goes to it. The next pause begins with it and not with its end: if it hangs, it holds up no other.
func (c *caution) began(now time.Time, random func() float64) {
	if c.inDoubt() {
		c.pause(now, random)
	}
}

func (c *caution) pause(now time.Time, random func() float64) {
	c.until = now.Add(breaker.Usual.After(c.pauses, random()))
	c.pauses++
}

// succeeded tells whether that ends a doubt. active are on their way yet, and most may be at best.
func (c *caution) succeeded(now time.Time, active, most int) (ended bool) {
	c.judge.Succeeded()
	if !c.inDoubt() {
		c.opening.Succeeded(now, most)
		return false
	}
	c.pauses = 0
	c.opening.Begin(active, now)
	return true
}

func (c *caution) failed(id uuid.UUID, now time.Time, asksForLess bool, random func() float64) {
	if c.judge.Failed(id, now, asksForLess) && !c.inDoubt() {
		c.opening = breaker.Opening{}
		c.pause(now, random)
	}
}

// unproven tells that the receiver has not succeeded yet, or not since it failed.
func (c *caution) unproven() bool { return !c.judge.Trusted() || !c.judge.FailingSince().IsZero() }

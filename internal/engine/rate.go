package engine

import "time"

// rateWindow is short enough to be an acceptable wait behind earlier jobs or for the next claim.
const rateWindow = 100 * time.Millisecond

// rateCounter estimates the current throughput per window.
type rateCounter struct {
	since          time.Time // start of the current window
	current, total int       // counts in this window and the previous one
}

func (c *rateCounter) add(now time.Time) {
	c.advance(now)
	c.current++
}

// perWindow returns the larger of the current and previous counts, because the current window is incomplete.
func (c *rateCounter) perWindow(now time.Time) int {
	c.advance(now)
	return max(c.current, c.total)
}

func (c *rateCounter) advance(now time.Time) {
	switch passed := now.Sub(c.since); {
	case passed < rateWindow:
	case passed < 2*rateWindow:
		c.total, c.current, c.since = c.current, 0, c.since.Add(rateWindow)
	default:
		c.total, c.current, c.since = 0, 0, now
	}
}

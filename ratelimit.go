package notifyq

import (
	"fmt"
	"time"

	"github.com/notifyq/notifyq/internal/policy/ratelimit"
)

// RateLimit allows each recipient at most Max deliveries in any span of length Window, over all workers. Several limits
// hold together.
//
// What is counted are admissions, not successes: an attempt that failed has used its slot, and a retry of the same
// notification within the window keeps the slot it has. One whose worker died may have been delivered or not, so that it
// keeps its slot, and counts from its next attempt on. A notification that may not go now books a later slot and waits
// for it without using up an attempt; one of a higher priority that arrives later takes the next slot that nobody has
// booked.
//
// All workers on a schema should have the same limits. A lower limit holds from the next delivery on. After a higher
// one, what has booked keeps its slot, and the slots between are there for what comes later.
type RateLimit struct {
	// Max is at least 1 and at most 10,000.
	Max int
	// Window is at least 1 s and at most 31 days.
	Window time.Duration
	// Channel limits one channel; empty counts all channels together.
	Channel Channel
}

func (r RateLimit) validate(i int) error {
	field := func(name string) string { return fmt.Sprintf("RateLimits[%d].%s", i, name) }
	if r.Max < 1 || r.Max > 10_000 {
		return invalid(field("Max"), "must be between 1 and 10,000")
	}
	if r.Window < time.Second || r.Window > 31*24*time.Hour {
		return invalid(field("Window"), "must be between 1s and 744h")
	}
	if r.Channel != "" {
		return checkChannel(field("Channel"), r.Channel)
	}
	return nil
}

// newLimits is nil if nothing is limited.
func newLimits(configured []RateLimit) *ratelimit.Limits {
	limits := make([]ratelimit.Limit, len(configured))
	for i, c := range configured {
		limits[i] = ratelimit.Limit{Max: c.Max, Window: c.Window, Channel: string(c.Channel)}
	}
	return ratelimit.New(limits)
}

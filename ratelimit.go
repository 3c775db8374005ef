package notifyq

import (
	"fmt"
	"time"

	"github.com/notifyq/notifyq/internal/action"
	"github.com/notifyq/notifyq/internal/policy/ratelimit"
)

// RateLimit allows each recipient at most Max attempts in any sliding Window, across all workers. Configure the same
// limits on every worker.
//
// An attempt must satisfy every limit. A limit counts the attempts that notifyq's workers start, successful or not. A
// retry within the window reuses the job's slot. After a worker crash, the slot counts from the job's next attempt.
//
// A job over the limit books the next free slot. A PriorityHigh job takes the next slot that no other PriorityHigh job
// has booked, and the jobs that it displaces move back. Cancelling a job frees its slot for the next job that needs
// one.
//
// A lowered limit applies from the next attempt. After a limit is raised, waiting jobs keep their booked slots and new
// jobs use the additional ones.
//
// A job with no free slot before its ExpiresAt books nothing and expires. A worker logs one warning if a limit without
// a Reserve defers a PriorityHigh job and also counts other jobs. It logs another if an essential job with an expiry
// waits only because it is not PriorityHigh.
type RateLimit struct {
	// Max is at least 1 and at most 10,000.
	Max int

	// Window is at least 1 s and at most 31 days.
	Window time.Duration

	// Channel limits one channel together with its subchannels, such as PUSH with PUSH.ios. Empty counts all channels together.
	Channel Channel

	// Reserve keeps that many of the Max attempts for PriorityHigh jobs: any other job waits while the window has Max
	// minus Reserve attempts of any priority. It must be less than Max.
	Reserve int
}

func (r RateLimit) validate(i int) error {
	prefix := fmt.Sprintf("RateLimits[%d].", i)
	if err := action.CheckRateLimit(prefix, r.Max, r.Window, r.Channel); err != nil {
		return err
	}
	if r.Reserve < 0 || r.Reserve >= r.Max {
		return action.Invalid(prefix+"Reserve", "must be at least 0 and less than Max")
	}
	return nil
}

// newLimits returns nil if no limits are configured.
func newLimits(configured []RateLimit) *ratelimit.Limits {
	limits := make([]ratelimit.Limit, len(configured))
	for i, c := range configured {
		limits[i] = ratelimit.Limit{Max: c.Max, Reserve: c.Reserve, Window: c.Window, Channel: string(c.Channel)}
	}
	return ratelimit.New(limits)
}

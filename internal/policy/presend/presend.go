package presend

import (
	"cmp"
	"context"
	"math/rand/v2"
	"time"

	"github.com/google/uuid"

	"github.com/notifyq/notifyq/internal/maintenance"
	"github.com/notifyq/notifyq/internal/policy/ratelimit"
	"github.com/notifyq/notifyq/internal/store"
)

// A change of stored policy applies to the calls that start MaxAge plus CacheFor after its commit.
const (
	MaxAge   = 1400 * time.Millisecond
	CacheFor = 500 * time.Millisecond
)

// Check is one rule. It must be safe for concurrent use.
type Check interface {
	// Applies reports whether Decide must see the job. It is called for every job, so it must be fast and do no I/O.
	Applies(job *store.Claimed) bool
	// Decide sets the Verdict of the jobs that may not be sent now. It should take at most one read for all of them. now is
	// by the database's clock. After an error, the jobs wait.
	Decide(ctx context.Context, now time.Time, jobs []*Job) error
}

// Maintainer is a Check with periodic work. The task calls wake after it has made jobs due.
type Maintainer interface {
	Task(db maintenance.Database, wake func()) maintenance.Task
}

// Job is a claim in the pre-send checks.
type Job struct {
	*store.Claimed
	Token    uuid.UUID
	Resolved *Resolution // nil unless the Resolve hook has seen the job

	// Unprepared is set while the payload is yet to be loaded or rendered.
	Unprepared bool

	// Refusal is the type of the entry from a provider's refusal, if only such entries block the job.
	Refusal string
	Verdict
}

// Resolution is the Resolve hook's result for a job with a user.
type Resolution struct {
	Verdict        Verdict
	Recipient      string // set only if the job must move
	RecipientKey   string // the key of the new Recipient
	TimeZone       string
	UnsubscribeURL string
	CallFailed     bool // the hook's call failed as a whole
	UserFacts
}

// UserFacts is what only package users can add to the result of the Resolve hook.
type UserFacts struct {
	QuietHours   QuietHours // the user's own, if they apply to the job
	AwaitsSignUp bool       // the user's sign-up could not be stored yet, so the rest of the result does not count
}

// QuietHours is a daily period, in minutes after midnight. The zero value is none.
type QuietHours struct{ From, Until int }

// Verdict is what happens to a job. The zero value lets it pass.
type Verdict struct {
	Action Action
	Reason string // the job's Reason if it ends, or else what it waits for
	Code   string // the ErrorCode of a job that ends
	Error  string // the LastError of a failed job
	Delay  time.Duration

	// Until, if set, is the exact end of Delay by the database's clock. Jobs with the same value stay in order.
	// With Done, it is the due time of a job that has taken this job's place in the queue.
	Until time.Time

	// Premise, if set on a job that waits, cuts the wait short if it no longer holds when the wait is stored.
	Premise *store.Premise

	// Recorded, if set, is called once the verdict is stored. It must not block.
	Recorded func()

	// Quota, if set on a job that passes, is applied together with the worker's rate limits.
	Quota *ratelimit.Quota

	// UnsubscribeURL is set on a job that passes if its recipient may opt out.
	UnsubscribeURL string

	// Essential is set on a job that passes if its category is essential.
	Essential bool

	// PolicyZone is the time zone of the policy of a job that passes.
	PolicyZone string

	// Displaces is set on a fallback that passes if its call will cancel a pending primary.
	Displaces bool
}

// AwaitSignUp returns a short wait for a new job, because a sign-up is usually stored at once. It grows with the job's age, because
// a cap or the lack of a worker can last.
func AwaitSignUp(j *store.Claimed, reason string) Verdict {
	const shortest, longest = 100 * time.Millisecond, 30 * time.Second

	delay := min(max(j.Age()/8, shortest), longest)
	return Verdict{Action: Wait, Reason: reason, Delay: delay + rand.N(delay)}
}

// Action is the kind of a Verdict.
type Action uint8

// The actions.
const (
	Pass    Action = iota
	Wait           // return the job to the queue for Delay
	Cancel         // end it as CANCELLED
	Done           // the check has ended the claim itself
	Release        // like Wait, but no hold; without a Delay it keeps its place, and the check must keep it from being claimed again
	Fail           // end it as FAILED
)

// Checks run in order. The first verdict on a job is final.
type Checks []Check

// Apply reports whether any check applies to the job.
func (cs Checks) Apply(job *store.Claimed) bool {
	for _, c := range cs {
		if c.Applies(job) {
			return true
		}
	}
	return false
}

// retryAfter is how long jobs wait after a check has failed.
const retryAfter = time.Second

// Decide gives every job its verdict, and returns the first error. A failed check delays only the jobs that it applies to.
func (cs Checks) Decide(ctx context.Context, now time.Time, jobs []Job) error {
	var firstErr error
	for _, c := range cs {
		var open []*Job
		for i := range jobs {
			if j := &jobs[i]; j.Action == Pass && c.Applies(j.Claimed) {
				open = append(open, j)
			}
		}

		if len(open) == 0 {
			continue
		}

		if err := c.Decide(ctx, now, open); err != nil {
			delayPassing(open)
			firstErr = cmp.Or(firstErr, err)
		}
	}

	return firstErr
}

// delayPassing makes the jobs wait that a failed check has not stopped.
func delayPassing(jobs []*Job) {
	for _, j := range jobs {
		if j.Action == Pass {
			j.Verdict = Verdict{Action: Wait, Reason: store.WaitsForPolicy, Delay: retryAfter}
		}
	}
}

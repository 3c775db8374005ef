package breaker

import (
	"slices"
	"time"

	"github.com/google/uuid"
)

// It is in doubt when so many different notifications or events have failed since the last success, the first of them so long ago.
// Several that fail at once may be chance, and one that fails again and again is its own fault. Who asks for fewer calls is
// well, but for a quota that is used up.
const (
	enough          = 3
	failingFor      = time.Second
	askingForLessIn = 10 * time.Second
)

// Judge has the evidence. Its zero value has seen no call. It is not for use by several goroutines at once.
type Judge struct {
	succeeded bool // since it was last in doubt
	failed    []uuid.UUID
	since     time.Time // of the first of them
	ill       bool      // one of them was told otherwise than to come less often
}

// Succeeded notes a call that ended well.
func (j *Judge) Succeeded() { *j = Judge{succeeded: true, failed: j.failed[:0]} }

// Failed notes a call that did not, for the notification or event with that id, and tells whether that leaves doubt. asksForLess
// tells that it was refused as one of too many.
func (j *Judge) Failed(id uuid.UUID, now time.Time, asksForLess bool) (inDoubt bool) {
	if len(j.failed) == 0 {
		j.since = now
	}
	if len(j.failed) < enough && !slices.Contains(j.failed, id) {
		j.failed = append(j.failed, id)
	}
	j.ill = j.ill || !asksForLess
	patience := askingForLessIn
	if j.ill {
		patience = failingFor
	}
	if len(j.failed) < enough || now.Sub(j.since) < patience {
		return false
	}
	j.succeeded = false
	return true
}

// Trusted tells that calls have succeeded and nothing has raised doubt since, so that a failure is the fault of what was sent.
func (j *Judge) Trusted() bool { return j.succeeded }

// FailingSince is when the first call failed since the last success; zero if none has.
func (j *Judge) FailingSince() time.Time {
	if len(j.failed) == 0 {
		return time.Time{}
	}
	return j.since
}

// Pauses is how long somebody in doubt is left alone before each try. They double.
type Pauses struct{ First, Max time.Duration }

// Usual are the pauses of providers and receivers. With 25 s at most, a call gets through within 30 s of the end of an outage.
var Usual = Pauses{First: 5 * time.Second, Max: 25 * time.Second}

// After is the pause after so many others. A fifth of it is random, which is in [0, 1), so that those who wait do not come
// together.
func (p Pauses) After(others int, random float64) time.Duration {
	d := min(p.First<<min(others, 16), p.Max)
	return d - time.Duration(random*float64(d)/5)
}

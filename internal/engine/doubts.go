package engine

import (
	"time"

	"github.com/google/uuid"

	"github.com/notifyq/notifyq/internal/policy/breaker"
	"github.com/notifyq/notifyq/internal/store"
)

// doubts is what this worker makes of one channel's provider, and whether it may call it. Its own calls come first, judged by
// package doubt. If they leave doubt it stops calling and asks the other workers through the database (see doubter). If one of them
// is served, only this worker leaves the provider alone, and tries it after each pause. Otherwise all do, and take turns in trying
// it. One success ends it. A try counts from its start on: one that hangs holds up no other. The board's lock guards all of this.
type doubts struct {
	pauses breaker.Pauses
	judge  breaker.Judge
	served time.Time // when a call last succeeded

	since  time.Time // when the doubt began here; zero: there is none
	paused int       // how often since then
	until  time.Time // the end of the last pause
	raise  bool      // the others are to be asked
	asked  bool      // another worker asks
	end    bool      // the others are to be told that it is over
	shown  uuid.UUID // a job whose last error tells of it

	shared bool      // all workers have stopped
	probe  bool      // and it is this one's turn to try
	turnAt time.Time // since when

	opening breaker.Opening
	off     bool // a provider that fails is not left alone
}

func (d *doubts) inDoubt() bool { return !d.since.IsZero() }

// stopped tells that nothing may start. What is in doubt and not stopped is tried with one job at a time.
func (d *doubts) stopped(now time.Time) bool {
	if d.shared {
		return !d.probe
	}
	return d.until.After(now)
}

// succeeded notes a call that the provider accepted, and tells whether that ended a doubt. A call that was on its way before the
// doubt doesn't, unless only others have failed: then it came too late to object. active is how many run, that one included, and
// most how many may.
func (d *doubts) succeeded(started, now time.Time, active, most int) (ended bool) {
	d.served = now
	switch {
	case d.inDoubt() && !started.After(d.since) && !d.judge.FailingSince().IsZero():
		return false
	case d.inDoubt():
		d.end = d.end || d.shared || d.raise
		d.reopen(active-1, now)
		ended = true
	default:
		d.opening.Succeeded(now, most)
	}
	d.judge.Succeeded()
	return ended
}

// reopen ends the doubt.
func (d *doubts) reopen(others int, now time.Time) {
	d.since, d.until, d.paused = time.Time{}, time.Time{}, 0
	d.raise, d.asked, d.shared, d.probe, d.shown = false, false, false, false, uuid.Nil
	d.opening.Begin(others, now)
}

// began notes a start. In doubt that is a try, and the next one comes after a pause, or another turn.
func (d *doubts) began(now time.Time, random func() float64) {
	switch {
	case !d.inDoubt():
	case d.shared:
		d.probe = false
	default:
		d.pause(now, random())
	}
}

func (d *doubts) pause(now time.Time, random float64) {
	d.until = now.Add(d.pauses.After(d.paused, random))
	d.paused++
}

// failed notes a call that did not succeed. ownFault tells that the job is to blame, since others are served or nobody knows yet.
// Otherwise the provider is left alone, with pause telling for how long, if that is news.
func (d *doubts) failed(j *Job, r Result, now time.Time, random float64) (ownFault bool, pause time.Duration) {
	if r.Class == ClassPermanent { // it has looked at the job: that says nothing of the others
		return true, 0
	}
	doubtful := d.judge.Failed(j.ID, now, r.AsksForLess) && !d.off
	if !doubtful && !d.inDoubt() && (d.judge.Trusted() || !r.refunded()) {
		return true, 0
	}
	d.raise = d.raise || (doubtful && !d.shared)
	d.shown = j.ID
	switch {
	case !d.inDoubt():
		d.since = now
	case !j.startedAt.After(d.since): // it was on its way
		return false, 0
	}
	if !d.until.After(now) {
		d.pause(now, random)
	}
	return false, d.until.Sub(now)
}

// errand is what the database is to be told or asked about a channel.
type errand struct {
	end, raise bool
	failingFor time.Duration
}

// errand tells whether there is one.
func (d *doubts) errand(now time.Time) (e errand, ok bool) {
	e = errand{end: d.end, raise: d.raise}
	if since := d.judge.FailingSince(); !since.IsZero() {
		e.failingFor = now.Sub(since)
	}
	return e, d.end || d.raise || d.asked || d.shared
}

// step is what follows from what the database says.
type step uint8

const (
	nothing  step = iota
	objected      // this worker is served: the others are to know
	stopped       // all workers stop
	tryIt         // it may be tried, by whoever comes first
)

// heard takes in what all workers make of the provider.
func (d *doubts) heard(k store.Doubt, now time.Time, active int) step {
	d.raise = false
	if !k.Raised {
		d.resolved(now, active)
		return nothing
	}
	if !d.inDoubt() && now.Sub(d.served) < k.For+time.Second {
		d.asked, d.end = false, true
		return objected
	}
	if k.For >= 0 && k.For < store.Objection { // somebody may still object, this worker too
		d.asked = true
		return nothing
	}
	if !d.shared {
		if !d.inDoubt() {
			d.since = now
		}
		d.shared, d.asked, d.probe = true, false, false
		return stopped
	}
	if d.probe {
		return nothing
	}
	if k.ProbeIn > -d.patience() && k.ProbeIn < time.Minute { // longer than any pause: the database's clock was set back
		return nothing
	}
	return tryIt
}

// patience is how long a worker leaves the first try to others: to those that have not failed themselves.
func (d *doubts) patience() time.Duration {
	if d.judge.FailingSince().IsZero() {
		return 0
	}
	return time.Second
}

// resolved notes that the others are served. If this worker has failed it tries one job before it believes that.
func (d *doubts) resolved(now time.Time, active int) {
	failed := !d.judge.FailingSince().IsZero()
	d.judge = breaker.Judge{}
	switch {
	case !d.shared:
		d.asked = false // and if it is in doubt, it goes on alone
	case failed:
		d.shared, d.probe, d.paused, d.until = false, false, 0, now
	default:
		d.reopen(active, now)
	}
}

// unusedTurn is how long a turn lasts if there is nothing to try the provider with.
const unusedTurn = 3 * time.Second

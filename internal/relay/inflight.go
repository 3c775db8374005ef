package relay

import (
	"sync"
	"sync/atomic"
	"time"

	"github.com/google/uuid"

	"github.com/notifyq/notifyq/internal/base/timing"
	"github.com/notifyq/notifyq/internal/store"
)

// Event is one claimed event in memory.
type Event struct {
	store.ClaimedEvent

	token     uuid.UUID
	size      int
	arrivedAt time.Time // when the claim's answer came
	lease     time.Duration
	startedAt time.Time
	crowded   bool // its claim took all that it could, so that others may wait behind it

	settled                atomic.Bool
	endpointPermitReturned atomic.Bool
	abandoned              atomic.Bool // the watchdog gave its send up

	// Under the lock of inFlight:
	leaseFrom    time.Time // before the claim or the last renewal was sent
	endpoint     *endpoint // where it goes; nil: nowhere in particular, or not known yet
	deadline     time.Time // of its send; zero: that has not started
	outcomeKnown bool      // the recorder has its outcome
}

// AttemptedAt is when its send began, by the database's clock.
func (e *Event) AttemptedAt() time.Time { return e.ClaimedAt.Add(e.startedAt.Sub(e.arrivedAt)) }

// untried reports whether no attempt has failed yet.
func (e *Event) untried() bool { return e.Failures == 0 }

// settle is true for the first caller only, which decides the outcome: the sender, the watchdog that abandons the send, or
// the drain.
func (e *Event) settle() bool { return e.settled.CompareAndSwap(false, true) }

// maxBodyBytes bounds the bodies in memory, but for the last one that a claim takes.
const maxBodyBytes = 64 << 20

// inFlight holds every claimed event until its outcome is written, and is the only state that goroutines share. The lock covers
// memory work only.
type inFlight struct {
	clock    *timing.Clock
	mu       sync.Mutex
	size     int
	events   map[*Event]struct{}
	bytes    int
	active   int           // events whose outcome the recorder does not have yet
	draining bool          // no send may start any more
	idled    chan struct{} // closed when none is active; nil unless somebody waits for that
	kick     chan struct{} // holds one signal: there may be reason to claim
	busy     chan struct{} // holds one signal: something is being sent

	want      bool      // there may be due events that no claim has looked for
	more      bool      // the last claim took all it could, so that there may be more
	claimedAt time.Time // when it ended
	abandoned int       // sends that were given up and have not returned

	pauses       int // in a row, since the publisher was last available
	firstPauseAt time.Time
	pausedUntil  time.Time
}

func newInFlight(size int, clock *timing.Clock) *inFlight {
	return &inFlight{
		clock: clock, size: size, events: make(map[*Event]struct{}, size), kick: make(chan struct{}, 1), busy: make(chan struct{}, 1),
	}
}

func signal(c chan struct{}) {
	select {
	case c <- struct{}{}:
	default:
	}
}

func (f *inFlight) wantMore() {
	f.mu.Lock()
	f.want = true
	f.mu.Unlock()
	signal(f.kick)
}

// linger is how long the claimer waits, at most, until there is room for half of what it may hold: sends that hang may keep the rest.
const linger = 10 * time.Millisecond

// room tells how many events to claim now, most at best, and how many bytes. Without room or a reason to claim it is 0, and again
// is when to ask next, if that is known.
//
// While there is a backlog, the claimer waits until half of the room is free, so that a claim is worth its round trip.
// While the publisher is unavailable, it tries one event at a time. Abandoned sends take up room once there are more of
// them than may be in flight: nothing else bounds their number.
func (f *inFlight) room(now time.Time, most int) (events, bytes int, again time.Time) {
	f.mu.Lock()
	defer f.mu.Unlock()
	free := f.size - len(f.events) - max(f.abandoned-f.size, 0)
	if now.Before(f.pausedUntil) || free <= 0 || f.bytes >= maxBodyBytes {
		return 0, 0, f.pausedUntil
	}
	if f.pauses > 0 {
		if len(f.events) > 0 {
			return 0, 0, time.Time{}
		}
		free = 1
	}
	switch lingers := f.claimedAt.Add(linger); {
	case f.want:
	case !f.more:
		return 0, 0, time.Time{}
	case 2*free < f.size && now.Before(lingers):
		return 0, 0, lingers
	}
	f.want = false
	return min(free, most), maxBodyBytes - f.bytes, time.Time{}
}

// add takes in the events that a claim brought.
func (f *inFlight) add(events []*Event, more bool) {
	f.mu.Lock()
	defer f.mu.Unlock()
	f.more = more
	f.active += len(events)
	f.claimedAt = time.Now()
	for _, e := range events {
		f.events[e] = struct{}{}
		f.bytes += e.size
	}
}

// drain lets no send start any more.
func (f *inFlight) drain() {
	f.mu.Lock()
	defer f.mu.Unlock()
	f.draining = true
}

func (f *inFlight) isDraining() bool {
	f.mu.Lock()
	defer f.mu.Unlock()
	return f.draining
}

// begin starts the clock of a send, or tells why it may not start.
func (f *inFlight) begin(e *Event, now time.Time, timeout, grace time.Duration) (why string) {
	f.mu.Lock()
	defer f.mu.Unlock()
	left := e.lease - f.clock.Elapsed(e.leaseFrom, now) - 2*grace
	switch {
	case f.draining:
		return "shutdown"
	case left < timeout/2:
		return "lease too short"
	}
	e.startedAt, e.deadline = now, now.Add(min(left, timeout))
	signal(f.busy)
	return ""
}

// setEndpoint notes that e has a permit of ep.
func (f *inFlight) setEndpoint(e *Event, ep *endpoint) {
	f.mu.Lock()
	defer f.mu.Unlock()
	e.endpoint = ep
}

func (f *inFlight) endpointOf(e *Event) *endpoint {
	f.mu.Lock()
	defer f.mu.Unlock()
	return e.endpoint
}

// recordsOutcome notes that the recorder has the outcome of e.
func (f *inFlight) recordsOutcome(e *Event) {
	f.mu.Lock()
	defer f.mu.Unlock()
	e.outcomeKnown = true
	if f.active--; f.active == 0 && f.idled != nil {
		close(f.idled)
		f.idled = nil
	}
}

// remove takes events out whose outcomes are written.
func (f *inFlight) remove(events []*Event) {
	f.mu.Lock()
	for _, e := range events {
		delete(f.events, e)
		f.bytes -= e.size
	}
	look := f.want || f.more
	f.mu.Unlock()
	if look {
		signal(f.kick)
	}
}

// idle is closed when the recorder has the outcomes of all claimed events.
func (f *inFlight) idle() <-chan struct{} {
	f.mu.Lock()
	defer f.mu.Unlock()
	if f.active == 0 {
		done := make(chan struct{})
		close(done)
		return done
	}
	if f.idled == nil {
		f.idled = make(chan struct{})
	}
	return f.idled
}

// running counts the events whose outcome the recorder does not have yet.
func (f *inFlight) running() int {
	f.mu.Lock()
	defer f.mu.Unlock()
	return f.active
}

func (f *inFlight) pick(ok func(e *Event) bool) []*Event {
	f.mu.Lock()
	defer f.mu.Unlock()
	var found []*Event
	for e := range f.events {
		if ok(e) {
			found = append(found, e)
		}
	}
	return found
}

func (f *inFlight) withoutOutcome() []*Event {
	return f.pick(func(e *Event) bool { return !e.outcomeKnown })
}

// countAbandoned counts a send that was given up, or, with -1, one that has returned after all.
func (f *inFlight) countAbandoned(n int) {
	f.mu.Lock()
	f.abandoned += n
	f.mu.Unlock()
	if n < 0 {
		signal(f.kick)
	}
}

// overdue lists sends that run on after their context has ended.
func (f *inFlight) overdue(now time.Time, grace time.Duration) []*Event {
	return f.pick(func(e *Event) bool {
		return !e.outcomeKnown && !e.deadline.IsZero() && now.Sub(e.deadline) > grace
	})
}

// toRenew lists events with less than half of their lease left.
func (f *inFlight) toRenew(now time.Time) []*Event {
	return f.pick(func(e *Event) bool { return f.clock.Elapsed(e.leaseFrom, now) > e.lease/2 })
}

func (f *inFlight) renewed(e *Event, sent time.Time) {
	f.mu.Lock()
	defer f.mu.Unlock()
	e.leaseFrom = sent
}

// pause stops claiming for a while and tells for how long, or 0 if there is a pause already.
func (f *inFlight) pause(now time.Time, longest time.Duration, random float64) time.Duration {
	f.mu.Lock()
	defer f.mu.Unlock()
	if now.Before(f.pausedUntil) {
		return 0
	}
	if f.pauses++; f.pauses == 1 {
		f.firstPauseAt = now
	}
	pause := timing.BackoffTo(longest, f.pauses, random)
	f.pausedUntil, f.want = now.Add(pause), true
	return pause
}

// resume ends the pauses after a send that got an answer, if that started after the first pause. It tells whether it did.
func (f *inFlight) resume(started time.Time) bool {
	f.mu.Lock()
	if f.pauses == 0 || started.Before(f.firstPauseAt) {
		f.mu.Unlock()
		return false
	}
	f.pauses, f.pausedUntil = 0, time.Time{}
	f.mu.Unlock()
	f.wantMore()
	return true
}

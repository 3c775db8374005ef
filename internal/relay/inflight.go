package relay

import (
	"sync"
	"sync/atomic"
	"time"

	"github.com/google/uuid"

	"github.com/notifyq/notifyq/internal/base/timing"
	"github.com/notifyq/notifyq/internal/store"
	"github.com/notifyq/notifyq/notifyqtype"
)

// Event is one claimed event in memory.
type Event struct {
	store.ClaimedEvent

	token     uuid.UUID
	size      int       // in bytes, including its run
	arrivedAt time.Time // when the claim's response arrived
	lease     time.Duration
	startedAt time.Time
	backlog   bool // its claim reached the limit, so more events may be waiting

	// The other events of an ordered event's run. Its predecessors were acknowledged, but are not recorded yet.
	predecessors []uuid.UUID
	successors   []store.ClaimedEvent

	// The endpoint of a tenant's delivery, as of the claim; see awaitTurn.
	heldBy  *endpoint
	hasTurn atomic.Bool
	grant   grantKind

	attempt *notifyqtype.WebhookAttempt // see logAttempt

	requested    atomic.Bool // the publisher was called
	concluded    atomic.Bool
	slotReturned atomic.Bool
	abandoned    atomic.Bool // the watchdog abandoned its send

	// Under the lock of inFlight:
	leaseFrom    time.Time // before the claim or the last renewal was sent
	endpoint     *endpoint // nil if it has none or is not resolved yet
	deadline     time.Time // when its send times out; zero before the send starts
	outcomeKnown bool      // the recorder has its outcome
}

// sizeOf returns the bytes that an event's body and headers take.
func sizeOf(e *store.ClaimedEvent) int {
	size := len(e.Body)
	for name, value := range e.Headers {
		size += len(name) + len(value)
	}
	return size
}

// AttemptedAt is when its send began, by the database's clock.
func (e *Event) AttemptedAt() time.Time { return e.ClaimedAt.Add(e.startedAt.Sub(e.arrivedAt)) }

func (e *Event) ordered() bool { return e.OrderKey != uuid.Nil }

// claim returns the claim that covers the event, which in a run is the head's.
func (e *Event) claim() store.Claim {
	if len(e.predecessors) > 0 {
		return store.Claim{ID: e.predecessors[0], Token: e.token}
	}
	return store.Claim{ID: e.ID, Token: e.token}
}

// untried reports whether no attempt has failed yet.
func (e *Event) untried() bool { return e.Failures == 0 }

// isNew reports whether the event has not been released, deferred or retried.
func (e *Event) isNew() bool { return !e.Due.At.After(e.CreatedAt) }

// tryConclude is true for the first caller only, which decides the outcome: the sender, the watchdog that abandons the send, or
// the drain.
func (e *Event) tryConclude() bool { return e.concluded.CompareAndSwap(false, true) }

// maxBodyBytes bounds the total size of bodies in memory. A claim's last event may exceed it.
const maxBodyBytes = 64 << 20

// inFlight holds every claimed event until its outcome is written, and is the only state that goroutines share. Its
// lock is never held during I/O.
type inFlight struct {
	clock    *timing.Clock
	mu       sync.Mutex
	size     int
	spare    int // the last slots. Topics with a slow send may take neither these nor their share of the bytes.
	events   map[*Event]struct{}
	bytes    int
	active   int           // events whose outcome the recorder does not have yet
	draining bool          // no send may start any more
	idled    chan struct{} // closed when no event is active; nil without a waiter
	kick     chan struct{} // capacity 1; wakes the claimer
	busy     chan struct{} // capacity 1; signals that a send is running

	claimWanted bool      // there may be unclaimed due events
	moreDue     bool      // the last claim reached its limit
	claimedAt   time.Time // when the last claim ended
	abandoned   int       // abandoned sends that have not returned
	failedAt    time.Time // when a send last failed
	slow        bool      // a send has run for longer than promptSend

	pauses        int // the number of pauses since the publisher was last available
	firstPauseAt  time.Time
	pausedUntil   time.Time
	pauseLoggedAt time.Time
}

func newInFlight(size int, clock *timing.Clock) *inFlight {
	return &inFlight{
		clock:  clock,
		size:   size,
		events: make(map[*Event]struct{}, size),
		kick:   make(chan struct{}, 1),
		busy:   make(chan struct{}, 1),
	}
}

func signal(c chan struct{}) {
	select {
	case c <- struct{}{}:
	default:
	}
}

func (f *inFlight) requestClaim() {
	f.mu.Lock()
	f.claimWanted = true
	f.mu.Unlock()
	signal(f.kick)
}

const (
	// efficientClaim is how many events amortize a claim's round trip. Waiting for more room would leave the database idle.
	efficientClaim = 64

	// linger bounds the claimer's wait for room, because hung sends may never free it.
	linger = 10 * time.Millisecond
)

// probeOverlap is how long a relay waits for an answer from an unavailable publisher before it tries another event too.
const probeOverlap = 100 * time.Millisecond

// room returns how many events, up to limit, and how many bytes to claim now. If no claim is possible or needed, the room
// is empty and again is when to check next, if known.
//
// With a backlog, it waits until half of the capacity is free, or enough for an efficient claim. While the publisher is
// unavailable, it allows one event in a claim. Abandoned sends use capacity once they outnumber the in-flight limit,
// because nothing else bounds them.
func (f *inFlight) room(now time.Time, limit int) (room claimRoom, again time.Time) {
	f.mu.Lock()
	defer f.mu.Unlock()

	// Events that only wait for their record cannot hang, so their slots count as spare ones.
	free := min(f.freeSlots(), f.freeSlots()-f.spare+len(f.events)-f.active)
	bytes := maxBodyBytes - maxBodyBytes/f.size*f.spare - f.bytes
	spare := f.slow && (free <= 0 || bytes <= 0)
	if spare {
		free = f.freeSlots()
		bytes = maxBodyBytes - f.bytes
	}
	if now.Before(f.pausedUntil) || free <= 0 || bytes <= 0 {
		return claimRoom{}, f.pausedUntil
	}

	if f.pauses > 0 {
		// The event in flight may get no answer because of its topic.
		if next := f.claimedAt.Add(probeOverlap); len(f.events) > 0 && now.Before(next) {
			return claimRoom{}, next
		}
		free = 1
	}

	// Unless a claim was requested, only a backlog needs one.
	if !f.claimWanted {
		if !f.moreDue {
			return claimRoom{}, time.Time{}
		}

		lingerUntil := f.claimedAt.Add(linger)
		if 2*free < f.size && free < efficientClaim && now.Before(lingerUntil) {
			return claimRoom{}, lingerUntil
		}
	}

	room = claimRoom{
		events:    min(free, limit),
		bytes:     bytes,
		spare:     spare,
		requested: f.claimWanted,
	}
	f.claimWanted = false
	return room, time.Time{}
}

func (f *inFlight) freeSlots() int { return f.size - len(f.events) - max(f.abandoned-f.size, 0) }

// add registers newly claimed events.
func (f *inFlight) add(events []*Event, more bool) {
	f.mu.Lock()
	defer f.mu.Unlock()

	f.moreDue = more
	f.active += len(events)
	f.claimedAt = time.Now()
	for _, e := range events {
		f.events[e] = struct{}{}
		f.bytes += e.size
	}
}

// replace gives the slot and the lease of e to the next event of its run. It reports false during a shutdown.
func (f *inFlight) replace(e, next *Event) bool {
	f.mu.Lock()
	defer f.mu.Unlock()

	if f.draining {
		return false
	}

	next.leaseFrom = e.leaseFrom
	delete(f.events, e)
	f.events[next] = struct{}{}
	return true
}

// awaitsProbe reports whether the publisher was unavailable, and an event has been sent to find out whether it still is.
func (f *inFlight) awaitsProbe() bool {
	f.mu.Lock()
	defer f.mu.Unlock()
	return f.pauses > 0 && f.active > 0
}

// drain prevents further sends from starting.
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

// beginSend sets a send's deadline, or returns the reason why it cannot start.
func (f *inFlight) beginSend(e *Event, now time.Time, timeout, grace time.Duration) (why string) {
	f.mu.Lock()
	defer f.mu.Unlock()

	// The send must end early enough for the watchdog to abandon it within the lease.
	left := e.lease - f.clock.Elapsed(e.leaseFrom, now) - 2*grace
	switch {
	case f.draining:
		return "shutdown"
	case left < timeout/2:
		return "lease too short"
	}

	e.startedAt = now
	e.deadline = now.Add(min(left, timeout))
	signal(f.busy)
	return ""
}

// suspendSend keeps the watchdog from a send until it begins again.
func (f *inFlight) suspendSend(e *Event) {
	f.mu.Lock()
	defer f.mu.Unlock()
	e.deadline = time.Time{}
}

// setEndpoint notes that e has a slot of ep.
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

// markOutcomeKnown notes that the recorder has the outcome of e.
func (f *inFlight) markOutcomeKnown(e *Event) {
	f.mu.Lock()
	defer f.mu.Unlock()

	e.outcomeKnown = true
	f.active--
	if f.active == 0 {
		f.slow = false // the watchdog stops checking
	}

	if f.active == 0 && f.idled != nil {
		close(f.idled)
		f.idled = nil
	}
}

// remove drops events whose outcomes are written.
func (f *inFlight) remove(events []*Event) {
	f.mu.Lock()
	for _, e := range events {
		delete(f.events, e)
		f.bytes -= e.size
	}
	f.mu.Unlock()

	signal(f.kick) // to claim, or to tell the peers that there is room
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

// activeCount counts the events whose outcome the recorder does not have yet.
func (f *inFlight) activeCount() int {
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

// countAbandoned adds n to the abandoned sends: 1 when a send is abandoned, and -1 if it later returns.
func (f *inFlight) countAbandoned(n int) {
	f.mu.Lock()
	f.abandoned += n
	f.mu.Unlock()
	if n < 0 {
		signal(f.kick)
	}
}

// overdueSends returns the sends that have outlived their context.
func (f *inFlight) overdueSends(now time.Time, grace time.Duration) []*Event {
	return f.pick(func(e *Event) bool {
		return !e.outcomeKnown && !e.deadline.IsZero() && now.Sub(e.deadline) > grace
	})
}

// toRenew lists events with less than half of their lease left.
func (f *inFlight) toRenew(now time.Time) []*Event {
	return f.pick(func(e *Event) bool { return f.clock.Elapsed(e.leaseFrom, now) > e.lease/2 })
}

func (f *inFlight) markRenewed(e *Event, sent time.Time) {
	f.mu.Lock()
	defer f.mu.Unlock()
	e.leaseFrom = sent
}

const (
	// maxPause bounds the backoff while the publisher is unavailable, and so the delay after an outage. A probe is one event.
	maxPause = time.Second

	// An outage is logged once in this interval.
	outageLogInterval = 30 * time.Second
)

// pause suspends claiming and returns the duration, or 0 if claiming is already paused. log says whether to report it.
func (f *inFlight) pause(now time.Time, random float64) (pause time.Duration, log bool) {
	f.mu.Lock()
	defer f.mu.Unlock()

	if now.Before(f.pausedUntil) {
		return 0, false
	}

	f.pauses++
	if f.pauses == 1 {
		f.firstPauseAt = now
	}

	log = f.pauses == 1 || now.Sub(f.pauseLoggedAt) >= outageLogInterval
	if log {
		f.pauseLoggedAt = now
	}

	pause = timing.BackoffTo(maxPause, f.pauses, random)
	f.pausedUntil = now.Add(pause)
	f.claimWanted = true
	return pause, log
}

// resume resets the backoff after a response to a send that started after the first pause. It reports whether it did.
func (f *inFlight) resume(started time.Time) bool {
	f.mu.Lock()
	if f.pauses == 0 || started.Before(f.firstPauseAt) {
		f.mu.Unlock()
		return false
	}

	f.pauses = 0
	f.pausedUntil = time.Time{}
	f.mu.Unlock()

	f.requestClaim()
	return true
}

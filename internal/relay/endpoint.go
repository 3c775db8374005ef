package relay

import (
	"sync"
	"sync/atomic"
	"time"

	"golang.org/x/sync/semaphore"

	"github.com/notifyq/notifyq/internal/store"
)

// Endpoint is a receiver that can fail, be slow and be disabled on its own.
type Endpoint struct {
	Name         string
	Target       string
	Tenant       string // of a tenant's endpoint, for logs
	Concurrency  int    // 0: no limit of its own
	MaxAttempts  int    // 0: the relay's
	DisableAfter time.Duration
	Schedule     string // for Config.Delay
}

func (e Endpoint) key() store.EndpointKey {
	return store.EndpointKey{Name: e.Name, Target: e.Target}
}

// endpoint is one relay's state for an Endpoint.
type endpoint struct {
	info     Endpoint
	capacity *capacity // shared by all of the relay's endpoints

	// Only for a tenant's endpoint:
	held  atomic.Int64        // claimed deliveries without an outcome
	turns *semaphore.Weighted // see awaitTurn

	mu           sync.Mutex
	stored       store.Endpoint
	confirmedAt  time.Time     // when stored was last confirmed
	enabledAt    time.Time     // when this relay saw it re-enabled; zero if never
	active       int           // concurrent sends
	sendTime     time.Duration // a moving average
	endedQuickly bool          // the last result came within slowSend
	progressAt   time.Time     // when a send last ended, or the first active one began
	lastDueAt    time.Time     // when the last event released without a slot is due
	backlogged   bool          // it had deferred events when the relay last looked
	mayOvertake  int           // how many more new events may compete with them
	circuit      circuit
	throttle     throttle

	// The results since the last report.
	succeeded    bool
	failures     int64
	failingSince time.Time
	atFault      bool // the failures are not explained by a few bad events
	gone         bool // it returned Gone
}

const (
	// maxSlotWait is the longest that an event is released to wait for a slot. Events further back are deferred.
	maxSlotWait = 10 * time.Second
	// resumeAhead is how much work is resumed in advance.
	resumeAhead = 2 * time.Second
	// Released events fall due one after another, between minGap and maxGap apart.
	minGap = time.Millisecond
	maxGap = time.Second
	// fewEvents is how many events can be rejected in a row without being evidence against their endpoint.
	fewEvents = 3
)

// usualSendTime is the estimate used until sends have been measured.
const usualSendTime = 100 * time.Millisecond

// slowSend is the send duration above which an endpoint's backlog would delay other endpoints.
const slowSend = time.Second

// slotResult is the result of takeSlot.
type slotResult uint8

const (
	slotGranted  slotResult = iota
	slotLater               // try again after a wait
	slotDeferred            // wait to be resumed
	slotDisabled
)

// takeSlot starts a send if the endpoint has room. With slotGranted, it returns the time until the send may begin. With slotLater,
// it returns the time until the event is expected to get a slot.
func (e *endpoint) takeSlot(event *Event, now time.Time) (slotResult, time.Duration) {
	e.mu.Lock()
	defer e.mu.Unlock()

	if !e.stored.DisabledAt.IsZero() {
		return slotDisabled, 0
	}

	// Where claims follow the endpoint's rate, its events wait in the table and need no queue.
	if wait := e.throttle.wait(now); wait > paceAhead && e.capacity.claimsByEndpoint() {
		return slotLater, min(wait, maxGap)
	}

	room := e.hasRoom(event.untried(), event.backlog, now)
	overtakes := e.backlogged && event.isNew() && !e.circuit.open
	scarce := !room || now.Before(e.lastDueAt)
	if overtakes && scarce {
		// Slots are scarce, and go to whichever event arrives first. Unlimited new events would take nearly all of them.
		if e.mayOvertake == 0 {
			return slotDeferred, 0
		}
		e.mayOvertake--
	}

	// Queue the event behind those that were already released. If that is too far ahead, or the circuit is open, defer
	// it. A throttled endpoint's queue is short, because its rate can change quickly.
	if !room {
		due := later(e.lastDueAt, now).Add(e.sendGap(now))
		longest := maxSlotWait
		if e.throttle.Active() {
			due = later(due, now.Add(e.throttle.wait(now)))
			longest = resumeAhead
		}

		if e.circuit.open || due.Sub(now) > longest {
			return slotDeferred, 0
		}
		e.lastDueAt = due
		return slotLater, due.Sub(now)
	}

	if e.active == 0 {
		e.progressAt = now
	}

	e.active++
	e.capacity.taken.Add(1)
	e.circuit.recordStart(now, e.capacity.random)
	return slotGranted, e.throttle.takeStart(now)
}

// hasRoom reports whether another send may start. backlog means that events for other endpoints may be waiting.
func (e *endpoint) hasRoom(untried, backlog bool, now time.Time) bool {
	if e.active == 0 {
		e.circuit.expire(now)
	}
	if !e.circuit.allows(untried, now) || e.active >= e.circuit.concurrencyLimit(e.maxConcurrency(), now) {
		return false
	}
	if e.throttle.wait(now) > paceAhead {
		return false
	}

	delaysOthers := backlog && e.sendTime > slowSend
	return e.capacity.allows(e.active, e.unresponsive(now), delaysOthers)
}

// maxConcurrency returns the endpoint's maximum concurrency.
func (e *endpoint) maxConcurrency() int {
	if e.info.Concurrency == 0 {
		return e.capacity.slots
	}
	return e.info.Concurrency
}

// unresponsive reports whether the endpoint is not known to be healthy or appears to have stopped responding.
func (e *endpoint) unresponsive(now time.Time) bool {
	return !e.circuit.healthy || e.stalledFor(now) > max(slowSend, 2*e.sendTime)
}

// stalledFor returns how long sends have been active without any finishing.
func (e *endpoint) stalledFor(now time.Time) time.Duration {
	if e.active == 0 {
		return 0
	}
	return now.Sub(e.progressAt)
}

// sendGap estimates the time between two sends. It errs on the long side, so that a released event finds room when it returns.
func (e *endpoint) sendGap(now time.Time) time.Duration {
	sendTime := max(e.sendTime, e.stalledFor(now)) * 9 / 8
	concurrency := e.circuit.concurrencyLimit(e.maxConcurrency(), now)

	gap := max(sendTime/time.Duration(concurrency), e.throttle.Gap())
	return min(max(gap, minGap), maxGap)
}

// planResume returns how many deferred events to make due, and whether they are for a probe. untried means that at least
// one of them has never failed. Each resumed event lets one new event overtake the others.
func (e *endpoint) planResume(untried bool, now time.Time) (events int, probe bool) {
	e.mu.Lock()
	defer e.mu.Unlock()

	e.backlogged = true
	if !e.stored.DisabledAt.IsZero() {
		return resumeBatch, false // the events are resumed so that they can be parked
	}

	if e.circuit.open {
		if e.hasRoom(untried, false, now) {
			return 1, true
		}
		return 0, false
	}

	// Fill the part of resumeAhead that released events will not take.
	gap := e.sendGap(now)
	taken := max(e.lastDueAt.Sub(now), 0)
	events = int(max(resumeAhead-taken, 0) / gap)

	// A throttled endpoint cannot count on those events, because a relay without its pacing lease defers any that it claims.
	if e.throttle.Active() {
		events = e.throttle.freeStarts(gap, now)
	}

	events = min(events, resumeBatch)
	e.mayOvertake = min(e.mayOvertake+events, int(resumeAhead/gap))
	return events, false
}

// markCaughtUp notes that the endpoint has no deferred events.
func (e *endpoint) markCaughtUp() {
	e.mu.Lock()
	defer e.mu.Unlock()
	e.backlogged = false
}

// room implements endpoints.room for a publisher's only endpoint. held counts the claimed events without an outcome.
func (e *endpoint) room(held int, now time.Time) (events int, probe bool, again time.Time) {
	e.mu.Lock()
	defer e.mu.Unlock()

	if !e.stored.DisabledAt.IsZero() {
		return e.capacity.slots, false, time.Time{} // events are claimed to be parked
	}

	starting := held - e.active
	events, probe, again = e.circuitRoom(now)
	if events < e.capacity.slots {
		events -= starting
	}
	if events <= 0 {
		return 0, probe, again
	}

	events, again = e.throttle.room(events, starting, now)
	return events, probe, again
}

func (e *endpoint) circuitRoom(now time.Time) (events int, probe bool, again time.Time) {
	limit := e.circuit.concurrencyLimit(e.maxConcurrency(), now)
	switch {
	case e.circuit.open && e.hasRoom(true, false, now):
		return 1, true, time.Time{}
	case e.circuit.open && now.Before(e.circuit.probeAt):
		return 0, false, e.circuit.probeAt
	case e.circuit.open || limit < e.maxConcurrency():
		return max(limit-e.active, 0), false, time.Time{}
	}
	return e.capacity.slots, false, time.Time{}
}

// sendTimeSmoothing is roughly how many sends the moving average covers.
const sendTimeSmoothing = 8

func (e *endpoint) returnSlot(started, now time.Time) {
	e.mu.Lock()
	defer e.mu.Unlock()
	e.active--
	e.capacity.taken.Add(-1)
	e.progressAt = now
	e.sendTime += (now.Sub(started) - e.sendTime) / sendTimeSmoothing
}

// recordResult records the result of a send, unless the event or the publisher is known to be at fault. It reports whether the
// result is a refusal; see refusals.go.
func (e *endpoint) recordResult(event *Event, result Result, now time.Time) (refused bool) {
	if result.Class == Permanent || result.Class == Panicked {
		return false
	}

	e.mu.Lock()
	defer e.mu.Unlock()

	e.endedQuickly = now.Sub(event.startedAt) <= slowSend
	if result.Class == Accepted {
		e.succeeded = true
		e.failures = 0
		e.failingSince = time.Time{}
		e.atFault = false
		e.throttle.recordAccepted(now)

		if closed := e.circuit.recordSuccess(now, e.active); closed {
			// Estimates from the outage no longer apply.
			e.lastDueAt = now
			e.sendTime = usualSendTime
			e.throttle.refusals = refusals{}
		}
		return false
	}

	refused = e.isRefusal(event, result)
	if refused && e.slowDown(event, result, now) {
		return true
	}

	wait := result.RetryAfter
	if result.Overloaded {
		wait = max(wait, probeInterval)
	}

	e.circuit.recordFailure(event, wait, now, e.capacity.random)
	if e.capacity.staysClosed {
		e.circuit.open = false
	}

	// Only failures that are the endpoint's fault may disable it. A few events that keep failing do not show that.
	failsManyEvents := event.untried() && len(e.circuit.failedEvents) > fewEvents
	if result.Class == NotSent || failsManyEvents {
		e.atFault = true
	}

	e.countFailure(now)
	e.gone = e.gone || result.Class == Gone
	return refused
}

func (e *endpoint) countFailure(now time.Time) {
	if e.failures == 0 {
		e.failingSince = now
	}
	e.failures++
}

// takeReport returns the results since the last report, and whether they need to be written.
func (e *endpoint) takeReport(now time.Time) (store.EndpointReport, bool) {
	e.mu.Lock()
	defer e.mu.Unlock()

	report := store.EndpointReport{EndpointKey: e.info.key(), Succeeded: e.succeeded, Failures: e.failures, Gone: e.gone}
	if e.atFault {
		report.DisableAfter = e.info.DisableAfter
	}
	if e.failures > 0 {
		report.FailingFor = now.Sub(e.failingSince)
	}

	recovered := e.succeeded && !e.stored.FailingSince.IsZero()
	if e.failures == 0 && !recovered && !e.gone {
		e.succeeded = false
		return report, false
	}

	e.succeeded = false
	e.failures = 0
	e.failingSince = time.Time{}
	e.atFault = false
	e.gone = false
	return report, true
}

// restoreReport merges a report back in after a failed write.
func (e *endpoint) restoreReport(report store.EndpointReport) {
	e.mu.Lock()
	defer e.mu.Unlock()

	e.gone = e.gone || report.Gone

	// A success since the report was taken makes its failures irrelevant.
	if e.succeeded {
		return
	}

	e.succeeded = report.Succeeded
	e.atFault = e.atFault || report.DisableAfter > 0
	e.failures += report.Failures
	if report.Failures > 0 {
		e.failingSince = time.Now().Add(-report.FailingFor)
	}
}

// update caches the endpoint's stored state and returns the previous state.
func (e *endpoint) update(stored store.Endpoint) (before store.Endpoint) {
	e.mu.Lock()
	defer e.mu.Unlock()

	before = e.stored
	e.stored = stored
	e.confirmedAt = time.Now()
	if !stored.EnabledAt.Equal(before.EnabledAt) {
		e.enabledAt = time.Now() // not stored.EnabledAt, which is by the database's clock
		e.circuit = circuit{}
		e.throttle = throttle{}
	}
	return before
}

// longEnabled reports whether the endpoint has been enabled long enough for the operator's redrive to finish.
func (e *endpoint) longEnabled(now time.Time) bool {
	e.mu.Lock()
	defer e.mu.Unlock()
	return e.stored.DisabledAt.IsZero() && now.Sub(e.enabledAt) > time.Minute
}

// capacity divides a relay's concurrency among endpoints. An endpoint may take more as long as enough stays free, so hung
// endpoints leave room for the next one, and idle endpoints reserve nothing.
type capacity struct {
	slots          int
	singleEndpoint bool // one receiver gets all events
	manyEndpoints  bool // hundreds of endpoints may hang at the same time
	staysClosed    bool // see Config.CircuitsStayClosed
	random         func() float64
	taken          atomic.Int64
	endpoints      atomic.Int64 // endpoints that this relay has used
}

// claimsByEndpoint reports whether the relay knows an event's endpoint before it claims the event.
func (c *capacity) claimsByEndpoint() bool { return c.singleEndpoint || c.manyEndpoints }

// allows reports whether an endpoint with that many active sends may start another. One unresponsive endpoint gets a
// third of the capacity, and two get a quarter each. A slow endpoint that delays others gets two thirds. Any other
// endpoint leaves a tenth free in case it hangs, unless it is the only one known. With many endpoints, unresponsive
// and slow ones get only one send each from the last half of the capacity.
func (c *capacity) allows(active int, unresponsive, delaysOthers bool) bool {
	free := c.slots - int(c.taken.Load())
	switch {
	case c.singleEndpoint || active == 0:
		return true
	case c.manyEndpoints && 2*free < c.slots && (unresponsive || delaysOthers):
		return false
	case unresponsive:
		return 2*active < free
	case delaysOthers:
		return active < 2*free
	default:
		return c.endpoints.Load() <= 1 || active < 9*(free-1)
	}
}

package relay

import (
	"context"
	"fmt"
	"runtime/debug"
	"time"

	"github.com/notifyq/notifyq/internal/base/timing"
)

// abandonGrace returns how long a send may outlive its context before the watchdog abandons it.
func (r *Relay) abandonGrace() time.Duration {
	return min((r.cfg.Lease-r.cfg.Timeout)/4, time.Second)
}

// send makes one attempt, if the event may be sent now. A publisher's panic becomes a result, and so does its exit from the
// goroutine.
func (r *Relay) send(e *Event) {
	returned := false
	defer func() {
		if returned {
			return
		}

		if p := recover(); p != nil {
			r.log.Error("publisher.panicked", "eventId", e.ID, "panicType", fmt.Sprintf("%T", p), "stack", string(debug.Stack()))
			r.conclude(e, Result{Class: Panicked, Error: r.cfg.Clean(fmt.Sprintf("the publisher panicked: %v", p))})
			return
		}

		r.log.Error("publisher.exited", "eventId", e.ID)
		r.conclude(e, Result{Class: Panicked, Error: "the publisher ended its goroutine"})
	}()

	if r.start(e) {
		result := r.attempt(e)
		r.conclude(e, result)
	}
	returned = true
}

// start acquires an endpoint slot and reports whether e may be sent now. If not, it ends the claim.
func (r *Relay) start(e *Event) bool {
	if why := r.inFlight.begin(e, time.Now(), r.cfg.Timeout, r.abandonGrace()); why != "" {
		r.endUnsent(e, release(e, 0, why))
		return false
	}

	ep, ok := r.takeEndpointSlot(e)
	if !ok {
		return false
	}

	if r.inFlight.isDraining() { // the drain may have begun during the endpoint lookup
		r.returnEndpointSlot(e)
		r.endUnsent(e, release(e, 0, "shutdown"))
		return false
	}

	if limit := r.maxAttempts(ep); limit > 0 && int(e.Failures) >= limit { // a relay lost its lease in the last attempt
		r.returnEndpointSlot(e)
		r.endUnsent(e, outcome{event: e, kind: failed, parked: "exhausted", unsent: true})
		return false
	}
	return true
}

// takeEndpointSlot acquires a slot for e's endpoint, or ends the claim if it cannot. ep is nil if the event has no
// endpoint.
//
//nolint:contextcheck // a send outlives the start of shutdown: it runs under r.sends
func (r *Relay) takeEndpointSlot(e *Event) (ep *endpoint, ok bool) {
	if r.cfg.Endpoint == nil {
		return nil, true
	}

	info := r.cfg.Endpoint(e)
	if info.Name == "" {
		return nil, true
	}

	ep, err := r.endpoints.find(r.sends, info)
	if err != nil {
		r.endUnsent(e, release(e, time.Second, "endpoint unknown"))
		return nil, false
	}
	if ep == nil {
		r.endUnsent(e, release(e, time.Second, "endpoint unknown"))
		return nil, false
	}

	slot, wait := ep.takeSlot(e, time.Now())
	switch slot {
	case slotGranted:
		r.inFlight.setEndpoint(e, ep)
		return ep, true
	case slotDisabled:
		r.endUnsent(e, parkUntilEnabled(e, ep))
	case slotDeferred:
		r.endUnsent(e, r.deferFor(e, ep))
	case slotLater:
		r.endUnsent(e, release(e, wait, "endpoint busy"))
	}

	return nil, false
}

// returnEndpointSlot may be called more than once.
func (r *Relay) returnEndpointSlot(e *Event) {
	if ep := r.inFlight.endpointOf(e); ep != nil && e.slotReturned.CompareAndSwap(false, true) {
		ep.returnSlot(e.startedAt, time.Now())
	}
}

// maxAttempts returns the number of failures after which an event for ep is parked, or 0 for no limit.
func (r *Relay) maxAttempts(ep *endpoint) int {
	if ep != nil && ep.info.MaxAttempts > 0 {
		return ep.info.MaxAttempts
	}
	return r.cfg.MaxAttempts
}

// attempt calls the publisher.
//
//nolint:contextcheck // a send outlives the start of shutdown: it runs under r.sends
func (r *Relay) attempt(e *Event) Result {
	ctx, cancel := context.WithDeadline(r.sends, e.deadline)
	defer cancel()
	return r.cfg.Publish(ctx, e)
}

// conclude turns a result into an outcome. If the watchdog or the drain has already concluded the event, the result is
// ignored, and even an acknowledged event is sent again with the same ID.
func (r *Relay) conclude(e *Event, result Result) {
	r.returnEndpointSlot(e)
	if e.tryConclude() {
		r.decide(e, result)
		return
	}

	if e.abandoned.Load() {
		r.inFlight.countAbandoned(-1)
	}
}

// abandon stops waiting for a send that ignores its context. Its goroutine cannot be stopped, only counted.
func (r *Relay) abandon(e *Event, now time.Time) {
	e.abandoned.Store(true)
	r.inFlight.countAbandoned(1)

	if !e.tryConclude() { // it has just returned
		r.inFlight.countAbandoned(-1)
		return
	}

	r.returnEndpointSlot(e)
	r.log.Error("publisher.stuck", "eventId", e.ID, "durationMs", now.Sub(e.startedAt).Milliseconds())
	r.decide(e, Result{Class: Unknown, Error: "the publisher did not return in time"})
}

// maxRetryAfter caps the delay that a receiver can request.
const maxRetryAfter = 24 * time.Hour

// decide turns the result of a concluded event into its outcome.
func (r *Relay) decide(e *Event, result Result) {
	ep := r.inFlight.endpointOf(e)
	if result.Class == Unavailable {
		r.pause(e)
		return
	}

	if result.Class == Skipped {
		o := release(e, result.RetryAfter, "skipped")
		o.result = result
		r.record(o)
		return
	}

	responded := result.Class == Accepted || result.Class == Rejected || result.Class == Gone
	if responded && r.inFlight.resume(e.startedAt) {
		r.log.Info("relay.publisher_available")
	}
	if ep != nil {
		ep.observe(e, result, time.Now())
	}

	switch {
	case result.Class == Accepted:
		r.record(outcome{event: e, kind: published})
	case result.Class == Gone && ep != nil:
		r.disable(e, ep)
	default:
		r.record(r.countFailure(e, ep, result))
	}
}

// countFailure decides whether a failed event waits for its next attempt or is parked.
func (r *Relay) countFailure(e *Event, ep *endpoint, result Result) outcome {
	failures := int(e.Failures) + 1
	limit := r.maxAttempts(ep)
	o := outcome{event: e, kind: failed, result: result}

	var to Endpoint
	if ep != nil {
		to = ep.info
	}

	switch {
	case result.Class == Permanent:
		o.parked = "refused"
	case limit > 0 && failures >= limit:
		o.parked = "exhausted"
	default:
		o.delay = max(r.cfg.Delay(to, failures), min(result.RetryAfter, maxRetryAfter))
	}
	return o
}

// record gives an outcome to the recorder.
func (r *Relay) record(o outcome) {
	r.recorder.Add(o)
	r.inFlight.recordsOutcome(o.event)
}

// pause stops claiming for a while and releases the event.
func (r *Relay) pause(e *Event) {
	if pause := r.inFlight.pause(time.Now(), r.cfg.MaxPause, r.cfg.Random()); pause > 0 {
		r.log.Warn("relay.publisher_unavailable", "eventId", e.ID, "pauseMs", pause.Milliseconds())
		signal(r.inFlight.kick) // so that the claimer waits for the end of the pause
	}
	r.record(release(e, 0, "publisher unavailable"))
}

// disable disables the endpoint and then parks the event.
//
//nolint:contextcheck // a send outlives the start of shutdown: it runs under r.sends
func (r *Relay) disable(e *Event, ep *endpoint) {
	if err := r.endpoints.reportOne(r.sends, ep); err != nil {
		r.record(release(e, time.Second, "endpoint gone"))
		return
	}
	r.record(parkUntilEnabled(e, ep))
}

// parkUntilEnabled parks an event until its endpoint is enabled.
func parkUntilEnabled(e *Event, ep *endpoint) outcome {
	return outcome{event: e, kind: released, disabled: ep.info.key(), delay: time.Second, why: "endpoint disabled"}
}

// release makes an event due again after delay, without counting a failure.
func release(e *Event, delay time.Duration, why string) outcome {
	return outcome{event: e, kind: released, delay: delay, why: why}
}

// endUnsent ends the claim of an unsent event, unless the drain already did.
func (r *Relay) endUnsent(e *Event, o outcome) {
	if e.tryConclude() {
		r.record(o)
	}
}

// watchEvery is the watchdog's polling interval.
const watchEvery = 50 * time.Millisecond

// watch abandons sends that outlive their context, because their goroutines cannot be stopped. It sleeps while no send
// is running.
func (r *Relay) watch(ctx context.Context) {
	for {
		select {
		case <-ctx.Done():
			return
		case <-r.inFlight.busy:
		}

		for r.inFlight.running() > 0 && ctx.Err() == nil {
			timing.Sleep(ctx, watchEvery)
			now := time.Now()
			for _, e := range r.inFlight.overdue(now, r.abandonGrace()) {
				r.abandon(e, now)
			}
		}
	}
}

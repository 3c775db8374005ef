package relay

import (
	"context"
	"fmt"
	"runtime/debug"
	"time"

	"github.com/notifyq/notifyq/internal/base/timing"
	"github.com/notifyq/notifyq/notifyqtype"
)

// abandonGrace returns how long a send may outlive its context before the watchdog abandons it.
func (r *Relay) abandonGrace() time.Duration {
	return min((r.cfg.Lease-r.cfg.Timeout)/4, time.Second)
}

func (r *Relay) startSend(event *Event) {
	r.senders.Go(func() { r.send(event) })
}

// send makes one attempt, if the event may be sent now. A publisher's panic becomes a result, and so does its exit from the
// goroutine.
func (r *Relay) send(event *Event) {
	returned := false
	defer func() {
		if returned {
			return
		}

		if panicked := recover(); panicked != nil {
			r.log.Error("publisher.panicked", "eventId", event.ID, "panicType", fmt.Sprintf("%T", panicked), "stack", string(debug.Stack()))
			r.conclude(event, Result{Class: Panicked, Error: r.cfg.Clean(fmt.Sprintf("the publisher panicked: %v", panicked))})
			return
		}

		r.log.Error("publisher.exited", "eventId", event.ID)
		r.conclude(event, Result{Class: Panicked, Error: "the publisher ended its goroutine"})
	}()

	if r.start(event) {
		result := r.attempt(event)
		r.conclude(event, result)
	}
	returned = true
}

// start acquires an endpoint slot and reports whether the event may be sent now. If not, it ends the claim.
func (r *Relay) start(event *Event) bool {
	if !r.awaitTurn(event) {
		waited := min(event.ClaimedAt.Sub(event.Due.At), maxRetryAfter)
		r.endUnsent(event, releaseOutcome(event, -waited, "endpoint busy")) // it keeps its place
		return false
	}

	if why := r.inFlight.beginSend(event, time.Now(), r.cfg.Timeout, r.abandonGrace()); why != "" {
		r.endUnsent(event, releaseOutcome(event, 0, why))
		return false
	}

	ep, ok := r.takeEndpointSlot(event)
	if !ok {
		return false
	}

	if r.inFlight.isDraining() { // the drain may have begun during the endpoint lookup
		r.returnEndpointSlot(event)
		r.endUnsent(event, releaseOutcome(event, 0, "shutdown"))
		return false
	}

	// An expired claim counts as a failure, so the event has no attempts left if a relay lost its lease during the last
	// one.
	if limit := r.maxAttempts(event, ep); limit > 0 && int(event.Failures) >= limit {
		r.returnEndpointSlot(event)
		r.endUnsent(event, outcome{event: event, kind: failed, parkReason: "exhausted", unsent: true})
		return false
	}
	return true
}

// takeEndpointSlot acquires a slot for the event's endpoint, or ends the claim if it cannot. ep is nil if the event has no
// endpoint. It is also nil for a test, which neither depends on its endpoint's health nor changes it.
//
//nolint:contextcheck // a send outlives the start of shutdown: it runs under r.sendCtx
func (r *Relay) takeEndpointSlot(event *Event) (ep *endpoint, ok bool) {
	if r.cfg.Endpoint == nil || event.isTest() {
		return nil, true
	}

	info := r.cfg.Endpoint(event)
	if info.Name == "" {
		return nil, true
	}

	ep, err := r.endpoints.find(r.sendCtx, info)
	if err != nil {
		r.endUnsent(event, releaseOutcome(event, time.Second, "endpoint unknown"))
		return nil, false
	}
	if ep == nil {
		r.endUnsent(event, releaseOutcome(event, time.Second, "endpoint unknown"))
		return nil, false
	}

	slot, wait := ep.takeSlot(event, time.Now())
	r.endpoints.watch(ep)

	switch slot {
	case slotGranted:
		r.inFlight.setEndpoint(event, ep)
		return ep, wait == 0 || r.awaitStart(event, ep, wait)
	case slotDisabled:
		r.endUnsent(event, parkUntilEnabled(event, ep))
	case slotDeferred:
		r.endUnsent(event, r.deferFor(event, ep))
	case slotLater:
		r.endUnsent(event, releaseOutcome(event, wait, "endpoint busy"))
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
func (r *Relay) maxAttempts(e *Event, ep *endpoint) int {
	if e.Source().IsForwarded() { // a request must outlast a full backlog, and its receiver refuses it once it is too old
		return 0
	}
	if e.isTest() {
		return 1
	}
	if ep != nil && ep.info.MaxAttempts > 0 {
		return ep.info.MaxAttempts
	}
	return r.cfg.MaxAttempts
}

// attempt calls the publisher.
//
//nolint:contextcheck // a send outlives the start of shutdown: it runs under r.sendCtx
func (r *Relay) attempt(e *Event) Result {
	ctx, cancel := context.WithDeadline(r.sendCtx, e.deadline)
	defer cancel()

	e.requested.Store(true)
	return r.cfg.Publish(ctx, e)
}

// conclude turns a result into an outcome. If the watchdog or the drain has already concluded the event, the result is
// ignored, and even an acknowledged event is sent again with the same ID.
func (r *Relay) conclude(e *Event, result Result) {
	r.returnEndpointSlot(e)
	if e.tryConclude() {
		r.recordResult(e, result)
		return
	}

	if e.abandoned.Load() {
		r.inFlight.countAbandoned(-1)
	}
}

// abandon stops waiting for a send that ignores its context. Its goroutine cannot be stopped, only counted.
func (r *Relay) abandon(e *Event, now time.Time) {
	// Mark the send before concluding it. If it returns right afterwards, conclude must see the mark to undo the count.
	e.abandoned.Store(true)
	r.inFlight.countAbandoned(1)

	if !e.tryConclude() { // it has just returned
		r.inFlight.countAbandoned(-1)
		return
	}

	r.returnEndpointSlot(e)
	r.log.Error("publisher.stuck", "eventId", e.ID, "durationMs", now.Sub(e.startedAt).Milliseconds())
	r.recordResult(e, Result{Class: Unknown, Error: "the publisher did not return in time"})
}

// maxRetryAfter caps the delay that a receiver can request.
const maxRetryAfter = 24 * time.Hour

// recordResult turns the result of a concluded event into its outcome.
func (r *Relay) recordResult(event *Event, result Result) {
	ep := r.inFlight.endpointOf(event)
	if result.Class == Unavailable {
		r.pauseClaims(event)
		return
	}

	if result.Class != Accepted && result.Class != Permanent {
		r.inFlight.noteFailedSend(time.Now())
	}

	if result.Class == Skipped {
		o := releaseOutcome(event, result.RetryAfter, "skipped")
		o.result = result
		r.record(o)
		return
	}

	event.logAttempt(result)

	responded := result.Class == Accepted || result.Class == Rejected || result.Class == Gone
	if responded && r.inFlight.resume(event.startedAt) {
		r.log.Info("relay.publisher_available")
	}

	refused := false
	if ep != nil {
		refused = ep.recordResult(event, result, time.Now())
		r.endpoints.watch(ep)
	} else if !r.cfg.Tenants {
		r.failing.recordResult(event, result.Class, time.Now())
	}

	switch {
	case result.Class == Accepted:
		if !r.continueRun(event) {
			r.record(outcome{event: event, kind: published})
		}
	case result.Class == Gone && ep != nil:
		r.disableEndpoint(event, ep)
	case refused:
		r.endpoints.requestLease(ep)
		r.record(r.countThrottle(event, ep, result))
	default:
		r.record(r.countFailure(event, ep, result))
	}
}

// logAttempt notes the attempt of a tenant's delivery, for whichever outcome follows. Only the goroutine that has concluded the event
// may call it.
func (e *Event) logAttempt(result Result) {
	if e.Delivery == nil || !e.requested.Load() {
		return
	}

	e.attempt = &notifyqtype.WebhookAttempt{
		At:       e.AttemptedAt(),
		Status:   result.Status,
		Duration: time.Since(e.startedAt),
		Error:    result.Error,
		Response: result.Response,
	}
}

// countFailure decides whether a failed event waits for its next attempt or is parked.
func (r *Relay) countFailure(e *Event, ep *endpoint, result Result) outcome {
	failures := int(e.Failures) + 1
	limit := r.maxAttempts(e, ep)
	o := outcome{event: e, kind: failed, result: result}

	var to Endpoint
	if ep != nil {
		to = ep.info
	}

	switch {
	case result.Class == Permanent:
		o.parkReason = "refused"
	case limit > 0 && failures >= limit:
		o.parkReason = "exhausted"
	default:
		o.delay = max(r.cfg.Delay(to, failures), min(result.RetryAfter, maxRetryAfter))
	}
	return o
}

// record gives an outcome to the recorder.
func (r *Relay) record(o outcome) {
	o.event.endTurn()
	r.recorder.Add(o)
	r.inFlight.markOutcomeKnown(o.event)
}

// pauseClaims stops claiming for a while and releases the event.
func (r *Relay) pauseClaims(e *Event) {
	pause, log := r.inFlight.pause(time.Now(), r.cfg.Random())
	if log {
		r.log.Warn("relay.publisher_unavailable", "eventId", e.ID, "pauseMs", pause.Milliseconds())
	}
	if pause > 0 {
		signal(r.inFlight.kick) // so that the claimer waits for the end of the pause
	}

	r.record(releaseOutcome(e, 0, "publisher unavailable"))
}

// disableEndpoint disables the endpoint and then parks the event.
//
//nolint:contextcheck // a send outlives the start of shutdown: it runs under r.sendCtx
func (r *Relay) disableEndpoint(e *Event, ep *endpoint) {
	if err := r.endpoints.reportOne(r.sendCtx, ep); err != nil {
		r.record(releaseOutcome(e, time.Second, "endpoint gone"))
		return
	}
	r.record(parkUntilEnabled(e, ep))
}

// parkUntilEnabled parks an event until its endpoint is enabled.
func parkUntilEnabled(e *Event, ep *endpoint) outcome {
	return outcome{event: e, kind: released, disabled: ep.info.key(), delay: time.Second, why: "endpoint disabled"}
}

// releaseOutcome makes an event due again after delay, without counting a failure.
func releaseOutcome(e *Event, delay time.Duration, why string) outcome {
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

// watchdogLoop abandons sends that outlive their context, because their goroutines cannot be stopped. It sleeps while no send
// is running.
func (r *Relay) watchdogLoop(ctx context.Context) {
	for {
		select {
		case <-ctx.Done():
			return
		case <-r.inFlight.busy:
		}

		for r.inFlight.activeCount() > 0 && ctx.Err() == nil {
			// After a stall of the process, every send is overdue. Those that work return during the sleep.
			overdue := r.inFlight.overdueSends(time.Now(), r.abandonGrace())
			timing.Sleep(ctx, watchEvery)
			for _, e := range overdue {
				r.abandon(e, time.Now())
			}

			r.inFlight.checkSlowSends(time.Now())
		}
	}
}

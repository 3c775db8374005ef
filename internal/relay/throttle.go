package relay

import (
	"context"
	"maps"
	"slices"
	"time"

	"github.com/google/uuid"

	"github.com/notifyq/notifyq/internal/base/timing"
	"github.com/notifyq/notifyq/internal/policy/breaker"
	"github.com/notifyq/notifyq/internal/store"
)

// Suppose that an endpoint accepts 20 requests a second and answers 429 to the rest:
//
//  1. Its refusals give it a rate, which then rises and falls around 20. The refused events keep their attempts. refusals.go decides
//     which responses count.
//  2. The relay claims only what that rate lets it start within paceAhead. Each send sleeps until its start, so that the time of a
//     claim does not disturb the spacing.
//  3. The relay takes the endpoint's pacing lease. Any other relay that gets a refusal stops sending until that lease ends.
//
// Without the lease, the requests of two relays collide at a receiver that allows no burst, and both rates fall towards zero.
// The lease is only a hint. Claims still decide who sends an event.

const (
	// The backoff after a refusal that uses no attempt. For freeThrottles, it adds up to about eight minutes.
	minThrottleDelay = time.Second
	maxThrottleDelay = time.Minute

	// paceAhead must outlast a slow claim. Otherwise, the starts have gaps, which look like a lower limit.
	paceAhead = 500 * time.Millisecond
	// minBlackout is longer than the refusals at the end of a one-second window.
	minBlackout = 2 * time.Second
	// A receiver without a burst accepts one of many simultaneous requests, whatever its limit. From a rate of 1, one collision with another
	// relay would end the search far too low. A rate therefore begins at firstRate, unless the receiver makes each refusal cost a pause.
	firstRate = 10
	// A 429 is no failure of an endpoint that has accepted an event within acceptsFor.
	acceptsFor = time.Minute

	// pacingLease outlasts the time from one refusal to the next while a rate is at the receiver's limit.
	pacingLease = 15 * time.Second
	// pacingInterval lets the endpoints that need a lease share a statement.
	pacingInterval = 50 * time.Millisecond
)

// throttle spaces one relay's sends to an endpoint that refuses requests. The zero value has no limit.
type throttle struct {
	breaker.AdaptiveRate
	refusals
	nextAt      time.Time // the next free start
	pausedUntil time.Time
	leasedUntil time.Time // when this relay's pacing lease ends
	acceptedAt  time.Time
	refused     []uuid.UUID // up to minEvents events that were refused since then
	overshot    bool        // the receiver asked for its last pause right after it had accepted an event
	startsLow   bool        // the rate is new, and gets firstRate once the receiver has accepted an event
}

// wait returns the time until the next free start.
func (t *throttle) wait(now time.Time) time.Duration {
	return max(later(t.nextAt, t.pausedUntil).Sub(now), 0)
}

// takeStart reserves the next start, and returns the time until then.
func (t *throttle) takeStart(now time.Time) time.Duration {
	if !t.Active() {
		return 0
	}

	wait := t.wait(now)
	t.nextAt = now.Add(wait + t.Gap())
	return wait
}

// freeStarts returns how many starts are free within paceAhead, if they are gap apart.
func (t *throttle) freeStarts(gap time.Duration, now time.Time) int {
	left := paceAhead - t.wait(now)
	if left < 0 {
		return 0
	}
	return 1 + int(left/gap)
}

// room limits a claim of n events to those that can start within paceAhead. starting events are claimed, but have no start yet.
// If it allows none, again is when to check next.
func (t *throttle) room(n, starting int, now time.Time) (allowed int, again time.Time) {
	if !t.Active() {
		return n, time.Time{}
	}

	// Wait until half of the reserved starts have passed, so that one claim takes several events.
	wait := t.wait(now)
	if wait > paceAhead/2 {
		return 0, now.Add(wait - paceAhead/2)
	}

	starts := t.freeStarts(t.Gap(), now)
	if starts <= starting {
		return 0, now.Add(paceAhead / 4)
	}
	return min(n, starts-starting), time.Time{}
}

func (t *throttle) recordAccepted(now time.Time) {
	if t.Active() && len(t.refused) == minEvents && now.Sub(t.acceptedAt) >= minBlackout {
		if t.overshot { // a new search would only cause the next pause
			t.Resume(now)
		} else {
			t.Restart(now)
		}
	}
	t.overshot = false

	t.Accept(now)
	t.acceptedAt = now
	t.raiseNewRate(now)
	t.refused = t.refused[:0]
	t.easePressure()

	// The start that follows a long gap would not notice that the rate has risen.
	if t.Gap() < paceAhead && t.nextAt.Sub(now) > 2*paceAhead {
		t.nextAt = now
	}
}

// lowerRate may also start one.
func (t *throttle) lowerRate(retryAfter time.Duration, now time.Time) {
	wasActive := t.Active()
	t.Refuse(now)
	if !wasActive && t.Active() {
		t.startsLow = retryAfter <= time.Second
		t.raiseNewRate(now)
	}
}

func (t *throttle) removeRate() {
	t.AdaptiveRate = breaker.AdaptiveRate{}
	t.nextAt = time.Time{}
	t.calmGap = 0
}

// recordRefused notes a refused event. A Retry-After may concern only its event, so it pauses the endpoint only after several events
// were refused in a row. One second is the least that the header can say, and is left to the rate. Pausing for it would waste a
// quarter of what a limit per second allows.
func (t *throttle) recordRefused(event uuid.UUID, retryAfter time.Duration, now time.Time) {
	if len(t.refused) < minEvents && !slices.Contains(t.refused, event) {
		t.refused = append(t.refused, event)
	}

	if t.Active() && len(t.refused) == minEvents && retryAfter > time.Second {
		t.overshot = now.Sub(t.acceptedAt) < minBlackout
		t.pause(now.Add(min(retryAfter, maxRetryWait)))
	}
}

func (t *throttle) raiseNewRate(now time.Time) {
	if t.startsLow && t.Active() && now.Sub(t.acceptedAt) < time.Second {
		t.startsLow = false
		t.Raise(firstRate, now)
	}
}

func (t *throttle) pause(until time.Time) { t.pausedUntil = later(t.pausedUntil, until) }

// throttleDelay returns the backoff after an event's nth refusal that used no attempt.
func throttleDelay(n int, retryAfter time.Duration, random float64) time.Duration {
	backoff := timing.BackoffTo(maxThrottleDelay, n, random)
	return max(backoff, minThrottleDelay, min(retryAfter, maxRetryAfter))
}

// countThrottle is countFailure for a refusal.
func (r *Relay) countThrottle(e *Event, ep *endpoint, result Result) outcome {
	if e.Throttles >= freeThrottles {
		return r.countFailure(e, ep, result)
	}

	delay := throttleDelay(int(e.Throttles)+1, result.RetryAfter, r.cfg.Random())
	return outcome{event: e, kind: failed, result: result, delay: delay, throttled: true}
}

// awaitStart sleeps until the start that takeSlot has reserved, and reports whether the send may begin. If not, it ends the claim.
//
//nolint:contextcheck // a send has no caller's context, and r.intakeCtx ends at shutdown
func (r *Relay) awaitStart(e *Event, ep *endpoint, wait time.Duration) bool {
	r.inFlight.suspendSend(e)
	timing.Sleep(r.intakeCtx, wait)

	why := "endpoint paused"
	if now := time.Now(); !ep.isPaused(now) {
		why = r.inFlight.beginSend(e, now, r.cfg.Timeout, r.abandonGrace())
	}
	if why == "" {
		return true
	}

	r.returnEndpointSlot(e)
	r.endUnsent(e, releaseOutcome(e, 0, why))
	return false
}

func (e *endpoint) isPaused(now time.Time) bool {
	e.mu.Lock()
	defer e.mu.Unlock()
	return now.Before(e.throttle.pausedUntil)
}

// neededLease returns the length of the pacing lease to ask for after a refusal, or 0 if none is needed. The lease covers a pause, so
// that the other relays keep it too.
func (e *endpoint) neededLease(now time.Time) time.Duration {
	e.mu.Lock()
	defer e.mu.Unlock()

	t := &e.throttle
	if !t.Active() || t.leasedUntil.After(later(now.Add(pacingLease*2/3), t.pausedUntil)) {
		return 0
	}
	return max(pacingLease, t.pausedUntil.Sub(now))
}

// noteLease notes who holds the pacing lease, and until when.
func (e *endpoint) noteLease(held bool, until time.Time) {
	e.mu.Lock()
	defer e.mu.Unlock()

	if held {
		e.throttle.leasedUntil = until
		return
	}
	e.throttle.pause(until)
}

// requestLease follows a refusal.
func (p *endpoints) requestLease(ep *endpoint) {
	p.mu.Lock()
	p.refusing[ep.info.key()] = ep
	p.mu.Unlock()

	signal(p.refused)
}

// pacingLoop takes the pacing leases of the endpoints that refuse requests.
func (p *endpoints) pacingLoop(ctx context.Context) {
	for {
		select {
		case <-ctx.Done():
			return
		case <-p.refused:
		}

		// After an error, the next refusal asks again.
		if err := p.takeLeases(ctx); err != nil && ctx.Err() == nil {
			p.relay.log.Warn("relay.endpoints_failed", "error", store.Describe(err))
		}
		timing.Sleep(ctx, pacingInterval)
	}
}

func (p *endpoints) takeLeases(ctx context.Context) error {
	p.mu.Lock()
	refusing := maps.Clone(p.refusing)
	clear(p.refusing)
	p.mu.Unlock()

	var wanted []store.PacingLease
	for key, ep := range refusing {
		if length := ep.neededLease(time.Now()); length > 0 {
			wanted = append(wanted, store.PacingLease{EndpointKey: key, Length: length})
		}
	}
	if len(wanted) == 0 {
		return nil
	}

	return p.relay.taskCall(ctx, func(ctx context.Context) error {
		leases, err := p.relay.cfg.Store.TakePacingLeases(ctx, p.relay.cfg.Pool, p.pacer, wanted)
		if err != nil {
			return err
		}

		for _, lease := range leases {
			refusing[lease.EndpointKey].noteLease(lease.Held, time.Now().Add(lease.Length))
		}
		return nil
	})
}

package relay

import (
	"net/http"
	"time"
)

// Not every refusal asks for a lower rate. Suppose that a receiver always answers 429 to one event in 20:
//
//  1. An event's first refusal adds to the endpoint's pressure, and each success takes from it. Only full pressure starts a rate, so
//     this endpoint gets none.
//  2. If a burst has started one, only an event's first two refusals lower it. Its retries would otherwise outnumber the successes.
//  3. If the rate falls far although there is no pressure, slowing down does not help, and the rate is removed.
//
// A small receiver or its proxy answers 502 or 503 instead. So does one that is down, or that cannot handle one of its topics. A lower
// rate helps neither, and would delay the other topics. These responses therefore lower the rate only until it passes longestOverloadGap.
// They are then left to the circuit, until the pressure has gone or the circuit has closed.

const (
	// freeThrottles is how many refusals an event can get without using an attempt. It is limited, because nothing else ends an event
	// whose receiver always answers 429.
	freeThrottles = 20
	// freeOverloads is that limit for a 502 or 503. It is lower, because a 502 can follow a request that was handled.
	freeOverloads = 5

	// fullPressure is how many more new events an endpoint must refuse than it accepts, before it gets a rate.
	fullPressure = 8
	// tellingRefusals is how many refusals of an event say something about the rate.
	tellingRefusals = 2
	// uselessSlowdown is the factor by which a rate may fall without pressure.
	uselessSlowdown = 4
	// longestOverloadGap is the time between two requests at the lowest rate that 502 and 503 may set.
	longestOverloadGap = 2 * time.Second
)

// refusals is the part of a throttle that decides whether a rate helps.
type refusals struct {
	pressure          int
	calmGap           time.Duration // of the highest rate with at most half pressure; 0 after full pressure
	loweredByOverload bool          // one 502 must not end a low rate that 429s have set
	leftToCircuit     bool          // 502 and 503 set no rate
}

func (r Result) isOverload() bool {
	return r.Status == http.StatusBadGateway || r.Status == http.StatusServiceUnavailable
}

// isRefusal reports whether an event is retried as countThrottle says. notifyqtest.RunDue cannot wait for a rate, so a 502
// or 503 is an ordinary failure there.
func (e *endpoint) isRefusal(event *Event, result Result) bool {
	if result.isOverload() {
		return event.Throttles < freeOverloads && !e.capacity.staysClosed
	}
	return result.Status == http.StatusTooManyRequests
}

// slowDown records a refusal. It reports false if that is left to the circuit.
func (e *endpoint) slowDown(event *Event, result Result, now time.Time) bool {
	t := &e.throttle
	if event.Throttles == 0 {
		t.addPressure()
	}

	if result.isOverload() {
		if e.circuit.open || (t.loweredByOverload && t.Gap() > longestOverloadGap) {
			t.leftToCircuit = true
			t.removeRate()
		}
		if t.leftToCircuit {
			return false
		}

		// A maintenance page often asks for minutes, and is gone in seconds.
		result.RetryAfter = min(result.RetryAfter, maxUntriedWait)
	}

	if event.Throttles < tellingRefusals && (t.Active() || t.pressure == fullPressure) {
		t.lowerRate(result.RetryAfter, now)
		t.loweredByOverload = result.isOverload()
	}
	t.recordRefused(event.ID, result.RetryAfter, now)

	// A 429 counts against the endpoint only if that accepts nothing, which the first one after an idle time does not show.
	repeated := len(t.refused) == minEvents || event.Throttles >= freeThrottles
	if !result.isOverload() && repeated && now.Sub(t.acceptedAt) > acceptsFor {
		e.atFault = true
		e.countFailure(now)
	}
	return true
}

func (r *refusals) addPressure() {
	r.pressure = min(r.pressure+1, fullPressure)
	if r.pressure == fullPressure {
		r.calmGap = 0
	}
}

// easePressure follows a success.
func (t *throttle) easePressure() {
	t.pressure = max(t.pressure-1, 0)
	t.leftToCircuit = t.leftToCircuit && t.pressure > 0
	if t.pressure > fullPressure/2 {
		return
	}

	switch gap := t.Gap(); {
	case t.calmGap == 0 || gap < t.calmGap:
		t.calmGap = gap
	case t.pressure == 0 && gap > uselessSlowdown*t.calmGap:
		t.removeRate()
	}
}

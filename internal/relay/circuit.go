package relay

import (
	"slices"
	"time"

	"github.com/google/uuid"

	"github.com/notifyq/notifyq/internal/policy/breaker"
)

const (
	// A circuit opens after openAfter consecutive failures of at least minEvents events, over at least minOutage or with a
	// Retry-After. Fewer events are limited well enough by their own backoff.
	openAfter = 10
	minEvents = 3
	minOutage = time.Second
	// probeInterval separates probes by untried events.
	probeInterval = time.Second
	// A Retry-After may concern only its event, so its effect on probes by other events is capped.
	maxUntriedWait = 5 * time.Second
	maxRetryWait   = 5 * time.Minute
	// idleTimeout is how long an open circuit waits for an event to probe with before it closes.
	idleTimeout = time.Minute
)

// circuit is one relay's circuit breaker for one endpoint. The zero value is closed.
type circuit struct {
	healthy      bool        // the last send succeeded
	failedEvents []uuid.UUID // up to openAfter events that have failed since the last success
	failures     int
	failingSince time.Time // when the first of these failures happened

	open    bool
	probes  int
	probeAt time.Time // when an untried event may probe
	retryAt time.Time // when any event may probe

	closedAt time.Time // when a success last closed the circuit
	rampFrom int       // the concurrency at closedAt
}

// allows reports whether an event may be sent now.
func (c *circuit) allows(untried bool, now time.Time) bool {
	return !c.open || !now.Before(c.retryAt) || (untried && !now.Before(c.probeAt))
}

// concurrencyLimit returns the allowed concurrency. After the circuit closes, it doubles each second until it reaches
// maxConcurrency.
func (c *circuit) concurrencyLimit(maxConcurrency int, now time.Time) int {
	if c.open || c.closedAt.IsZero() {
		return maxConcurrency
	}

	const maxDoublings = 16
	seconds := max(now.Sub(c.closedAt)/time.Second, 0)
	return min(maxConcurrency, c.rampFrom<<min(seconds, maxDoublings))
}

// expire closes a circuit that has had nothing to probe with, because its evidence is out of date.
func (c *circuit) expire(now time.Time) {
	if c.open && now.Sub(c.retryAt) > idleTimeout {
		*c = circuit{}
	}
}

// recordStart records the start of a send. The next probe is timed from here, so that a hanging probe does not delay it.
func (c *circuit) recordStart(now time.Time, random func() float64) {
	if !c.open {
		return
	}

	cooldown := breaker.DefaultCooldown.After(c.probes, random())
	c.probeAt = now.Add(probeInterval)
	c.retryAt = now.Add(cooldown)
	c.probes++
}

// recordSuccess records a success and reports whether it closed the circuit. active sends are still running.
func (c *circuit) recordSuccess(now time.Time, active int) (closed bool) {
	closed = c.open
	if closed {
		*c = circuit{closedAt: now, rampFrom: active + 1}
	}

	c.healthy = true
	c.failedEvents = c.failedEvents[:0]
	return closed
}

// recordFailure records a failed send.
func (c *circuit) recordFailure(e *Event, retryAfter time.Duration, now time.Time, random func() float64) {
	if e.startedAt.Before(c.closedAt) {
		return // part of an outage that is over
	}

	if len(c.failedEvents) == 0 {
		c.healthy = false
		c.failingSince = now
		c.failures = 0
	}

	c.failures++
	if len(c.failedEvents) < openAfter && !slices.Contains(c.failedEvents, e.ID) {
		c.failedEvents = append(c.failedEvents, e.ID)
	}

	enoughFailures := c.failures >= openAfter && len(c.failedEvents) >= minEvents
	lasting := retryAfter > 0 || now.Sub(c.failingSince) >= minOutage
	if !c.open && enoughFailures && lasting {
		c.open = true
		c.probeAt = now
		c.retryAt = now.Add(breaker.DefaultCooldown.After(0, random()))
	}

	if c.open && retryAfter > 0 {
		c.probeAt = later(c.probeAt, now.Add(min(retryAfter, maxUntriedWait)))
		c.retryAt = later(c.retryAt, now.Add(min(retryAfter, maxRetryWait)))
	}
}

func later(a, b time.Time) time.Time {
	if a.After(b) {
		return a
	}
	return b
}

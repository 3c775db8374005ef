package notifyq

import (
	"time"

	"github.com/notifyq/notifyq/internal/base/timing"
	"github.com/notifyq/notifyq/internal/engine/testmode"
)

// Internals exposed to the worker tests.

// WithFirstPause shortens the first pause of a misconfigured provider.
func (cfg WorkerConfig) WithFirstPause(d time.Duration) WorkerConfig {
	testmode.Set(&cfg, testmode.Options{Cooldown: d})
	return cfg
}

// WithClock sets the clock.
func (cfg WorkerConfig) WithClock(c *timing.Clock) WorkerConfig {
	cfg.clock = c
	return cfg
}

// WithClock sets the clock.
func (cfg RelayConfig) WithClock(c *timing.Clock) RelayConfig {
	cfg.clock = c
	return cfg
}

// Statuses lists every state in the order of its number.
func Statuses() []Status { return statuses[:] }

// Number is how s is stored.
func (s Status) Number() (int16, bool) { return s.number() }

// StatusFromNumber is the reverse of Number.
func StatusFromNumber(n int16) Status { return statusFromNumber(n) }

// WorkersMay and OperatorsMay report whether a transition table allows from → to.
func WorkersMay(from, to Status) bool { return allows(automaticTransitions, from, to) }

// OperatorsMay is WorkersMay for operator transitions.
func OperatorsMay(from, to Status) bool { return allows(operatorTransitions, from, to) }

// allows uses sourcesOf, from which the SQL guards are built.
func allows(table map[Status][]Status, from, to Status) bool {
	number, _ := from.number()
	for _, source := range sourcesOf(table, to) {
		if source == number {
			return true
		}
	}
	return false
}

// Package testmode lets notifyqtest and this module's tests inject policies and waits into a worker without adding to
// the public API.
package testmode

import (
	"time"

	"github.com/notifyq/notifyq/internal/base/timing"
	"github.com/notifyq/notifyq/internal/engine"
	"github.com/notifyq/notifyq/internal/postgres/listen"
)

// Options override parts of a client, worker or relay. The zero value overrides nothing.
type Options struct {
	// Retry wraps the configured retry policy.
	Retry func(engine.RetryPolicy) engine.RetryPolicy

	// DisableBreaker turns off the circuit breaker.
	DisableBreaker bool

	// DisableHeartbeat keeps the worker out of the worker list and the per-minute rollups.
	DisableHeartbeat bool

	// DisableWaitlists keeps every job that waits for a category limit due at its next opening.
	DisableWaitlists bool

	// SharePool makes a worker use the caller's pool. New sessions would cost a short-lived worker more than its jobs.
	SharePool bool

	// Cooldown is the first wait before an open circuit is probed.
	Cooldown time.Duration

	// KeepPrefetched never releases a job because calls are slow, for tests that block their provider.
	KeepPrefetched bool

	// QuickHook is how long jobs at the Resolve hook keep lower priorities from overtaking them.
	QuickHook time.Duration

	// RecoveryGrace is how long recovery waits after a database outage.
	RecoveryGrace time.Duration

	// Advanced is added to the time by which quiet hours apply.
	Advanced time.Duration

	// Listener overrides the timeouts of a worker's LISTEN connection.
	Listener listen.Times

	// EndpointSync is how often a relay synchronizes endpoint state with the database.
	EndpointSync time.Duration

	// AlwaysShare makes a client's notices store their variables as shared content, however small their audience is.
	AlwaysShare bool
}

// Slot is embedded in the configurations of a client, a worker and a relay. It exports no field or method, so it is
// invisible to users. The pointer lets NewWorker compare a RelayConfig with its zero value.
type Slot struct {
	marginSlot
	options    *Options
	sharesPool bool
}

type marginSlot = timing.MarginSlot

func (s *Slot) slot() *Slot { return s }

// Config is implemented by *notifyq.ClientConfig, *notifyq.WorkerConfig and *notifyq.RelayConfig.
type Config interface{ slot() *Slot }

// Set replaces the options of cfg.
func Set(cfg Config, o Options) { cfg.slot().options = &o }

// AlwaysSharePool turns on Options.SharePool whatever is set later, so that it also reaches the worker of notifyqtest.RunDue.
func AlwaysSharePool(cfg Config) { cfg.slot().sharesPool = true }

// Get returns the options of cfg.
func Get(cfg Config) Options {
	slot := cfg.slot()

	var o Options
	if slot.options != nil {
		o = *slot.options
	}
	if slot.sharesPool {
		o.SharePool = true
	}
	return o
}

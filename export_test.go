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

// TimeoutsOf returns the timeouts that NewWorker gives the providers of a channel.
func TimeoutsOf(cfg WorkerConfig, channel Channel) (all []time.Duration, err error) {
	if cfg, err = cfg.withDefaults(); err != nil {
		return nil, err
	}
	for _, p := range cfg.Providers[channel].members() {
		all = append(all, p.Timeout)
	}
	return all, cfg.validate()
}

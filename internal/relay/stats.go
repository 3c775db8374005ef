package relay

import (
	"context"
	"sync/atomic"
	"time"

	"github.com/notifyq/notifyq/internal/base/timing"
	"github.com/notifyq/notifyq/internal/store"
)

// counters holds a relay's totals since it started.
type counters struct {
	claimed   atomic.Int64
	published atomic.Int64
	failed    atomic.Int64
	parked    atomic.Int64
	released  atomic.Int64
	leaseLost atomic.Int64
	polledAt  atomic.Pointer[time.Time] // nil: never
}

// Counts holds a relay's totals since it started.
type Counts struct {
	Claimed   int64
	Published int64
	Failed    int64
	Parked    int64
	Released  int64
	LeaseLost int64
	Sending   int
	PolledAt  time.Time // zero: never
}

// Counts reads the counters.
func (r *Relay) Counts() Counts {
	c := &r.counts
	counts := Counts{
		Claimed:   c.claimed.Load(),
		Published: c.published.Load(),
		Failed:    c.failed.Load(),
		Parked:    c.parked.Load(),
		Released:  c.released.Load(),
		LeaseLost: c.leaseLost.Load(),
		Sending:   r.inFlight.activeCount(),
	}

	if at := c.polledAt.Load(); at != nil {
		counts.PolledAt = *at
	}
	return counts
}

// Sample is a snapshot of the outbox statistics.
type Sample struct {
	store.Outbox
	At time.Time
}

// Sample returns the latest sample, or nil before the first.
func (r *Relay) Sample() *Sample { return r.sample.Load() }

// sampleLoop samples the outbox periodically, so that reading metrics needs no query.
func (r *Relay) sampleLoop(ctx context.Context) {
	if r.cfg.Tenants {
		return
	}

	for ctx.Err() == nil {
		var outbox store.Outbox
		err := r.taskCall(ctx, func(ctx context.Context) (err error) {
			outbox, err = r.cfg.Store.Outbox(ctx, r.cfg.Pool, r.cfg.Thresholds)
			return err
		})
		if ctx.Err() != nil {
			return
		}
		if err != nil {
			r.log.Warn("relay.sample_failed", "error", store.Describe(err))
		} else {
			r.sample.Store(&Sample{Outbox: outbox, At: time.Now()})
		}

		timing.Sleep(ctx, timing.Jitter(r.cfg.SampleInterval, r.cfg.Random()))
	}
}

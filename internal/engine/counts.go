package engine

import (
	"slices"
	"sync/atomic"
	"time"

	"github.com/notifyq/notifyq/internal/store"
)

// counters holds a worker's totals since it started.
type counters struct {
	claimed, sent, retried, failed, deadLettered, released, deferred, leaseLost, recovered atomic.Int64
	polledAt                                                                               atomic.Pointer[time.Time] // nil: never
	suppressed                                                                             atomic.Int64
}

// Counts is a snapshot of the counters and the board.
type Counts struct {
	Claimed, Sent, Retried, Failed, DeadLettered, Released, Deferred, LeaseLost, Recovered int64
	Waiting, Running, Unrecorded                                                           int
	PolledAt                                                                               time.Time       // zero: never
	Doubted                                                                                map[string]bool // by channel
	Deliveries                                                                             map[string]Deliveries
	Suppressed                                                                             int64
}

// Counts reads the counters.
func (e *Engine) Counts() Counts {
	c := &e.counts
	counts := Counts{
		Claimed: c.claimed.Load(), Sent: c.sent.Load(), Retried: c.retried.Load(), Failed: c.failed.Load(),
		DeadLettered: c.deadLettered.Load(), Released: c.released.Load(), Deferred: c.deferred.Load(),
		LeaseLost: c.leaseLost.Load(), Recovered: c.recovered.Load(), Suppressed: c.suppressed.Load(),
	}
	if at := c.polledAt.Load(); at != nil {
		counts.PolledAt = *at
	}
	counts.Waiting, counts.Running, counts.Unrecorded = e.board.census()
	outages := e.Outages()
	counts.Doubted = make(map[string]bool, len(e.cfg.Lanes))
	counts.Deliveries = make(map[string]Deliveries, len(e.cfg.Lanes))
	for channel, l := range e.board.byChannel {
		counts.Deliveries[channel] = l.tallies.total()
		counts.Doubted[channel] = slices.ContainsFunc(outages, func(o store.LeftAlone) bool { return o.Channel == channel })
	}
	return counts
}

// census counts the waiting, running and unrecorded jobs. Starting jobs count as waiting.
func (b *board) census() (waits, runs, unrecorded int) {
	b.mu.Lock()
	defer b.mu.Unlock()
	for j := range b.jobs {
		switch j.state {
		case waiting, starting:
			waits++
		case running:
			runs++
		case ended:
			unrecorded++
		}
	}
	return waits, runs, unrecorded
}

// Outages lists the channels that fail as a whole for this worker.
func (e *Engine) Outages() (outages []store.LeftAlone) {
	e.board.mu.Lock()
	defer e.board.mu.Unlock()
	for _, l := range e.claimer.lanes {
		works := func(p *provider) bool { _, _, down := p.breaker.Outage(); return !down }
		if probeAt, job, ok := l.failover[0].breaker.Outage(); ok && !slices.ContainsFunc(l.failover, works) {
			outages = append(outages, store.LeftAlone{Channel: l.Channel, Until: probeAt, Job: job})
		}
	}
	return outages
}

// count records a claim's outcome.
func (c *counters) count(o *outcome) {
	switch o.kind {
	case sent:
		c.sent.Add(1)
	case retried:
		c.retried.Add(1)
	case finished:
		if o.decision.Status == statusFailed {
			c.failed.Add(1)
		} else {
			c.deadLettered.Add(1)
		}
	case expiredUnsent:
		c.failed.Add(1)
	case stopped:
		if o.job.verdict.Reason == store.ReasonSuppressed {
			c.suppressed.Add(1)
		}
	case released:
		if o.why != whySurplus { // routine, whereas an alert watches this counter
			c.released.Add(1)
		}
	}
}

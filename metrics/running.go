package metrics

import (
	"maps"
	"slices"
	"sync"
	"time"

	"github.com/notifyq/notifyq"
)

// AddWorker exports the metrics of a worker and its built-in relay. Pass the worker's Stats method, once per worker:
//
//	remove := collector.AddWorker(worker.Stats)
//
// Several workers are reported as one. Counts are summed, and the process is draining only when all of its workers
// are. Poll ages and circuit states report the worst value, ignoring draining workers while any other is running.
//
// If the process outlives the worker, call remove after the worker's Run returns, or alerts will report it as stuck.
// Counters keep a removed worker's totals. Calling remove again has no effect.
func (c *Collector) AddWorker(stats func() notifyq.WorkerStats) (remove func()) {
	return c.running.add(&member{stats: stats, isWorker: true})
}

// AddRelay exports the metrics of a relay created with [notifyq.NewRelay]. Pass the relay's Stats method. Relays are
// combined and removed as described for [Collector.AddWorker].
func (c *Collector) AddRelay(stats func() notifyq.RelayStats) (remove func()) {
	workerStats := func() notifyq.WorkerStats {
		return notifyq.WorkerStats{Relay: stats()}
	}
	return c.running.add(&member{stats: workerStats})
}

// member is a worker or a standalone relay.
type member struct {
	stats    func() notifyq.WorkerStats
	isWorker bool
}

// memberSet tracks the workers and relays of this process.
type memberSet struct {
	mu      sync.RWMutex
	members []*member
	removed totals // keeps counters from decreasing
}

func (r *memberSet) add(m *member) (remove func()) {
	r.mu.Lock()
	defer r.mu.Unlock()

	r.members = append(r.members, m)
	r.removed.hasRelay = true // a worker has one too
	if m.isWorker {
		r.removed.hasWorker = true
	}

	return sync.OnceFunc(func() { r.remove(m) })
}

func (r *memberSet) remove(m *member) {
	r.mu.Lock()
	defer r.mu.Unlock()

	r.members = slices.DeleteFunc(r.members, func(other *member) bool { return other == m })

	final := m.stats()
	r.removed.addCounters(&final)
}

func (r *memberSet) totals() *totals {
	r.mu.RLock()
	defer r.mu.RUnlock()

	t := r.removed
	t.Deliveries = maps.Clone(t.Deliveries)
	t.Doubted = map[notifyq.Channel]bool{}

	var draining []*notifyq.WorkerStats
	active := false
	for _, m := range r.members {
		s := new(m.stats())
		t.addCounters(s)
		t.addInFlight(s)

		if s.Draining {
			draining = append(draining, s)
			continue
		}

		active = active || m.isWorker
		t.addHealth(s)
	}

	// A draining worker stops polling, and would make a running one look stalled. Its health counts only if none is running.
	if !active {
		for _, s := range draining {
			t.Draining = true
			t.addHealth(s)
		}
	}
	return &t
}

// totals combines the statistics of several members.
type totals struct {
	notifyq.WorkerStats
	hasWorker bool
	hasRelay  bool
}

func (t *totals) addCounters(s *notifyq.WorkerStats) {
	t.Claimed += s.Claimed
	t.Sent += s.Sent
	t.Retried += s.Retried
	t.Failed += s.Failed
	t.DeadLettered += s.DeadLettered
	t.Released += s.Released
	t.Deferred += s.Deferred
	t.Suppressed += s.Suppressed
	t.IsolatedFailures += s.IsolatedFailures
	t.AccountFailures += s.AccountFailures
	t.AccountSent += s.AccountSent
	t.NoAccount += s.NoAccount
	t.LeaseLost += s.LeaseLost
	t.Recovered += s.Recovered
	addRelayCounters(&t.Relay, &s.Relay)
	addRelayCounters(&t.TenantWebhooks, &s.TenantWebhooks)

	if t.Deliveries == nil {
		t.Deliveries = map[notifyq.Channel]notifyq.DeliveryCounts{}
	}

	for channel, d := range s.Deliveries {
		sum := t.Deliveries[channel]
		sum.Sent += d.Sent
		sum.Retried += d.Retried
		sum.Failed += d.Failed
		sum.DeadLettered += d.DeadLettered
		sum.LateSeconds += d.LateSeconds
		t.Deliveries[channel] = sum
	}
}

func addRelayCounters(sum, s *notifyq.RelayStats) {
	sum.Claimed += s.Claimed
	sum.Published += s.Published
	sum.Failed += s.Failed
	sum.Parked += s.Parked
	sum.Released += s.Released
	sum.LeaseLost += s.LeaseLost
}

func (t *totals) addInFlight(s *notifyq.WorkerStats) {
	t.Waiting += s.Waiting
	t.Running += s.Running
	t.Unrecorded += s.Unrecorded
	t.Relay.Sending += s.Relay.Sending
}

func (t *totals) addHealth(s *notifyq.WorkerStats) {
	t.PolledAt = earliest(t.PolledAt, s.PolledAt)
	t.Relay.PolledAt = earliest(t.Relay.PolledAt, s.Relay.PolledAt)
	for channel, open := range s.Doubted {
		t.Doubted[channel] = t.Doubted[channel] || open
	}
}

// earliest returns the earlier of two times, ignoring zero values.
func earliest(a, b time.Time) time.Time {
	if a.IsZero() || (!b.IsZero() && b.Before(a)) {
		return b
	}
	return a
}

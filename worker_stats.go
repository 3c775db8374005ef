package notifyq

import "time"

// WorkerStats holds a worker's counters since it started, and its current state.
type WorkerStats struct {
	Claimed, Sent, Retried int64
	Failed, DeadLettered   int64
	Released               int64 // returned to the queue without using an attempt, after an error or at shutdown
	Deferred               int64 // postponed by a rate limit
	Suppressed             int64 // cancelled because the recipient is on the suppression list
	LeaseLost              int64 // results discarded because the lease was lost
	Recovered              int64 // expired claims that this worker recovered
	// Waiting jobs are claimed but not started. Unrecorded jobs have an outcome that is not yet written.
	Waiting, Running, Unrecorded int
	// PolledAt is when the worker last looked for due jobs or found itself full, and zero before that. In a healthy
	// worker it is no older than PollInterval plus the duration of a claim.
	PolledAt time.Time
	// Draining reports whether a graceful shutdown has begun.
	Draining bool
	// Listening reports whether the worker's LISTEN connection is up. Without it, the worker polls.
	Listening bool
	// Doubted reports for each channel whether a circuit is open while no other call succeeds.
	Doubted map[Channel]bool
	// Deliveries counts the outcomes of provider calls by channel.
	Deliveries map[Channel]DeliveryCounts
	// Relay holds the counters of the worker's relay. It is zero without a Publisher.
	Relay RelayStats
	// TenantWebhooks counts the deliveries to tenants' endpoints. It has no outbox sample.
	TenantWebhooks RelayStats
}

// DeliveryCounts counts the outcomes of one channel's provider calls. It excludes jobs that ended without a call, such
// as expired ones.
type DeliveryCounts struct {
	Sent, Retried, Failed, DeadLettered int64
	// LateSeconds is the sum of the delays between each job's due time and the start of its call.
	LateSeconds float64
}

// Stats returns the worker's counters without querying the database.
func (w *Worker) Stats() WorkerStats {
	stats := WorkerStats{Draining: w.stopped.Load(), Listening: w.listening()}
	if w.tenantRelay != nil {
		stats.TenantWebhooks = w.tenantRelay.Stats()
	}
	if w.relay != nil {
		stats.Relay = w.relay.Stats()
		stats.Relay.Listening = stats.Listening
	}
	e := w.engine.Load()
	if e == nil {
		return stats
	}
	c := e.Counts()
	stats.Claimed, stats.Sent, stats.Retried, stats.Failed, stats.DeadLettered = c.Claimed, c.Sent, c.Retried, c.Failed, c.DeadLettered
	stats.Released, stats.Deferred, stats.LeaseLost, stats.Recovered = c.Released, c.Deferred, c.LeaseLost, c.Recovered
	stats.Waiting, stats.Running, stats.Unrecorded, stats.PolledAt = c.Waiting, c.Running, c.Unrecorded, c.PolledAt
	stats.Suppressed = c.Suppressed
	stats.Doubted = make(map[Channel]bool, len(c.Doubted))
	for channel, open := range c.Doubted {
		stats.Doubted[Channel(channel)] = open
	}
	stats.Deliveries = make(map[Channel]DeliveryCounts, len(c.Deliveries))
	for channel, d := range c.Deliveries {
		stats.Deliveries[Channel(channel)] = DeliveryCounts{d.Sent, d.Retried, d.Failed, d.DeadLettered, d.Late}
	}
	return stats
}

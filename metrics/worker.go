package metrics

import (
	"time"

	"github.com/prometheus/client_golang/prometheus"

	"github.com/notifyq/notifyq"
)

// workerCollector exports the totals of this process's workers and relays.
type workerCollector struct {
	running *running

	claimed        *prometheus.Desc
	outcomes       *prometheus.Desc
	recovered      *prometheus.Desc
	jobs           *prometheus.Desc
	polled         *prometheus.Desc
	draining       *prometheus.Desc
	circuitOpen    *prometheus.Desc
	deliveries     *prometheus.Desc
	late           *prometheus.Desc
	isolated       *prometheus.Desc
	tenantWebhooks *prometheus.Desc
	relayClaimed   *prometheus.Desc
	relayEvents    *prometheus.Desc
	relaySending   *prometheus.Desc
	relayPolled    *prometheus.Desc
}

func newWorkerCollector(running *running) *workerCollector {
	return &workerCollector{
		running: running,
		claimed: desc("worker_claimed_total", "Jobs claimed by this process."),
		outcomes: desc("worker_outcomes_total",
			"Outcomes of the jobs claimed by this process: sent, retried, failed, dead_lettered, released, suppressed, "+
				"deferred (by a rate limit) or lease_lost (the result was discarded).", "outcome"),
		recovered: desc("worker_recovered_total", "Jobs that this process recovered after another worker's lease expired."),
		isolated: desc("worker_isolated_failures_total",
			"Failed or dead-lettered jobs that show no incident, such as expiries in quiet hours and one chat webhook's repeated failures."),
		jobs: desc("worker_jobs",
			"Jobs held by this process, by state: waiting, running or unrecorded (the result is not yet written to the database).", "state"),
		polled:      desc("worker_poll_age_seconds", "Time since the worker last polled for due jobs."),
		draining:    desc("worker_draining", "1 if the worker is draining for a graceful shutdown."),
		circuitOpen: desc("worker_provider_doubted", "1 if this process has an open circuit and nothing else on the channel succeeds.", "channel"),
		deliveries: desc("worker_deliveries_total",
			"Delivery attempts made by this process, by channel and outcome.", "channel", "outcome"),
		late: desc("worker_late_seconds_total",
			"Total delay between jobs becoming due and their delivery attempts starting.", "channel"),
		relayClaimed: desc("relay_claimed_total", "Outbox events claimed by this process."),
		relayEvents: desc("relay_outcomes_total",
			"Outcomes of the events claimed by this process: published, failed, parked, released or lease_lost. Parked events are also counted as failed.", "outcome"),
		tenantWebhooks: desc("tenant_webhook_outcomes_total",
			"Outcomes of this process's deliveries to tenants' webhook endpoints. Parked deliveries are also counted as failed.", "outcome"),
		relaySending: desc("relay_sending", "Events currently being published."),
		relayPolled:  desc("relay_poll_age_seconds", "Time since the relay last polled for due events."),
	}
}

func (c *workerCollector) Describe(to chan<- *prometheus.Desc) {
	for _, d := range []*prometheus.Desc{
		c.claimed, c.outcomes, c.recovered, c.jobs, c.polled, c.draining, c.circuitOpen, c.deliveries, c.late, c.relayClaimed,
		c.relayEvents, c.relaySending, c.relayPolled, c.tenantWebhooks, c.isolated,
	} {
		to <- d
	}
}

func (c *workerCollector) Collect(to chan<- prometheus.Metric) {
	t := c.running.totals()
	if t.hasWorker {
		c.collectWorker(to, &t.WorkerStats)
	}
	if t.hasRelay {
		c.collectRelay(to, &t.Relay)
	}
	if t.hasWorker {
		collectRelayOutcomes(to, c.tenantWebhooks, &t.TenantWebhooks)
	}
}

func (c *workerCollector) collectWorker(to chan<- prometheus.Metric, s *notifyq.WorkerStats) {
	to <- counter(c.claimed, float64(s.Claimed))
	for outcome, n := range map[string]int64{
		"sent":          s.Sent,
		"retried":       s.Retried,
		"failed":        s.Failed,
		"dead_lettered": s.DeadLettered,
		"released":      s.Released,
		"deferred":      s.Deferred,
		"lease_lost":    s.LeaseLost,
		"suppressed":    s.Suppressed,
	} {
		to <- counter(c.outcomes, float64(n), outcome)
	}

	to <- counter(c.recovered, float64(s.Recovered))
	to <- counter(c.isolated, float64(s.IsolatedFailures))
	to <- gauge(c.jobs, float64(s.Waiting), "waiting")
	to <- gauge(c.jobs, float64(s.Running), "running")
	to <- gauge(c.jobs, float64(s.Unrecorded), "unrecorded")
	to <- gauge(c.draining, truth(s.Draining))

	for channel, circuitOpen := range s.Doubted {
		to <- gauge(c.circuitOpen, truth(circuitOpen), string(channel))
	}

	for channel, d := range s.Deliveries {
		for outcome, n := range map[string]int64{
			"sent":          d.Sent,
			"retried":       d.Retried,
			"failed":        d.Failed,
			"dead_lettered": d.DeadLettered,
		} {
			to <- counter(c.deliveries, float64(n), string(channel), outcome)
		}
		to <- counter(c.late, d.LateSeconds, string(channel))
	}

	if !s.PolledAt.IsZero() {
		to <- gauge(c.polled, time.Since(s.PolledAt).Seconds())
	}
}

func (c *workerCollector) collectRelay(to chan<- prometheus.Metric, r *notifyq.RelayStats) {
	to <- counter(c.relayClaimed, float64(r.Claimed))
	collectRelayOutcomes(to, c.relayEvents, r)
	to <- gauge(c.relaySending, float64(r.Sending))
	if !r.PolledAt.IsZero() {
		to <- gauge(c.relayPolled, time.Since(r.PolledAt).Seconds())
	}
}

func collectRelayOutcomes(to chan<- prometheus.Metric, desc *prometheus.Desc, r *notifyq.RelayStats) {
	for outcome, n := range map[string]int64{
		"published":  r.Published,
		"failed":     r.Failed,
		"parked":     r.Parked,
		"released":   r.Released,
		"lease_lost": r.LeaseLost,
	} {
		to <- counter(desc, float64(n), outcome)
	}
}

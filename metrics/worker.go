package metrics

import (
	"time"

	"github.com/prometheus/client_golang/prometheus"

	"github.com/notifyq/notifyq"
)

// workerCollector exports the totals of this process's workers and relays.
type workerCollector struct {
	running *memberSet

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
	accountJobs    *prometheus.Desc
	tenantWebhooks *prometheus.Desc
	relayClaimed   *prometheus.Desc
	relayEvents    *prometheus.Desc
	relaySending   *prometheus.Desc
	relayPolled    *prometheus.Desc
}

func newWorkerCollector(running *memberSet) *workerCollector {
	return &workerCollector{
		running: running,
		claimed: newDesc("worker_claimed_total", "Jobs claimed by this process."),
		outcomes: newDesc("worker_outcomes_total",
			"Outcomes of the jobs claimed by this process: sent, retried, failed, dead_lettered, released, suppressed, "+
				"account_failed (any failure of a tenant's own account), deferred (by a rate limit) or "+
				"lease_lost (the result was discarded).", "outcome"),
		recovered: newDesc("worker_recovered_total", "Jobs that this process recovered after another worker's lease expired."),
		isolated: newDesc("worker_isolated_failures_total",
			"Failed or dead-lettered jobs that show no incident, such as expiries in quiet hours and one chat webhook's repeated failures."),
		accountJobs: newDesc("worker_account_jobs_total", "Jobs for tenants' accounts, by result: sent or no_account.", "result"),

		jobs: newDesc("worker_jobs",
			"Jobs held by this process, by state: waiting, running or unrecorded (the result is not yet written to the database).",
			"state"),
		polled:   newDesc("worker_poll_age_seconds", "Time since the worker last polled for due jobs."),
		draining: newDesc("worker_draining", "1 if the worker is draining for a graceful shutdown."),
		circuitOpen: newDesc("worker_provider_doubted",
			"1 if this process has an open circuit and nothing else on the channel succeeds.",
			"channel"),

		deliveries: newDesc("worker_deliveries_total",
			"Attempts to send a job that this process made, by channel and outcome.", "channel", "outcome"),
		late: newDesc("worker_late_seconds_total",
			"Total delay between jobs becoming due and their attempts starting.", "channel"),

		relayClaimed: newDesc("relay_claimed_total", "Outbox events claimed by this process."),
		relayEvents: newDesc("relay_outcomes_total",
			"Outcomes of the events claimed by this process: published, failed, parked, released or lease_lost. Parked events are also counted as failed.",
			"outcome"),
		tenantWebhooks: newDesc("tenant_webhook_outcomes_total",
			"Outcomes of this process's deliveries to tenants' webhook endpoints. A successful attempt counts as published. "+
				"A delivery that is no longer retried counts as both parked and failed.",
			"outcome"),
		relaySending: newDesc("relay_sending", "Events currently being published."),
		relayPolled:  newDesc("relay_poll_age_seconds", "Time since the relay last polled for due events."),
	}
}

func (c *workerCollector) Describe(ch chan<- *prometheus.Desc) {
	ch <- c.claimed
	ch <- c.outcomes
	ch <- c.recovered
	ch <- c.jobs
	ch <- c.polled
	ch <- c.draining
	ch <- c.circuitOpen
	ch <- c.deliveries
	ch <- c.late
	ch <- c.relayClaimed
	ch <- c.relayEvents
	ch <- c.relaySending
	ch <- c.relayPolled
	ch <- c.tenantWebhooks
	ch <- c.isolated
	ch <- c.accountJobs
}

func (c *workerCollector) Collect(ch chan<- prometheus.Metric) {
	t := c.running.totals()
	if t.hasWorker {
		c.collectWorker(ch, &t.WorkerStats)
	}
	if t.hasRelay {
		c.collectRelay(ch, &t.Relay)
	}
	if t.hasWorker {
		collectRelayOutcomes(ch, c.tenantWebhooks, &t.TenantWebhooks)
	}
}

func (c *workerCollector) collectWorker(ch chan<- prometheus.Metric, s *notifyq.WorkerStats) {
	ch <- counter(c.claimed, float64(s.Claimed))
	ch <- counter(c.outcomes, float64(s.Sent), "sent")
	ch <- counter(c.outcomes, float64(s.Retried), "retried")
	ch <- counter(c.outcomes, float64(s.Failed), "failed")
	ch <- counter(c.outcomes, float64(s.DeadLettered), "dead_lettered")
	ch <- counter(c.outcomes, float64(s.Released), "released")
	ch <- counter(c.outcomes, float64(s.Deferred), "deferred")
	ch <- counter(c.outcomes, float64(s.LeaseLost), "lease_lost")
	ch <- counter(c.outcomes, float64(s.Suppressed), "suppressed")
	ch <- counter(c.outcomes, float64(s.AccountFailures), "account_failed")

	ch <- counter(c.recovered, float64(s.Recovered))
	ch <- counter(c.isolated, float64(s.IsolatedFailures))
	ch <- counter(c.accountJobs, float64(s.AccountSent), "sent")
	ch <- counter(c.accountJobs, float64(s.NoAccount), "no_account")
	ch <- gauge(c.jobs, float64(s.Waiting), "waiting")
	ch <- gauge(c.jobs, float64(s.Running), "running")
	ch <- gauge(c.jobs, float64(s.Unrecorded), "unrecorded")
	ch <- gauge(c.draining, boolToFloat(s.Draining))

	for channel, circuitOpen := range s.Doubted {
		ch <- gauge(c.circuitOpen, boolToFloat(circuitOpen), string(channel))
	}

	for channel, d := range s.Deliveries {
		ch <- counter(c.deliveries, float64(d.Sent), string(channel), "sent")
		ch <- counter(c.deliveries, float64(d.Retried), string(channel), "retried")
		ch <- counter(c.deliveries, float64(d.Failed), string(channel), "failed")
		ch <- counter(c.deliveries, float64(d.DeadLettered), string(channel), "dead_lettered")
		ch <- counter(c.late, d.LateSeconds, string(channel))
	}

	if !s.PolledAt.IsZero() {
		ch <- gauge(c.polled, time.Since(s.PolledAt).Seconds())
	}
}

func (c *workerCollector) collectRelay(ch chan<- prometheus.Metric, r *notifyq.RelayStats) {
	ch <- counter(c.relayClaimed, float64(r.Claimed))
	collectRelayOutcomes(ch, c.relayEvents, r)
	ch <- gauge(c.relaySending, float64(r.Sending))
	if !r.PolledAt.IsZero() {
		ch <- gauge(c.relayPolled, time.Since(r.PolledAt).Seconds())
	}
}

func collectRelayOutcomes(ch chan<- prometheus.Metric, desc *prometheus.Desc, r *notifyq.RelayStats) {
	ch <- counter(desc, float64(r.Published), "published")
	ch <- counter(desc, float64(r.Failed), "failed")
	ch <- counter(desc, float64(r.Parked), "parked")
	ch <- counter(desc, float64(r.Released), "released")
	ch <- counter(desc, float64(r.LeaseLost), "lease_lost")
}

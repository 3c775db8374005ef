package metrics

import (
	"testing"
	"testing/synctest"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/notifyq/notifyq"
)

func TestWorkerMetricsAreExported(t *testing.T) {
	t.Parallel()
	m := newMetrics(t, Config{Client: &source{}})
	stats := func() notifyq.WorkerStats {
		return notifyq.WorkerStats{
			Claimed: 1, Sent: 2, Retried: 3, Failed: 4, DeadLettered: 5, Released: 6, Deferred: 7, LeaseLost: 8, Recovered: 9, Suppressed: 31,
			IsolatedFailures: 2,
			AccountFailures:  32,
			AccountSent:      33,
			NoAccount:        34,
			Waiting:          10, Running: 11, Unrecorded: 12, Draining: true, Doubted: map[notifyq.Channel]bool{"EMAIL": true, "SMS": false},
			Deliveries: map[notifyq.Channel]notifyq.DeliveryCounts{"EMAIL": {Sent: 20, Retried: 21, Failed: 22, DeadLettered: 23, LateSeconds: 2.5}},
			Relay:      notifyq.RelayStats{Claimed: 13, Published: 14, Failed: 15, Parked: 16, Released: 17, LeaseLost: 18, Sending: 19},
		}
	}
	require.NotContains(t, gather(t, m), "notifyq_worker")
	m.AddWorker(stats)
	text := gather(t, m)
	for _, line := range []string{
		"notifyq_worker_claimed_total 1", `notifyq_worker_outcomes_total{outcome="sent"} 2`,
		`notifyq_worker_outcomes_total{outcome="retried"} 3`, `notifyq_worker_outcomes_total{outcome="failed"} 4`,
		`notifyq_worker_outcomes_total{outcome="dead_lettered"} 5`, `notifyq_worker_outcomes_total{outcome="released"} 6`,
		`notifyq_worker_outcomes_total{outcome="deferred"} 7`, `notifyq_worker_outcomes_total{outcome="lease_lost"} 8`,
		`notifyq_worker_outcomes_total{outcome="suppressed"} 31`, "notifyq_worker_isolated_failures_total 2",
		`notifyq_worker_outcomes_total{outcome="account_failed"} 32`,
		`notifyq_worker_account_jobs_total{result="sent"} 33`,
		`notifyq_worker_account_jobs_total{result="no_account"} 34`,
		"notifyq_worker_recovered_total 9", `notifyq_worker_jobs{state="waiting"} 10`, `notifyq_worker_jobs{state="running"} 11`,
		`notifyq_worker_jobs{state="unrecorded"} 12`, "notifyq_worker_draining 1", "notifyq_relay_claimed_total 13",
		`notifyq_relay_outcomes_total{outcome="published"} 14`, `notifyq_relay_outcomes_total{outcome="failed"} 15`,
		`notifyq_relay_outcomes_total{outcome="parked"} 16`, `notifyq_relay_outcomes_total{outcome="released"} 17`,
		`notifyq_relay_outcomes_total{outcome="lease_lost"} 18`, "notifyq_relay_sending 19",
		`notifyq_worker_provider_doubted{channel="EMAIL"} 1`, `notifyq_worker_provider_doubted{channel="SMS"} 0`,
		`notifyq_worker_deliveries_total{channel="EMAIL",outcome="sent"} 20`, `notifyq_worker_deliveries_total{channel="EMAIL",outcome="retried"} 21`,
		`notifyq_worker_deliveries_total{channel="EMAIL",outcome="failed"} 22`,
		`notifyq_worker_deliveries_total{channel="EMAIL",outcome="dead_lettered"} 23`, `notifyq_worker_late_seconds_total{channel="EMAIL"} 2.5`,
	} {
		require.Contains(t, text, line+"\n")
	}
	require.NotContains(t, text, "notifyq_worker_poll_age_seconds", "it has not polled")
}

func requireSeries(t *testing.T, c *Collector, series ...string) {
	t.Helper()
	text := gather(t, c)
	for _, line := range series {
		require.Contains(t, text, "\nnotifyq_"+line+"\n")
	}
}

func TestWorkersAndRelaysAreCombined(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		c := newMetrics(t, Config{Client: &source{}})
		removeRelay := c.AddRelay(func() notifyq.RelayStats { return notifyq.RelayStats{Claimed: 5, PolledAt: time.Now()} })
		requireSeries(t, c, "relay_claimed_total 5", "relay_poll_age_seconds 0")
		require.NotContains(t, gather(t, c), "notifyq_worker_", "a relay is not a worker")

		worker := func(pollAge time.Duration, circuitOpen bool) notifyq.WorkerStats {
			return notifyq.WorkerStats{
				Claimed: 2, Running: 1, PolledAt: time.Now().Add(-pollAge), Relay: notifyq.RelayStats{Claimed: 1},
				Doubted:    map[notifyq.Channel]bool{"SMS": circuitOpen},
				Deliveries: map[notifyq.Channel]notifyq.DeliveryCounts{"SMS": {Sent: 3}},
			}
		}
		stalled, healthy := worker(90*time.Second, true), worker(time.Second, false)
		removeStalled := c.AddWorker(func() notifyq.WorkerStats { return stalled })
		removeHealthy := c.AddWorker(func() notifyq.WorkerStats { return healthy })
		counters := []string{"worker_claimed_total 4", "relay_claimed_total 7", `worker_deliveries_total{channel="SMS",outcome="sent"} 6`}
		requireSeries(t, c, counters...)
		requireSeries(t, c, `worker_jobs{state="running"} 2`, "worker_poll_age_seconds 90", `worker_provider_doubted{channel="SMS"} 1`)

		stalled.Draining = true
		requireSeries(t, c, "worker_draining 0", "worker_poll_age_seconds 1")
		healthy.Draining = true
		requireSeries(t, c, "worker_draining 1", "worker_poll_age_seconds 90")

		for _, remove := range []func(){removeStalled, removeStalled, removeHealthy, removeRelay} {
			remove()
			requireSeries(t, c, counters...)
		}
		requireSeries(t, c, "worker_draining 0", `worker_jobs{state="running"} 0`)
		require.NotContains(t, gather(t, c), "poll_age")
	})
}

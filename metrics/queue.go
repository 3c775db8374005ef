package metrics

import (
	"runtime"
	"strconv"

	"github.com/prometheus/client_golang/prometheus"

	"github.com/notifyq/notifyq"
	"github.com/notifyq/notifyq/internal/server/sampler"
)

// statusLabels are the values of the status label, in Prometheus style.
var statusLabels = map[notifyq.Status]string{
	notifyq.StatusPending:      "pending",
	notifyq.StatusProcessing:   "processing",
	notifyq.StatusSent:         "sent",
	notifyq.StatusFailed:       "failed",
	notifyq.StatusDeadLettered: "dead_lettered",
	notifyq.StatusCancelled:    "cancelled",
}

func desc(name, help string, labels ...string) *prometheus.Desc {
	return prometheus.NewDesc("notifyq_"+name, help, labels, nil)
}

// gauge and counter report values read at scrape time.
func gauge(d *prometheus.Desc, v float64, labels ...string) prometheus.Metric {
	return prometheus.MustNewConstMetric(d, prometheus.GaugeValue, v, labels...)
}

func counter(d *prometheus.Desc, v float64, labels ...string) prometheus.Metric {
	return prometheus.MustNewConstMetric(d, prometheus.CounterValue, v, labels...)
}

func buildInfo(binary, version string) prometheus.Collector {
	g := prometheus.NewGauge(prometheus.GaugeOpts{
		Name:        "notifyq_build_info",
		Help:        "Always 1. The labels identify the binary, which defaults to embedded in your own service, and its notifyq and Go versions.",
		ConstLabels: prometheus.Labels{"binary": binary, "version": version, "goversion": runtime.Version()},
	})

	g.Set(1)
	return g
}

// queueCollector exports the last sample.
type queueCollector struct {
	sampler *sampler.Sampler

	jobs              *prometheus.Desc
	lag               *prometheus.Desc
	estimated         *prometheus.Desc
	deadRows          *prometheus.Desc
	snapshotAge       *prometheus.Desc
	events            *prometheus.Desc
	oldestPending     *prometheus.Desc
	oldestDue         *prometheus.Desc
	failing           *prometheus.Desc
	disabledEndpoints *prometheus.Desc
	age               *prometheus.Desc
	duration          *prometheus.Desc
	failedCount       *prometheus.Desc
}

func newQueueCollector(s *sampler.Sampler) *queueCollector {
	return &queueCollector{
		sampler: s,
		jobs:    desc("jobs", "Jobs in the database, by status.", "status"),
		lag: desc("queue_lag_seconds",
			"How long the oldest due job has waited to be claimed, excluding paused channels and jobs that wait for tenant limits or budgets."),
		estimated: desc("stats_estimated",
			"1 if any count in the last sample is an estimate or a lower bound, which happens above a million rows."),
		deadRows: desc("queue_dead_rows", "PostgreSQL's estimate of the dead rows in the queue table that await vacuum."),
		snapshotAge: desc("db_oldest_snapshot_transactions",
			"Age, in transactions, of the oldest snapshot that can prevent vacuum from removing dead rows."),
		events: desc("outbox_events",
			"Outbox events by state. Parked events are no longer retried; held counts events that are parked because their endpoint is disabled.", "state"),
		oldestPending:     desc("outbox_oldest_pending_seconds", "Age of the oldest pending event."),
		oldestDue:         desc("outbox_oldest_due_seconds", "How long the oldest due event, or delivery to a tenant's endpoint, has waited to be claimed."),
		failing:           desc("outbox_failing_events", "Pending events that have failed at least the given number of times.", "at_least"),
		disabledEndpoints: desc("outbox_disabled_endpoints", "Disabled webhook endpoints."),
		age:               desc("sample_age_seconds", "Age of the database sample behind the job, queue, channel and outbox metrics."),
		duration:          desc("sample_duration_seconds", "Duration of the last successful database sample."),
		failedCount:       desc("sample_failures_total", "Failed attempts to sample the database."),
	}
}

func (c *queueCollector) Describe(to chan<- *prometheus.Desc) {
	for _, d := range []*prometheus.Desc{
		c.jobs, c.lag, c.estimated, c.deadRows, c.snapshotAge, c.events, c.oldestPending, c.oldestDue, c.failing, c.disabledEndpoints, c.age, c.duration,
		c.failedCount,
	} {
		to <- d
	}
}

func (c *queueCollector) Collect(to chan<- prometheus.Metric) {
	last, failures := c.sampler.Current()
	to <- counter(c.failedCount, float64(failures))

	if last == nil {
		return // zeros would look like an empty queue
	}

	to <- gauge(c.age, last.Age().Seconds())
	to <- gauge(c.duration, last.Took.Seconds())

	for status, label := range statusLabels {
		to <- gauge(c.jobs, float64(last.Stats.Jobs[status]), label)
	}

	to <- gauge(c.lag, last.Stats.QueueLag.Seconds())
	if last.Stats.DeadRows >= 0 { // unknown on a replica
		to <- gauge(c.deadRows, float64(last.Stats.DeadRows))
		to <- gauge(c.snapshotAge, float64(last.Stats.SnapshotAge))
	}

	o := last.Stats.Outbox
	to <- gauge(c.estimated, truth(last.Stats.Estimated || o.Estimated))
	to <- gauge(c.events, float64(o.Pending), "pending")
	to <- gauge(c.events, float64(o.Parked-o.Held), "parked")
	to <- gauge(c.events, float64(o.Held), "held")
	to <- gauge(c.events, float64(o.Published), "published")
	to <- gauge(c.oldestPending, o.OldestPending.Seconds())
	to <- gauge(c.oldestDue, o.OldestDue.Seconds())

	for least, n := range o.Failing {
		to <- gauge(c.failing, float64(n), strconv.Itoa(least))
	}

	to <- gauge(c.disabledEndpoints, float64(o.DisabledEndpoints))
}

func truth(b bool) float64 {
	if b {
		return 1
	}
	return 0
}

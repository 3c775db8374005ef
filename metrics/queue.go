package metrics

import (
	"runtime"
	"strconv"
	"time"

	"github.com/prometheus/client_golang/prometheus"

	"github.com/notifyq/notifyq"
	"github.com/notifyq/notifyq/internal/server/sampler"
	"github.com/notifyq/notifyq/internal/store"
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

func newDesc(name, help string, labels ...string) *prometheus.Desc {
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
	oldestNotice      *prometheus.Desc
	notices           *prometheus.Desc
	copyHolds         *prometheus.Desc
	age               *prometheus.Desc
	duration          *prometheus.Desc
	failedCount       *prometheus.Desc
}

func newQueueCollector(s *sampler.Sampler) *queueCollector {
	return &queueCollector{
		sampler: s,
		jobs:    newDesc("jobs", "Jobs in the database, by status.", "status"),
		lag: newDesc("queue_lag_seconds",
			"How long the oldest due job has waited to be claimed, excluding paused channels and jobs that wait for tenant limits, accounts or budgets."),
		estimated: newDesc("stats_estimated",
			"1 if any count in the last sample is an estimate or a lower bound, which happens above a million rows."),
		deadRows: newDesc("queue_dead_rows", "PostgreSQL's estimate of the dead rows in the queue table that await vacuum."),
		snapshotAge: newDesc("db_oldest_snapshot_transactions",
			"Age, in transactions, of the oldest snapshot that can prevent vacuum from removing dead rows."),
		events: newDesc("outbox_events",
			"Outbox events by state. Parked events are no longer retried; held counts events that are parked because their endpoint is disabled.",
			"state"),
		oldestPending: newDesc("outbox_oldest_pending_seconds", "Age of the oldest pending event, including ordered events behind a blocked key."),
		oldestDue: newDesc("outbox_oldest_due_seconds",
			"How long the oldest due event, or delivery to a tenant's endpoint, has waited to be claimed."),
		failing: newDesc("outbox_failing_events",
			"Pending events that have failed at least the given number of times.",
			"at_least"),
		disabledEndpoints: newDesc("outbox_disabled_endpoints", "Disabled webhook endpoints."),
		oldestNotice:      newDesc("notice_oldest_waiting_seconds", "Age of the oldest notice from SQL that no worker has applied."),
		notices: newDesc("notice_requests",
			"Notices from SQL by state, in a sample of 2,000: waiting, refused in the last day, or unreached in the last hour.",
			"state"),
		copyHolds: newDesc("database_copied", "1 if the database is a copy whose older work waits for an operator's decision."),
		age: newDesc("sample_age_seconds",
			"Age of the database sample behind the job, queue, channel and outbox metrics."),
		duration:    newDesc("sample_duration_seconds", "Duration of the last successful database sample."),
		failedCount: newDesc("sample_failures_total", "Failed attempts to sample the database."),
	}
}

func (c *queueCollector) Describe(ch chan<- *prometheus.Desc) {
	ch <- c.jobs
	ch <- c.lag
	ch <- c.estimated
	ch <- c.deadRows
	ch <- c.snapshotAge
	ch <- c.events
	ch <- c.oldestPending
	ch <- c.oldestDue
	ch <- c.failing
	ch <- c.disabledEndpoints
	ch <- c.oldestNotice
	ch <- c.notices
	ch <- c.copyHolds
	ch <- c.age
	ch <- c.duration
	ch <- c.failedCount
}

func (c *queueCollector) Collect(ch chan<- prometheus.Metric) {
	last, failures := c.sampler.Current()
	ch <- counter(c.failedCount, float64(failures))

	if last == nil {
		return // zeros would look like an empty queue
	}

	ch <- gauge(c.age, last.Age().Seconds())
	ch <- gauge(c.duration, last.Took.Seconds())

	for status, label := range statusLabels {
		ch <- gauge(c.jobs, float64(last.Stats.Jobs[status]), label)
	}

	ch <- gauge(c.lag, last.Stats.QueueLag.Seconds())
	if last.Stats.DeadRows >= 0 { // unknown on a replica
		ch <- gauge(c.deadRows, float64(last.Stats.DeadRows))
		ch <- gauge(c.snapshotAge, float64(last.Stats.SnapshotAge))
	}

	outbox := last.Stats.Outbox
	ch <- gauge(c.estimated, boolToFloat(last.Stats.Estimated || outbox.Estimated))
	ch <- gauge(c.events, float64(outbox.Pending), "pending")
	ch <- gauge(c.events, float64(outbox.Parked-outbox.Held), "parked")
	ch <- gauge(c.events, float64(outbox.Held), "held")
	ch <- gauge(c.events, float64(outbox.Published), "published")
	ch <- gauge(c.oldestPending, outbox.OldestPending.Seconds())
	ch <- gauge(c.oldestDue, outbox.OldestDue.Seconds())

	for atLeast, n := range outbox.Failing {
		ch <- gauge(c.failing, float64(n), strconv.Itoa(atLeast))
	}

	ch <- gauge(c.disabledEndpoints, float64(outbox.DisabledEndpoints))
	ch <- gauge(c.copyHolds, boolToFloat(last.CopyHolds))
	c.collectNotices(ch, last.Notices)
}

func (c *queueCollector) collectNotices(ch chan<- prometheus.Metric, groups []store.NoticeGroup) {
	var oldest time.Duration
	counts := map[string]int{}
	for _, group := range groups {
		counts[group.Outcome] += group.Count
		if group.Outcome == "" {
			oldest = max(oldest, group.Age)
		}
	}

	ch <- gauge(c.oldestNotice, oldest.Seconds())
	ch <- gauge(c.notices, float64(counts[""]), "waiting")
	ch <- gauge(c.notices, float64(counts[store.NoticeRefused]), "refused")
	ch <- gauge(c.notices, float64(counts[store.NoticeUnreached]), "unreached")
}

func boolToFloat(b bool) float64 {
	if b {
		return 1
	}
	return 0
}

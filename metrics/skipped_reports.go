package metrics

import "github.com/prometheus/client_golang/prometheus"

func newSkippedReports() *prometheus.CounterVec {
	return prometheus.NewCounterVec(prometheus.CounterOpts{
		Name: "notifyq_reports_skipped_total",
		Help: "Vendor events that were acknowledged but not stored, such as unknown event types.",
	}, []string{"provider"})
}

// CountSkippedReports adds to notifyq_reports_skipped_total. Use it as reports.Config.OnSkip.
func (c *Collector) CountSkippedReports(provider string, events int) {
	c.skipped.WithLabelValues(provider).Add(float64(events))
}

package metrics

import (
	"github.com/prometheus/client_golang/prometheus"

	"github.com/notifyq/notifyq/internal/server/sampler"
)

// channelCollector shows what the last sample says of each channel: what holds its jobs back.
type channelCollector struct {
	sampler *sampler.Sampler

	paused, leftAlone, due, oldestDue, limited, workers *prometheus.Desc
}

func newChannelCollector(s *sampler.Sampler) *channelCollector {
	return &channelCollector{
		sampler: s,
		paused:  desc("channel_paused", "1 if an operator has paused the channel.", "channel"),
		leftAlone: desc("channel_provider_left_alone",
			"1 if all workers leave the channel's provider alone, since it fails, and only try it now and then.", "channel"),
		due:       desc("channel_due_jobs", "Due jobs of the channel that wait to be claimed, counted up to 10,001.", "channel"),
		oldestDue: desc("channel_oldest_due_seconds", "How long the oldest of them has waited, paused or not.", "channel"),
		limited: desc("channel_rate_limited_jobs",
			"Jobs of the channel that wait for their recipient's rate limit, among the 300 of each priority that are due next.", "channel"),
		workers: desc("channel_workers", "Workers that are known, live and serve the channel.", "channel"),
	}
}

func (c *channelCollector) Describe(to chan<- *prometheus.Desc) {
	for _, d := range []*prometheus.Desc{c.paused, c.leftAlone, c.due, c.oldestDue, c.limited, c.workers} {
		to <- d
	}
}

func (c *channelCollector) Collect(to chan<- prometheus.Metric) {
	last, _ := c.sampler.Current()
	if last == nil {
		return
	}
	for i := range last.Channels {
		s := &last.Channels[i]
		name := string(s.Channel)
		to <- gauge(c.paused, truth(!s.PausedAt.IsZero()), name)
		to <- gauge(c.leftAlone, truth(!s.DoubtedAt.IsZero()), name)
		to <- gauge(c.due, float64(s.Due), name)
		to <- gauge(c.oldestDue, s.Lag.Seconds(), name)
		to <- gauge(c.limited, float64(s.Limited), name)
		to <- gauge(c.workers, float64(s.Workers), name)
	}
}

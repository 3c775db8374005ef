package metrics

import (
	"context"
	"time"

	"github.com/prometheus/client_golang/prometheus"

	"github.com/notifyq/notifyq"
)

func newCallDurations() *prometheus.HistogramVec {
	return prometheus.NewHistogramVec(prometheus.HistogramOpts{
		Name: "notifyq_provider_call_duration_seconds", Help: "Duration of provider calls, including failed calls.",
		Buckets: []float64{.01, .025, .05, .1, .25, .5, 1, 2.5, 5, 10, 30, 60, 300},
	}, []string{"channel"})
}

// InstrumentProvider returns a provider that calls p and records the duration of each call under the given channel.
// It returns nil if p is nil, so that [notifyq.NewWorker] still reports the missing provider.
func (c *Collector) InstrumentProvider(channel notifyq.Channel, p notifyq.Provider) notifyq.Provider {
	took := c.calls.WithLabelValues(string(channel))
	if p == nil {
		return nil
	}
	return timed{p, took}
}

type timed struct {
	notifyq.Provider
	took prometheus.Observer
}

// Deliver implements notifyq.Provider.
func (t timed) Deliver(ctx context.Context, d notifyq.Delivery) (notifyq.Receipt, error) {
	begun := time.Now()
	receipt, err := t.Provider.Deliver(ctx, d)
	t.took.Observe(time.Since(begun).Seconds())
	return receipt, err
}

// Deduplicates forwards the wrapped provider's declaration.
func (t timed) Deduplicates() bool {
	d, ok := t.Provider.(interface{ Deduplicates() bool })
	return ok && d.Deduplicates()
}

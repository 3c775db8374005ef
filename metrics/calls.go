package metrics

import (
	"context"
	"time"

	"github.com/prometheus/client_golang/prometheus"

	"github.com/notifyq/notifyq"
)

// Calls times the calls of a worker's providers.
type Calls struct{ took *prometheus.HistogramVec }

// NewCalls has timed nothing yet.
func NewCalls() *Calls {
	return &Calls{prometheus.NewHistogramVec(prometheus.HistogramOpts{
		Name: "notifyq_provider_call_duration_seconds", Help: "How long this worker's providers took for a delivery, whatever came of it.",
		Buckets: []float64{.01, .025, .05, .1, .25, .5, 1, 2.5, 5, 10, 30, 60, 300},
	}, []string{"channel"})}
}

// Timed is p as the provider of a channel, whose calls count.
func (c *Calls) Timed(channel notifyq.Channel, p notifyq.Provider) notifyq.Provider {
	return timed{p, c.took.WithLabelValues(string(channel))}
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

package metrics

import (
	"context"
	"encoding/json"
	"time"

	"github.com/prometheus/client_golang/prometheus"

	"github.com/notifyq/notifyq"
	"github.com/notifyq/notifyq/internal/base/declared"
)

func newCallDurations() *prometheus.HistogramVec {
	return prometheus.NewHistogramVec(prometheus.HistogramOpts{
		Name:    "notifyq_provider_call_duration_seconds",
		Help:    "Duration of provider calls, including failed calls.",
		Buckets: []float64{.01, .025, .05, .1, .25, .5, 1, 2.5, 5, 10, 30, 60, 300},
	}, []string{"channel"})
}

// InstrumentProvider returns a provider that calls p and records the duration of each call under the given channel.
// It returns nil if p is nil, so that [notifyq.NewWorker] still reports the missing provider. If p is a
// [notifyq.BatchProvider], so is the result, and a batch counts as one call.
func (c *Collector) InstrumentProvider(channel notifyq.Channel, p notifyq.Provider) notifyq.Provider {
	took := c.calls.WithLabelValues(string(channel))
	if p == nil {
		return nil
	}

	wrapped := timedProvider{Provider: p, durations: took}
	if batches, ok := p.(notifyq.BatchProvider); ok {
		return timedBatchProvider{timedProvider: wrapped, batches: batches}
	}
	return wrapped
}

type timedProvider struct {
	notifyq.Provider
	durations prometheus.Observer
}

// Deliver implements notifyq.Provider.
func (t timedProvider) Deliver(ctx context.Context, d notifyq.Delivery) (notifyq.Receipt, error) {
	start := time.Now()
	receipt, err := t.Provider.Deliver(ctx, d)
	t.durations.Observe(time.Since(start).Seconds())
	return receipt, err
}

// Deduplicates forwards the wrapped provider's declaration.
func (t timedProvider) Deduplicates() bool {
	d, ok := t.Provider.(interface{ Deduplicates() bool })
	return ok && d.Deduplicates()
}

// DefaultTimeout forwards the wrapped provider's declaration.
func (t timedProvider) DefaultTimeout() time.Duration { return declared.Timeout(t.Provider) }

// CheckPayload forwards to the wrapped provider's validator.
func (t timedProvider) CheckPayload(payload json.RawMessage) error {
	return declared.CheckPayload(t.Provider, payload)
}

// CheckRecipient forwards to the wrapped provider's validator.
func (t timedProvider) CheckRecipient(recipient string) error {
	return declared.CheckRecipient(t.Provider, recipient)
}

// CloseIdleConnections forwards to the wrapped provider.
func (t timedProvider) CloseIdleConnections() { declared.CloseIdleConnections(t.Provider) }

// WrappedProvider lets the worker detect a typed nil.
func (t timedProvider) WrappedProvider() notifyq.Provider { return t.Provider }

type timedBatchProvider struct {
	timedProvider
	batches notifyq.BatchProvider
}

func (t timedBatchProvider) MaxBatch() int                    { return t.batches.MaxBatch() }
func (t timedBatchProvider) CanBatch(d notifyq.Delivery) bool { return t.batches.CanBatch(d) }

// DeliverBatch implements notifyq.BatchProvider.
func (t timedBatchProvider) DeliverBatch(ctx context.Context, batch []notifyq.Delivery) []notifyq.DeliveryResult {
	defer prometheus.NewTimer(t.durations).ObserveDuration()
	return t.batches.DeliverBatch(ctx, batch)
}

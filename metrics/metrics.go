// Package metrics exports notifyq's Prometheus metrics from your own service. Names and labels match those of
// notifyq-api and notifyq-worker, so the alert rules and the Grafana dashboard in the deploy directory apply.
//
// Create one [Collector] per queue, register it with your registry, and call [Collector.Run]. The package never uses
// the default registry. To monitor several queues in one registry, give each collector a distinguishing label with
// [prometheus.WrapRegistererWith].
//
// Labels never contain tenants, recipients or job IDs. Queue statistics cover the first 1,000 channels.
package metrics

import (
	"cmp"
	"context"
	"errors"
	"log/slog"

	"github.com/jackc/pgx/v5/pgxpool"
	"github.com/prometheus/client_golang/prometheus"

	"github.com/notifyq/notifyq"
	"github.com/notifyq/notifyq/internal/base/buildinfo"
	"github.com/notifyq/notifyq/internal/server/sampler"
)

// Source provides queue statistics. It is implemented by [*notifyq.Client].
type Source interface {
	Stats(ctx context.Context) (notifyq.Stats, error)
	ChannelStates(ctx context.Context) ([]notifyq.ChannelState, error)
	Holds(ctx context.Context) ([]notifyq.Hold, error)
}

// Config configures a [Collector].
type Config struct {
	// Client provides the queue, channel and outbox metrics. It is required. Do not restrict it to a tenant: such a
	// client cannot see channels or the outbox.
	Client Source

	// Pool, if set, provides the notifyq_db_pool_* metrics.
	Pool *pgxpool.Pool

	// Binary is the value of the binary label of notifyq_build_info. The default is "embedded". Set it to "notifyq-api" to
	// include this service in the alert NotifyqNoAPI.
	Binary string

	// Logger receives a metrics.sample_failed event when sampling starts to fail. If it is nil, nothing is logged.
	Logger *slog.Logger
}

// Collector is a [prometheus.Collector] for one queue and for the workers, relays, providers and HTTP API that use it in
// this process. Create it with [New]. Its methods are safe for concurrent use, before or after registration.
type Collector struct {
	sampler       *sampler.Sampler
	sharesSampler bool // the sampler's owner asks for a new sample before each scrape
	running       *memberSet
	requests      *requestMetrics
	calls         *prometheus.HistogramVec
	skipped       *prometheus.CounterVec
	parts         []prometheus.Collector
}

// New returns a collector. It does not query the database.
func New(cfg Config) (*Collector, error) {
	client, isClient := cfg.Client.(*notifyq.Client)
	if cfg.Client == nil || (isClient && client == nil) {
		return nil, errors.New("metrics: Client is required")
	}

	c := &Collector{
		sampler:  sampler.For(cfg.Client, cfg.Logger),
		running:  &memberSet{},
		requests: newRequests(),
		calls:    newCallDurations(),
		skipped:  newSkippedReports(),
	}

	_, c.sharesSampler = cfg.Client.(*sampler.Sampler)
	c.parts = []prometheus.Collector{
		buildInfo(cmp.Or(cfg.Binary, "embedded"), buildinfo.Version()),
		newQueueCollector(c.sampler),
		newChannelCollector(c.sampler),
		newWorkerCollector(c.running),
		c.requests.total,
		c.requests.duration,
		c.calls,
		c.skipped,
	}

	if cfg.Pool != nil {
		c.parts = append(c.parts, newPoolCollector(cfg.Pool))
	}
	return c, nil
}

// Run samples the database until ctx is cancelled. Call it once, in its own goroutine. The queue, channel and outbox
// metrics are absent until the first sample succeeds.
//
// Run takes a sample for each scrape, and otherwise every 30 seconds. Concurrent scrapes share one. Slow queries run less
// often, so that they use at most 5% of one connection. While the database is unavailable, Run tries again every second.
// The collector then keeps the last sample, and reports its age in notifyq_sample_age_seconds.
func (c *Collector) Run(ctx context.Context) { c.sampler.Run(ctx) }

// Describe implements [prometheus.Collector].
func (c *Collector) Describe(ch chan<- *prometheus.Desc) {
	for _, part := range c.parts {
		part.Describe(ch)
	}
}

// Collect implements [prometheus.Collector]. It waits up to 500 ms for a new sample, and otherwise uses the last one.
func (c *Collector) Collect(ch chan<- prometheus.Metric) {
	if !c.sharesSampler {
		c.sampler.Fresh(context.Background())
	}
	for _, part := range c.parts {
		part.Collect(ch)
	}
}

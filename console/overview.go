package console

import (
	"context"
	"log/slog"
	"sync"
	"time"

	"github.com/notifyq/notifyq"
	"github.com/notifyq/notifyq/internal/store"
)

// overviewAge is how long an overview is cached.
const overviewAge = 5 * time.Second

// overview is the state of the whole system. For a tenant, only Health is set.
type overview struct {
	Health    notifyq.Health
	down      bool // no health check completed
	Holds     part[[]notifyq.Hold]
	Workers   part[[]notifyq.KnownWorker]
	Endpoints part[[]notifyq.EndpointStatus]
}

// checkHealth returns an overview with only the health report.
func checkHealth(ctx context.Context, client *notifyq.Client, log *slog.Logger) *overview {
	health, err := client.Health(ctx, notifyq.HealthParams{})
	logMissing(log, err)

	for i := range health.Channels {
		health.Channels[i].PausedFor = maskedReason(health.Channels[i].PausedFor)
	}

	o := &overview{Health: health, down: err != nil}
	o.Holds.Unavailable = true
	o.Workers.Unavailable = true
	o.Endpoints.Unavailable = true
	return o
}

func (b backend) loadOverview(ctx context.Context) *overview {
	o := checkHealth(ctx, b.client, b.parts.log)
	if o.down {
		return o
	}

	loads := newLoader(b.parts)
	startLoad(ctx, loads, &o.Holds, b.client.Holds)
	startLoad(ctx, loads, &o.Workers, b.client.Workers)
	startLoad(ctx, loads, &o.Endpoints, b.client.Endpoints)
	loads.wait()
	return o
}

// overview returns the state that the viewer may see.
func (req *request) overview() *overview {
	if req.viewer.Tenant != nil {
		return checkHealth(req.ctx(), req.client, req.options.Logger)
	}
	return req.cache().overview.latest(req.ctx())
}

// cache returns the data that operators share. If the pool's hook may select what a request sees, each request loads its own.
func (req *request) cache() *sharedCache {
	if req.base.HasPoolHook {
		return newSharedCache(req.backend)
	}
	return req.shared
}

// sharedCache caches the data that is the same for all operators, because many of them reload it during an incident.
type sharedCache struct {
	overview      *cached[*overview]
	failures      *cached[part[notifyq.Failures]]
	outcomes      map[timeRange]*cached[part[[]notifyq.Outcomes]]
	counts        *countsCache
	reports       *cached[part[store.RecentReports]]
	cancellations *cached[part[store.Cancellations]]
	webhooks      *cached[part[[]webhook]]
}

func newSharedCache(b backend) *sharedCache {
	maxAge := overviewAge + b.parts.margin
	s := &sharedCache{
		overview:      newCached(maxAge, b.loadOverview),
		failures:      newCached(maxAge, b.loadFailures),
		outcomes:      map[timeRange]*cached[part[[]notifyq.Outcomes]]{},
		counts:        newCountsCache(b.client.Stats, b.parts),
		reports:       newCachedPart(maxAge, b.parts, b.recentReports),
		cancellations: newCachedPart(maxAge, b.parts, b.cancellations),
		webhooks: newCachedPart(maxAge, b.parts, func(ctx context.Context) ([]webhook, error) {
			return b.failingWebhooks(ctx, webhooksShown)
		}),
	}

	for _, period := range timeRanges {
		query := func(ctx context.Context) ([]notifyq.Outcomes, error) {
			return b.client.Outcomes(ctx, notifyq.OutcomesParams{Since: period.start(time.Now()), Step: period.step})
		}
		s.outcomes[period] = newCachedPart(maxAge, b.parts, query)
	}
	return s
}

// invalidate makes the next request see a change.
func (s *sharedCache) invalidate() {
	s.overview.invalidate()
	s.failures.invalidate()
	s.counts.invalidate()
	s.reports.invalidate()
	s.cancellations.invalidate()
	s.webhooks.invalidate()
}

// cached holds a value for maxAge. Concurrent callers share one load.
type cached[T any] struct {
	load    func(ctx context.Context) T
	maxAge  time.Duration
	mu      sync.Mutex
	started time.Time
	last    func() T
}

func newCached[T any](maxAge time.Duration, load func(context.Context) T) *cached[T] {
	return &cached[T]{load: load, maxAge: maxAge}
}

func newCachedPart[T any](maxAge time.Duration, cfg partConfig, query func(context.Context) (T, error)) *cached[part[T]] {
	return newCached(maxAge, func(ctx context.Context) part[T] { return loadOne(ctx, cfg, query) })
}

func (c *cached[T]) latest(ctx context.Context) T {
	c.mu.Lock()
	if c.last == nil || time.Since(c.started) >= c.maxAge {
		c.started = time.Now()
		c.last = sync.OnceValue(func() T { return c.load(context.WithoutCancel(ctx)) }) // outlives the request that started it
	}

	last := c.last
	c.mu.Unlock()

	return last()
}

func (c *cached[T]) invalidate() {
	c.mu.Lock()
	defer c.mu.Unlock()
	c.last = nil
}

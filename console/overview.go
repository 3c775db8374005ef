package console

import (
	"context"
	"log/slog"
	"sync"
	"time"

	"github.com/notifyq/notifyq"

	"github.com/notifyq/notifyq/internal/base/timing"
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
	o := &overview{Health: health, down: err != nil}
	o.Holds.Unavailable = true
	o.Workers.Unavailable = true
	o.Endpoints.Unavailable = true
	return o
}

func loadOverview(ctx context.Context, client *notifyq.Client, log *slog.Logger) *overview {
	o := checkHealth(ctx, client, log)
	if o.down {
		return o
	}

	loads := newLoader(log)
	startLoad(ctx, loads, &o.Holds, client.Holds)
	startLoad(ctx, loads, &o.Workers, client.Workers)
	startLoad(ctx, loads, &o.Endpoints, client.Endpoints)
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
	if req.core.HasPoolHook() {
		return newSharedCache(req.backend, req.options.Logger)
	}
	return req.shared
}

// sharedCache caches the data that is the same for all operators, because many of them reload it during an incident.
type sharedCache struct {
	overview      cached[*overview]
	failures      cached[part[notifyq.Failures]]
	outcomes      map[timeRange]*cached[part[[]notifyq.Outcomes]]
	counts        *countsCache
	reports       cached[part[store.RecentReports]]
	cancellations cached[part[store.Cancellations]]
}

func newSharedCache(b backend, log *slog.Logger) *sharedCache {
	s := &sharedCache{counts: newCountsCache(b.client.Stats, log), outcomes: map[timeRange]*cached[part[[]notifyq.Outcomes]]{}}
	s.overview.load = func(ctx context.Context) *overview { return loadOverview(ctx, b.client, log) }
	s.failures.load = func(ctx context.Context) part[notifyq.Failures] { return loadFailures(ctx, b.client, log) }
	s.reports.load = func(ctx context.Context) part[store.RecentReports] {
		return loadOne(ctx, log, b.recentReports)
	}

	s.cancellations.load = func(ctx context.Context) part[store.Cancellations] {
		return loadOne(ctx, log, b.cancellations)
	}

	for _, period := range timeRanges {
		query := func(ctx context.Context) ([]notifyq.Outcomes, error) {
			return b.client.Outcomes(ctx, notifyq.OutcomesParams{Since: period.start(time.Now()), Step: period.step})
		}
		s.outcomes[period] = &cached[part[[]notifyq.Outcomes]]{
			load: func(ctx context.Context) part[[]notifyq.Outcomes] { return loadOne(ctx, log, query) },
		}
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
}

// cached holds a value for overviewAge. Concurrent callers share one load.
type cached[T any] struct {
	load    func(ctx context.Context) T
	mu      sync.Mutex
	started time.Time
	last    func() T
}

func (c *cached[T]) latest(ctx context.Context) T {
	c.mu.Lock()
	if c.last == nil || time.Since(c.started) >= overviewAge+timing.TestMargin {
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

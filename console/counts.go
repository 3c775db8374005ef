package console

import (
	"context"
	"sync"
	"time"

	"github.com/notifyq/notifyq"
)

// countsWait is how long a page waits for new counts before it shows the previous ones.
const countsWait = 500 * time.Millisecond

// countsCache caches the job counts and refreshes them in the background, because counting is slow when millions of jobs
// have failed.
type countsCache struct {
	query func(ctx context.Context) (notifyq.Stats, error)
	cfg   partConfig

	mu         sync.Mutex
	last       part[notifyq.Stats]
	expires    time.Time
	refreshing chan struct{} // closed when the running refresh ends; nil if there is none
}

func newCountsCache(query func(ctx context.Context) (notifyq.Stats, error), cfg partConfig) *countsCache {
	return &countsCache{query: query, cfg: cfg, last: part[notifyq.Stats]{Unavailable: true}}
}

// latest returns the most recent successful counts, and starts a refresh if they have expired.
func (c *countsCache) latest(ctx context.Context) part[notifyq.Stats] {
	c.mu.Lock()
	if c.refreshing == nil && !time.Now().Before(c.expires) {
		c.refreshing = make(chan struct{})
		go c.refresh(context.WithoutCancel(ctx)) // outlives the request that started it
	}

	refreshing := c.refreshing
	c.mu.Unlock()

	if refreshing != nil {
		select {
		case <-refreshing:
		case <-time.After(countsWait + c.cfg.margin):
		}
	}

	c.mu.Lock()
	defer c.mu.Unlock()

	return c.last
}

func (c *countsCache) refresh(ctx context.Context) {
	started := time.Now()
	counted := loadInBackground(ctx, c.cfg, c.query)
	c.mu.Lock()
	defer c.mu.Unlock()

	// After a failure, keep showing the previous counts.
	if !counted.Unavailable {
		c.last = counted
	}

	c.expires = started.Add(max(overviewAge, 10*time.Since(started))) // count for at most a tenth of the time
	close(c.refreshing)
	c.refreshing = nil
}

func (c *countsCache) invalidate() {
	c.mu.Lock()
	defer c.mu.Unlock()
	c.expires = time.Time{}
}

package console

import (
	"context"
	"log/slog"
	"sync"
	"time"

	"github.com/notifyq/notifyq"
)

const (
	// countsAge is how long job counts are cached. Counting is slow when millions of jobs have failed.
	countsAge = 20 * time.Second
	// countsWait is how long a page waits for the first count.
	countsWait = 100 * time.Millisecond
)

// counts caches the job counts and refreshes them in the background, on demand.
type counts struct {
	client *notifyq.Client
	log    *slog.Logger

	mu      sync.Mutex
	last    part[notifyq.Stats]
	started time.Time
	ended   chan struct{} // closed when the latest refresh finishes; nil before the first
}

func newCounts(client *notifyq.Client, log *slog.Logger) *counts {
	return &counts{client: client, log: log, last: part[notifyq.Stats]{Unavailable: true}}
}

// latest returns the cached counts and starts a refresh if they are stale.
func (c *counts) latest(ctx context.Context) part[notifyq.Stats] {
	c.mu.Lock()
	if c.ended == nil || isOver(c.ended) && time.Since(c.started) >= countsAge {
		c.started, c.ended = time.Now(), make(chan struct{})
		go c.count(context.WithoutCancel(ctx), c.ended) // outlives the request that started it
	}
	last, ended := c.last, c.ended
	c.mu.Unlock()
	if !last.Unavailable {
		return last
	}
	select {
	case <-ended:
	case <-time.After(countsWait):
	}
	c.mu.Lock()
	defer c.mu.Unlock()
	return c.last
}

func isOver(ended chan struct{}) bool {
	select {
	case <-ended:
		return true
	default:
		return false
	}
}

func (c *counts) count(ctx context.Context, ended chan struct{}) {
	defer close(ended)
	var made part[notifyq.Stats]
	g := newLoader(c.log)
	load(ctx, g, &made, c.client.Stats)
	_ = g.wait() // on failure, keep the previous counts
	if made.Unavailable {
		return
	}
	c.mu.Lock()
	defer c.mu.Unlock()
	c.last = made
}

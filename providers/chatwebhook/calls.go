package chatwebhook

import (
	"context"
	"errors"
	"sync"
	"time"

	"github.com/notifyq/notifyq"
	"github.com/notifyq/notifyq/internal/base/timing"
)

const (
	// maxCalls bounds the worker's slots that one hanging webhook can occupy. Chats allow only a few messages a second anyway.
	maxCalls = 2
	// maxWait is how long a call waits for its turn. The retry's delay is as long, which makes the worker hold back the webhook.
	maxWait = 2 * time.Second
)

var errBusy = errors.New(name + ": the webhook has not yet responded to earlier messages")

// callLimiter limits the concurrent requests to each webhook.
type callLimiter struct {
	mu    sync.Mutex
	byURL map[string]*webhookCalls
}

type webhookCalls struct {
	running  chan struct{}
	refCount int // the calls that run or wait
}

// acquire waits for a call's turn. The caller must call end, unless there is an error.
func (c *callLimiter) acquire(ctx context.Context, url string) (end func(), err error) {
	hook := c.join(url)

	select {
	case hook.running <- struct{}{}:
		return func() {
			<-hook.running
			c.leave(url, hook)
		}, nil

	case <-time.After(maxWait + timing.TestMargin):
		c.leave(url, hook)
		return nil, notifyq.RetryAfter(notifyq.NotSent(errBusy), maxWait)

	case <-ctx.Done():
		c.leave(url, hook)
		return nil, notifyq.NotSent(errors.Join(errBusy, ctx.Err()))
	}
}

// join returns a webhook's entry, which exists until its last user leaves.
func (c *callLimiter) join(url string) *webhookCalls {
	c.mu.Lock()
	defer c.mu.Unlock()

	hook := c.byURL[url]
	if hook == nil {
		hook = &webhookCalls{running: make(chan struct{}, maxCalls)}
		c.byURL[url] = hook
	}

	hook.refCount++
	return hook
}

func (c *callLimiter) leave(url string, hook *webhookCalls) {
	c.mu.Lock()
	defer c.mu.Unlock()

	hook.refCount--
	if hook.refCount == 0 {
		delete(c.byURL, url)
	}
}

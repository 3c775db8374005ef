package chatwebhook

import (
	"context"
	"errors"
	"sync"
	"time"

	"github.com/notifyq/notifyq"
)

const (
	// maxCalls bounds the worker's slots that one hanging webhook can occupy. Chats allow only a few messages a second anyway.
	maxCalls = 2
	// maxWait is how long a call waits for its turn. The retry's delay is as long, which makes the worker hold back the webhook.
	maxWait = 2 * time.Second
)

var errBusy = errors.New(name + ": the webhook has not yet responded to earlier messages")

// calls limits the concurrent requests to each webhook.
type calls struct {
	mu    sync.Mutex
	byURL map[string]*webhookCalls
}

type webhookCalls struct {
	running chan struct{}
	users   int // the calls that run or wait
}

// begin waits for a call's turn. The caller must call end, unless there is an error.
func (c *calls) begin(ctx context.Context, url string) (end func(), err error) {
	c.mu.Lock()
	hook := c.byURL[url]
	if hook == nil {
		hook = &webhookCalls{running: make(chan struct{}, maxCalls)}
		c.byURL[url] = hook
	}

	hook.users++
	c.mu.Unlock()

	leave := func() {
		c.mu.Lock()
		defer c.mu.Unlock()
		hook.users--
		if hook.users == 0 {
			delete(c.byURL, url)
		}
	}

	select {
	case hook.running <- struct{}{}:
		return func() {
			<-hook.running
			leave()
		}, nil
	case <-time.After(maxWait):
		err = notifyq.RetryAfter(notifyq.NotSent(errBusy), maxWait)
	case <-ctx.Done():
		err = notifyq.NotSent(errors.Join(errBusy, ctx.Err()))
	}

	leave()
	return nil, err
}

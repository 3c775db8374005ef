package health

import (
	"context"
	"sync"
	"time"
)

// cachedCheck caches a check's result. Concurrent callers share one check.
type cachedCheck struct {
	check func() checkResult

	mu        sync.Mutex
	last      checkResult
	checkedAt time.Time
	pending   chan struct{} // closed when the running check ends; nil if there is none
}

func newCachedCheck(check func() checkResult) cachedCheck {
	return cachedCheck{check: check, last: checkResult{reason: "the database has not responded yet"}}
}

// get returns the latest result, or false if ctx ends first. After Timeout it returns the previous result, because a
// slow server may only be busy. In both cases the check continues under its own timeout.
func (c *cachedCheck) get(ctx context.Context) (checkResult, bool) {
	c.mu.Lock()
	if !c.checkedAt.IsZero() && time.Since(c.checkedAt) < resultTTL {
		defer c.mu.Unlock()
		return c.last, true
	}

	if c.pending == nil {
		c.pending = make(chan struct{})
		go c.run(c.pending)
	}

	pending := c.pending
	c.mu.Unlock()

	timer := time.NewTimer(Timeout)
	defer timer.Stop()

	select {
	case <-pending:
	case <-timer.C:
	case <-ctx.Done():
		return checkResult{}, false
	}

	c.mu.Lock()
	defer c.mu.Unlock()

	return c.last, true
}

func (c *cachedCheck) run(done chan struct{}) {
	result := c.check()

	c.mu.Lock()
	c.last = result
	c.checkedAt = time.Now()
	c.pending = nil
	c.mu.Unlock()

	close(done)
}

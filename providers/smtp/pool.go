package smtp

import (
	"slices"
	"sync"
	"time"
)

const (
	// maxConnAge makes a busy provider pick up DNS changes and new access tokens.
	maxConnAge = 5 * time.Minute
	// maxRefusals retires a connection before the server penalizes it. Postfix delays its replies after ten errors
	// without a delivery, and a pipelined refusal counts as two.
	maxRefusals = 4
)

// pool holds idle connections. Each one closes on its own timer, so an abandoned pool leaks neither sockets nor
// goroutines. It needs no size limit, because a connection is opened only to replace one or when none is idle.
type pool struct {
	idleTimeout time.Duration // negative disables reuse

	mu   sync.Mutex
	idle []*conn
}

// get returns the most recently used connection, so that surplus ones expire, or nil if none is idle.
func (p *pool) get() *conn {
	p.mu.Lock()
	defer p.mu.Unlock()

	n := len(p.idle)
	if n == 0 {
		return nil
	}

	c := p.idle[n-1]
	p.idle = slices.Delete(p.idle, n-1, n)
	c.idleTimer.Stop()
	return c
}

// canReuse reports whether c may carry another message.
func (p *pool) canReuse(c *conn) bool {
	if p.idleTimeout <= 0 {
		return false
	}

	tooOld := time.Since(c.openedAt) >= maxConnAge
	exhausted := c.maxMails > 0 && c.mails >= c.maxMails
	unreadReply := c.client.Text.R.Buffered() > 0
	return !tooOld && !exhausted && !unreadReply && c.refusals < maxRefusals
}

func (p *pool) put(c *conn) {
	p.mu.Lock()
	defer p.mu.Unlock()

	p.idle = append(p.idle, c)
	c.idleTimer = time.AfterFunc(p.idleTimeout, func() {
		if p.remove(c) {
			c.quit()
		}
	})
}

// remove reports whether c was still idle.
func (p *pool) remove(c *conn) bool {
	p.mu.Lock()
	defer p.mu.Unlock()

	i := slices.Index(p.idle, c)
	if i < 0 {
		return false
	}

	p.idle = slices.Delete(p.idle, i, i+1)
	return true
}

func (p *pool) closeIdle() {
	var wg sync.WaitGroup
	for c := p.get(); c != nil; c = p.get() {
		wg.Go(c.quit)
	}
	wg.Wait()
}

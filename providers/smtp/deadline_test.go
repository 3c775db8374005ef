package smtp

import (
	"context"
	"net"
	"sync"
	"sync/atomic"
	"time"
)

// manualDeadlines is a connection whose deadlines expire only when the test advances its clock.
type manualDeadlines struct {
	net.Conn

	mu            sync.Mutex
	now, deadline time.Time
}

// holdDeadlines puts the deadlines of p's first connection under the test's control. A second one is a probe of the port.
func holdDeadlines(p *Provider) *manualDeadlines {
	c, dial := &manualDeadlines{now: time.Now()}, p.dial
	var dialed atomic.Bool
	p.dial = func(ctx context.Context, network, addr string) (_ net.Conn, err error) {
		if dialed.Swap(true) {
			return dial(ctx, network, addr)
		}
		c.Conn, err = dial(ctx, network, addr)
		return c, err
	}
	return c
}

func (c *manualDeadlines) SetDeadline(deadline time.Time) error {
	c.mu.Lock()
	defer c.mu.Unlock()
	c.deadline = deadline
	return c.expireIfDue()
}

func (c *manualDeadlines) advance(d time.Duration) {
	c.mu.Lock()
	defer c.mu.Unlock()
	c.now = c.now.Add(d)
	_ = c.expireIfDue() // fails only on a closed connection
}

func (c *manualDeadlines) expireIfDue() error {
	if c.deadline.IsZero() || c.deadline.After(c.now) {
		return nil
	}
	return c.Conn.SetDeadline(time.Unix(1, 0))
}

package dbpool

import (
	"context"
	"net"
	"sync/atomic"
	"time"

	"github.com/jackc/pgx/v5"
)

// A host that does not answer has to be told from a server that is busy: both take long to let somebody in, and who gives up the second
// too early makes it do the same work again. When a fleet starts, that is most of what the server does.
const (
	dialTimeout = 5 * time.Second  // until the host accepts a connection
	firstWord   = 4 * time.Second  // until the server on it says its first word; twice as long after each time that it said none
	lastWord    = 16 * time.Second // is as long as that gets
	letIn       = 30 * time.Second // until it has let us in
)

// Patient gives a connection's start limits where the service has set none.
func Patient(cfg *pgx.ConnConfig) {
	if cfg.ConnectTimeout != 0 {
		return
	}
	cfg.ConnectTimeout = letIn
	dial, silent := cfg.DialFunc, new(atomic.Int32)
	cfg.DialFunc = func(ctx context.Context, network, address string) (net.Conn, error) {
		ctx, cancel := context.WithTimeout(ctx, dialTimeout)
		defer cancel()
		conn, err := dial(ctx, network, address)
		if err != nil {
			return nil, err
		}
		patience := min(firstWord<<min(silent.Load(), 8), lastWord)
		return &greeted{Conn: conn, silent: silent, hangUp: time.AfterFunc(patience, func() {
			silent.Add(1)
			_ = conn.Close()
		})}, nil
	}
}

// greeted is a connection that ends if nothing is ever said on it.
type greeted struct {
	net.Conn
	silent *atomic.Int32 // how many of them there were since one was not
	hangUp *time.Timer   // nil once something was said; reads come one after the other
}

func (c *greeted) Read(b []byte) (n int, err error) {
	n, err = c.Conn.Read(b)
	if c.hangUp != nil && (n > 0 || err != nil) {
		c.hangUp.Stop()
		c.hangUp = nil
		if n > 0 {
			c.silent.Store(0)
		}
	}
	return n, err
}

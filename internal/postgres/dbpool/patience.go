package dbpool

import (
	"context"
	"net"
	"sync/atomic"
	"time"

	"github.com/jackc/pgx/v5"
)

// These timeouts distinguish an unreachable host from a busy server. Both are slow to accept a connection, but timing
// out too early on a busy server makes it repeat work, which dominates its load when a fleet starts.
const (
	dialTimeout = 5 * time.Second  // until the host accepts a connection
	firstWord   = 4 * time.Second  // until the server on it says its first word; twice as long after each time that it said none
	lastWord    = 16 * time.Second // upper limit of the first-response timeout
	letIn       = 30 * time.Second // until login completes
)

// Patient sets connection timeouts unless the service has configured its own.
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

// greeted is a connection that closes if the server never responds.
type greeted struct {
	net.Conn
	silent *atomic.Int32 // consecutive connections without a response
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

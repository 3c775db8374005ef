package httpserver

import (
	"container/list"
	"context"
	"errors"
	"log/slog"
	"net"
	"net/http"
	"os"
	"sync"
	"time"
)

// sendBuffer limits the kernel memory used by a client that does not read its responses. The default is up to 4 MB per
// connection, charged to the container. The kernel doubles this value.
const sendBuffer = 64 << 10

// listener returns connections that time out when the client stops reading.
type listener struct {
	net.Listener
	stallTimeout time.Duration
}

func (l listener) Accept() (net.Conn, error) {
	c, err := l.Listener.Accept()
	if err != nil {
		return nil, err
	}

	if tcp, ok := c.(*net.TCPConn); ok {
		_ = tcp.SetWriteBuffer(sendBuffer) // on failure, the default applies
	}
	return &conn{Conn: c, stallTimeout: l.stallTimeout}, nil
}

// conn fails a write that makes no progress for stallTimeout, or that reaches the server's deadline.
type conn struct {
	net.Conn
	stallTimeout time.Duration

	mu       sync.Mutex
	deadline time.Time // the server's
}

func (c *conn) SetWriteDeadline(t time.Time) error {
	c.mu.Lock()
	defer c.mu.Unlock()
	c.deadline = t
	return c.Conn.SetWriteDeadline(t)
}

func (c *conn) SetDeadline(t time.Time) error {
	return errors.Join(c.SetReadDeadline(t), c.SetWriteDeadline(t))
}

// CloseWrite lets the server half-close the connection, so that the client can still read the response.
func (c *conn) CloseWrite() error {
	if half, ok := c.Conn.(interface{ CloseWrite() error }); ok {
		return half.CloseWrite()
	}
	return nil
}

func (c *conn) Write(b []byte) (int, error) {
	written := 0
	for {
		last, err := c.extendDeadline()
		if err != nil {
			return written, err
		}

		n, err := c.Conn.Write(b[written:])
		written += n

		slowButReading := n > 0 && errors.Is(err, os.ErrDeadlineExceeded)
		if last || !slowButReading {
			return written, err
		}
	}
}

// extendDeadline sets the next write's deadline and reports whether it is the server's final deadline.
func (c *conn) extendDeadline() (last bool, err error) {
	c.mu.Lock()
	defer c.mu.Unlock()

	until := time.Now().Add(c.stallTimeout)
	last = !c.deadline.IsZero() && c.deadline.Before(until)
	if last {
		until = c.deadline
	}

	return last, c.Conn.SetWriteDeadline(until)
}

// connLimiter limits the number of connections. At the limit, it closes the connection that has waited longest for a complete
// request header.
type connLimiter struct {
	maxConns int
	logger   *slog.Logger // nil is silent

	mu       sync.Mutex
	conns    map[net.Conn]*list.Element // nil while serving a request
	waiting  list.List                  // of net.Conn, longest idle first
	loggedAt time.Time                  // when an eviction was last logged
}

func newConnLimiter(maxConns int, logger *slog.Logger) *connLimiter {
	return &connLimiter{maxConns: maxConns, logger: logger, conns: make(map[net.Conn]*list.Element)}
}

// nearlyFull reports whether more than three quarters of the limit is in use.
func (c *connLimiter) nearlyFull() bool {
	c.mu.Lock()
	defer c.mu.Unlock()
	return 4*len(c.conns) > 3*c.maxConns
}

// setState is for http.Server.ConnState.
func (c *connLimiter) setState(conn net.Conn, state http.ConnState) {
	c.mu.Lock()
	defer c.mu.Unlock()

	waited, known := c.conns[conn]
	if !known && state != http.StateNew {
		return // already evicted
	}

	if waited != nil {
		c.waiting.Remove(waited)
	}

	switch state {
	case http.StateNew, http.StateIdle:
		c.conns[conn] = c.waiting.PushBack(conn)
		c.makeRoom()
	case http.StateActive:
		c.conns[conn] = nil
	default:
		delete(c.conns, conn)
	}
}

type trackedConnKey struct{}

// trackedConn links a connection to the limiter that tracks it.
type trackedConn struct {
	limiter *connLimiter
	conn    net.Conn
}

// connContext is for http.Server.ConnContext.
func (c *connLimiter) connContext(ctx context.Context, conn net.Conn) context.Context {
	return context.WithValue(ctx, trackedConnKey{}, trackedConn{limiter: c, conn: conn})
}

// markIdle marks a request's connection as evictable after the response is sent.
func markIdle(ctx context.Context) {
	if p, ok := ctx.Value(trackedConnKey{}).(trackedConn); ok {
		p.limiter.setState(p.conn, http.StateIdle)
	}
}

// withKeepAliveLimit disables keep-alive near the connection limit, because evicting an idle connection later could drop a
// request in transit.
func withKeepAliveLimit(next http.Handler) http.Handler {
	return http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		if p, ok := r.Context().Value(trackedConnKey{}).(trackedConn); ok && p.limiter.nearlyFull() {
			w.Header().Set("Connection", "close")
		}
		next.ServeHTTP(w, r)
	})
}

func (c *connLimiter) makeRoom() {
	for len(c.conns) > c.maxConns && c.waiting.Len() > 0 {
		longest := c.waiting.Remove(c.waiting.Front()).(net.Conn)
		delete(c.conns, longest)
		_ = longest.Close() // the server notices by itself

		if c.logger != nil && time.Since(c.loggedAt) > time.Minute {
			c.loggedAt = time.Now()
			c.logger.Warn("http.connections_full", "connections", c.maxConns)
		}
	}
}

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

// sendBuffer is what the kernel may hold of the answers to a client that does not read them. By itself it takes up to
// 4 MB for each, which count as the container's memory. It doubles what it is told.
const sendBuffer = 64 << 10

// listener hands out connections that give up on clients which take nothing.
type listener struct {
	net.Listener
	stall time.Duration
}

func (l listener) Accept() (net.Conn, error) {
	c, err := l.Listener.Accept()
	if err != nil {
		return nil, err
	}
	if tcp, ok := c.(*net.TCPConn); ok {
		_ = tcp.SetWriteBuffer(sendBuffer) // or it has the usual one
	}
	return &conn{Conn: c, stall: l.stall}, nil
}

// conn ends a write of which nothing has been taken for a while, or at the server's own deadline.
type conn struct {
	net.Conn
	stall time.Duration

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

// CloseWrite lets the server end a connection so that its client still reads the answer.
func (c *conn) CloseWrite() error {
	if half, ok := c.Conn.(interface{ CloseWrite() error }); ok {
		return half.CloseWrite()
	}
	return nil
}

func (c *conn) Write(b []byte) (written int, err error) {
	for {
		last, err := c.allow()
		if err != nil {
			return written, err
		}
		n, err := c.Conn.Write(b[written:])
		written += n
		if n == 0 || last || !errors.Is(err, os.ErrDeadlineExceeded) {
			return written, err
		}
	}
}

// allow gives the next write its time, and tells whether it is the last that there is.
func (c *conn) allow() (last bool, err error) {
	c.mu.Lock()
	defer c.mu.Unlock()
	until := time.Now().Add(c.stall)
	if last = !c.deadline.IsZero() && c.deadline.Before(until); last {
		until = c.deadline
	}
	return last, c.Conn.SetWriteDeadline(until)
}

// crowd bounds the connections. Who waits for a request, or for the rest of its head, makes room for who comes: the one that
// has waited longest.
type crowd struct {
	most   int
	logger *slog.Logger // nil is silent

	mu      sync.Mutex
	all     map[net.Conn]*list.Element // nil for those that are being served
	waiting list.List                  // of net.Conn, the longest first
	told    time.Time                  // when the log was last told that connections had to make room
}

func newCrowd(most int, logger *slog.Logger) *crowd {
	return &crowd{most: most, logger: logger, all: make(map[net.Conn]*list.Element)}
}

// tight tells that there is little room left.
func (c *crowd) tight() bool {
	c.mu.Lock()
	defer c.mu.Unlock()
	return 4*len(c.all) > 3*c.most
}

// changed is for http.Server.ConnState.
func (c *crowd) changed(conn net.Conn, state http.ConnState) {
	c.mu.Lock()
	defer c.mu.Unlock()
	waited, known := c.all[conn]
	if !known && state != http.StateNew {
		return // it was closed to make room
	}
	if waited != nil {
		c.waiting.Remove(waited)
	}
	switch state {
	case http.StateNew, http.StateIdle:
		c.all[conn] = c.waiting.PushBack(conn)
		c.makeRoom()
	case http.StateActive:
		c.all[conn] = nil
	default:
		delete(c.all, conn)
	}
}

type crowdKey struct{}

// place is a connection in its crowd.
type place struct {
	in   *crowd
	conn net.Conn
}

// with is for http.Server.ConnContext.
func (c *crowd) with(ctx context.Context, conn net.Conn) context.Context {
	return context.WithValue(ctx, crowdKey{}, place{c, conn})
}

// spare lets the connection of a request that was answered make room for others.
func spare(ctx context.Context) {
	if p, ok := ctx.Value(crowdKey{}).(place); ok {
		p.in.changed(p.conn, http.StateIdle)
	}
}

// withRoom ends connections with their answers while there is little room left: a connection that is closed later may have a request on its
// way, which nobody answers.
func withRoom(next http.Handler) http.Handler {
	return http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		if p, ok := r.Context().Value(crowdKey{}).(place); ok && p.in.tight() {
			w.Header().Set("Connection", "close")
		}
		next.ServeHTTP(w, r)
	})
}

func (c *crowd) makeRoom() {
	for len(c.all) > c.most && c.waiting.Len() > 0 {
		longest := c.waiting.Remove(c.waiting.Front()).(net.Conn)
		delete(c.all, longest)
		_ = longest.Close() // the server notices by itself
		if c.logger != nil && time.Since(c.told) > time.Minute {
			c.told = time.Now()
			c.logger.Warn("http.connections_full", "connections", c.most)
		}
	}
}

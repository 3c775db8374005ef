// Package faultproxy is a TCP proxy that injects network faults between clients and a PostgreSQL server. It parses the
// server's messages, so clients must connect with sslmode=disable.
package faultproxy

import (
	"context"
	"errors"
	"maps"
	"net"
	"slices"
	"sync"
	"time"
)

// Proxy forwards connections from a loopback port to a server. It is safe for concurrent use.
type Proxy struct {
	listener net.Listener
	running  sync.WaitGroup

	mu       sync.Mutex
	target   string
	conns    map[*conn]struct{}
	closed   bool
	vanished bool
	delay    time.Duration
	refusals int           // active calls to Refuse
	stalls   int           // active calls to Stall
	changed  chan struct{} // closed and replaced when one of the three fields above changes

	dropMatch     func(request []byte) bool
	commitsToDrop int
	commitText    string

	stalled        int
	droppedCommits int
	errors         map[string]int
}

// Stats is a snapshot of a proxy's counters.
type Stats struct {
	Conns          int            // open client connections
	Stalled        int            // reads that are waiting for a stall to end
	DroppedCommits int            // commits whose response was dropped
	Errors         map[string]int // error responses forwarded, by SQLSTATE
}

// Start returns a proxy for the server at target, given as host:port. The caller must close it.
func Start(ctx context.Context, target string) (*Proxy, error) {
	listener, err := (&net.ListenConfig{}).Listen(ctx, "tcp", "127.0.0.1:0")
	if err != nil {
		return nil, err
	}

	p := &Proxy{
		listener: listener,
		target:   target,
		conns:    map[*conn]struct{}{},
		errors:   map[string]int{},
		changed:  make(chan struct{}),
	}

	p.running.Go(func() { p.accept(context.WithoutCancel(ctx)) })
	return p, nil
}

func (p *Proxy) accept(ctx context.Context) {
	for {
		client, err := p.listener.Accept()
		switch {
		case errors.Is(err, net.ErrClosed):
			return
		case err != nil:
			time.Sleep(10 * time.Millisecond) // probably out of file descriptors
		default:
			c := &conn{proxy: p, client: client, closed: make(chan struct{})}
			p.running.Go(func() { c.serve(ctx) })
		}
	}
}

func (p *Proxy) locked(f func()) {
	p.mu.Lock()
	defer p.mu.Unlock()
	f()
}

// Addr returns the host:port that clients connect to.
func (p *Proxy) Addr() string { return p.listener.Addr().String() }

// Close closes the listener and all connections, and waits for the proxy's goroutines.
func (p *Proxy) Close() {
	p.locked(func() { p.closed = true })
	_ = p.listener.Close()
	p.Cut()
	p.running.Wait()
}

// Stats returns the current counters.
func (p *Proxy) Stats() Stats {
	p.mu.Lock()
	defer p.mu.Unlock()

	return Stats{
		Conns:          len(p.conns),
		Stalled:        p.stalled,
		DroppedCommits: p.droppedCommits,
		Errors:         maps.Clone(p.errors),
	}
}

// UsesPort reports whether a working connection has this client_port in the server's pg_stat_activity.
func (p *Proxy) UsesPort(port int) bool {
	p.mu.Lock()
	defer p.mu.Unlock()

	for c := range p.conns {
		if c.server == nil || c.blackhole.Load() {
			continue
		}
		if addr, ok := c.server.LocalAddr().(*net.TCPAddr); ok && addr.Port == port {
			return true
		}
	}
	return false
}

// Cut closes all open connections.
func (p *Proxy) Cut() {
	var conns []*conn
	p.locked(func() { conns = slices.Collect(maps.Keys(p.conns)) })
	for _, c := range conns {
		c.close()
	}
}

// Vanish simulates a host that disappears. Open connections, and any opened before the next Redirect, stay open and
// discard all traffic permanently.
func (p *Proxy) Vanish() {
	p.mu.Lock()
	defer p.mu.Unlock()
	p.vanished = true
	for c := range p.conns {
		c.blackhole.Store(true)
	}
}

// Redirect sends new connections to target. Open connections are not affected.
func (p *Proxy) Redirect(target string) {
	p.locked(func() {
		p.target = target
		p.vanished = false
	})
}

// Delay adds latency in each direction until undo is called.
func (p *Proxy) Delay(d time.Duration) (undo func()) {
	return p.inject(func() { p.delay += d }, func() { p.delay -= d })
}

// Stall holds all traffic until undo is called. As with TCP retransmission, the traffic then arrives late, even from
// clients that have disconnected.
func (p *Proxy) Stall() (undo func()) {
	return p.inject(func() { p.stalls++ }, func() { p.stalls-- })
}

// Refuse closes all open connections and rejects new ones until undo is called.
func (p *Proxy) Refuse() (undo func()) {
	defer p.Cut()
	return p.inject(func() { p.refusals++ }, func() { p.refusals-- })
}

func (p *Proxy) inject(do, undo func()) func() {
	apply := func(f func()) {
		p.mu.Lock()
		defer p.mu.Unlock()
		f()
		close(p.changed)
		p.changed = make(chan struct{})
	}

	apply(do)
	return sync.OnceFunc(func() { apply(undo) })
}

// DropResponse lets the server finish the next matching request, and closes the connection instead of responding.
func (p *Proxy) DropResponse(match func(request []byte) bool) {
	p.locked(func() { p.dropMatch = match })
}

// DropCommits lets the next n commits succeed, and closes their connections instead of responding. If text is not
// empty, only connections that send it are affected.
func (p *Proxy) DropCommits(n int, text string) {
	p.locked(func() {
		p.commitsToDrop = n
		p.commitText = text
	})
}

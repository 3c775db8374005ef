package faultproxy

import (
	"bufio"
	"bytes"
	"context"
	"net"
	"sync"
	"sync/atomic"
	"time"
)

const bufferSize = 64 << 10

// conn is a client connection and its connection to the server.
type conn struct {
	proxy     *Proxy
	client    net.Conn
	server    net.Conn // written once, under proxy.mu
	closed    chan struct{}
	closeOnce sync.Once

	blackhole    atomic.Bool // the host has vanished
	dropResponse atomic.Bool // a request matched proxy.dropMatch
	sentText     bool        // a request contained proxy.commitText; guarded by proxy.mu
}

func (c *conn) serve(ctx context.Context) {
	defer c.close()

	target, ok := c.register()
	if !ok {
		return
	}
	defer c.proxy.locked(func() { delete(c.proxy.conns, c) })

	if !c.blackhole.Load() {
		server, err := (&net.Dialer{Timeout: 5 * time.Second}).DialContext(ctx, "tcp", target)
		if err != nil && !c.blackhole.Load() {
			return
		}
		c.proxy.locked(func() { c.server = server })
	}

	var both sync.WaitGroup
	both.Go(func() {
		defer c.close()
		c.forwardRequests()
	})

	both.Go(func() {
		defer c.close()

		if !c.blackhole.Load() {
			c.forwardResponses()
		}
		if c.blackhole.Load() { // the client must not see the server disconnect
			<-c.closed
		}
	})

	both.Wait()
}

// register adds c to the open connections, unless the proxy is rejecting new ones.
func (c *conn) register() (target string, ok bool) {
	p := c.proxy
	p.mu.Lock()
	defer p.mu.Unlock()

	if p.closed || p.refusals > 0 {
		return "", false
	}

	c.blackhole.Store(p.vanished)
	p.conns[c] = struct{}{}
	return p.target, true
}

func (c *conn) close() {
	c.closeOnce.Do(func() { close(c.closed) })
	_ = c.client.Close()
	c.proxy.mu.Lock()
	defer c.proxy.mu.Unlock()

	if c.server != nil { // on every call, because the dial may finish after the first
		_ = c.server.Close()
	}
}

// wait blocks during a stall and then, for data that has just arrived, for the delay. It returns false if the
// connection is closed in the meantime.
func (c *conn) wait(fresh bool) bool {
	p := c.proxy
	for {
		p.mu.Lock()
		delay := p.delay
		stalled := p.stalls > 0
		changed := p.changed
		p.mu.Unlock()

		if !stalled {
			return delay == 0 || !fresh || receive(time.After(delay), c.closed)
		}

		p.locked(func() { p.stalled++ })
		open := receive(changed, c.closed)
		p.locked(func() { p.stalled-- })

		if !open {
			return false
		}
	}
}

func receive[T any](event <-chan T, closed <-chan struct{}) bool {
	select {
	case <-event:
		return true
	case <-closed:
		return false
	}
}

func (c *conn) forwardRequests() {
	buffer := make([]byte, bufferSize)
	for {
		n, err := c.client.Read(buffer)
		if !c.wait(n > 0) || err != nil {
			return
		}
		if c.blackhole.Load() {
			continue
		}

		c.inspect(buffer[:n])
		if _, err := c.server.Write(buffer[:n]); err != nil && !c.blackhole.Load() {
			return
		}
	}
}

// inspect marks the connection if DropResponse or DropCommits is waiting for this request.
func (c *conn) inspect(request []byte) {
	p := c.proxy
	p.mu.Lock()
	defer p.mu.Unlock()

	if p.dropMatch != nil && p.dropMatch(request) {
		p.dropMatch = nil
		c.dropResponse.Store(true)
	}
	if p.commitText != "" && bytes.Contains(request, []byte(p.commitText)) {
		c.sentText = true
	}
}

func (c *conn) forwardResponses() {
	p := c.proxy
	in := bufio.NewReaderSize(c.server, bufferSize)
	out := bufio.NewWriterSize(c.client, bufferSize)
	defer out.Flush()

	var tx transaction
	var m message
	for {
		fresh := in.Buffered() == 0
		if fresh && out.Flush() != nil {
			return
		}

		err := m.read(in)
		switch {
		case !c.wait(fresh) || err != nil || c.blackhole.Load():
			return
		case c.dropResponse.Load():
			m.skipToReady(in)
			return
		case tx.commits(m) && c.takeCommit():
			m.skipToReady(in)
			p.locked(func() { p.droppedCommits++ })
			return
		case m.kind() == errorResponse:
			p.locked(func() { p.errors[m.sqlState()]++ })
		}

		if _, err := out.Write(m); err != nil {
			return
		}
	}
}

// takeCommit reports whether to drop the response to a commit, and counts it against the limit of DropCommits.
func (c *conn) takeCommit() bool {
	p := c.proxy
	p.mu.Lock()
	defer p.mu.Unlock()

	if p.commitsToDrop == 0 || (p.commitText != "" && !c.sentText) {
		return false
	}

	p.commitsToDrop--
	return true
}

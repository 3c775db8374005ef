package kafkatest

import (
	"context"
	"net"
	"sync"
	"sync/atomic"
)

// port is a socket that outlives the brokers that listen on it.
type port struct {
	socket  net.Listener
	current atomic.Pointer[listener]

	mu    sync.Mutex
	conns []net.Conn
}

func (p *port) open() net.Listener {
	ctx, cancel := context.WithCancel(context.Background())
	l := &listener{addr: p.socket.Addr(), conns: make(chan net.Conn), ctx: ctx, cancel: cancel}
	p.current.Store(l)
	return l
}

func (p *port) serve() {
	for {
		conn, err := p.socket.Accept()
		if err != nil {
			return
		}

		p.mu.Lock()
		p.conns = append(p.conns, conn)
		p.mu.Unlock()

		l := p.current.Load()
		context.AfterFunc(l.ctx, func() { conn.Close() })
		select {
		case l.conns <- conn:
		case <-l.ctx.Done():
		}
	}
}

func (p *port) disconnect() {
	p.mu.Lock()
	defer p.mu.Unlock()

	for _, conn := range p.conns {
		conn.Close()
	}
	p.conns = nil
}

// listener is one broker's use of a port. Closing it also closes its connections.
type listener struct {
	addr   net.Addr
	conns  chan net.Conn
	ctx    context.Context
	cancel context.CancelFunc
}

func (l *listener) Addr() net.Addr { return l.addr }

func (l *listener) Accept() (net.Conn, error) {
	select {
	case conn := <-l.conns:
		return conn, nil
	case <-l.ctx.Done():
		return nil, net.ErrClosed
	}
}

func (l *listener) Close() error {
	l.cancel()
	return nil
}

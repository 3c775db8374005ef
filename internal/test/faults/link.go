//go:build linux

package main

import (
	"bytes"
	"context"
	"errors"
	"net"
	"sync"
	"sync/atomic"
	"time"
)

// link is a proxy between one process and PostgreSQL.
type link struct {
	listener net.Listener
	done     sync.WaitGroup

	armed       atomic.Int64           // so many commits are yet to lose their answers
	about       atomic.Pointer[string] // only on connections on which this was said; nil: on any
	lostCommits atomic.Int64

	mu      sync.Mutex
	target  string // where the address leads
	gone    bool   // the host there has vanished
	closed  bool
	conns   map[*passage]struct{}
	errors  map[string]int // that the server answered, by SQLSTATE
	delay   time.Duration
	refuse  int
	dark    int
	changed chan struct{} // closed when any of these is
	holding int           // connections whose words wait in the dark
}

// passage is a connection of a client, and its other half.
type passage struct {
	link           *link
	client, server net.Conn
	swallows       bool // it leads to a host that has vanished
	gone           chan struct{}
	once           sync.Once
	concerned      atomic.Bool // it has said what link.about is
}

func newLink(ctx context.Context, target string) (*link, error) {
	listener, err := (&net.ListenConfig{}).Listen(ctx, "tcp", "127.0.0.1:0")
	if err != nil {
		return nil, err
	}
	l := &link{listener: listener, target: target, conns: map[*passage]struct{}{}, errors: map[string]int{}, changed: make(chan struct{})}
	l.done.Go(l.accept)
	return l, nil
}

func (l *link) address() string { return l.listener.Addr().String() }

func (l *link) close() {
	l.mu.Lock()
	l.closed = true
	l.mu.Unlock()
	_ = l.listener.Close()
	l.cut()
	l.done.Wait()
}

func (l *link) accept() {
	for {
		client, err := l.listener.Accept()
		if err != nil {
			if errors.Is(err, net.ErrClosed) {
				return
			}
			time.Sleep(10 * time.Millisecond) // out of file descriptors, say
			continue
		}
		l.done.Go(func() { l.serve(client) })
	}
}

func (l *link) serve(client net.Conn) {
	p := &passage{link: l, client: client, gone: make(chan struct{})}
	if !l.enter(p) {
		_ = client.Close()
		return
	}
	defer l.leave(p)
	if !p.swallowed() && !p.dial() {
		return
	}
	var both sync.WaitGroup
	both.Go(func() {
		defer p.cut()
		p.ask()
	})
	both.Go(func() {
		defer p.cut()
		if !p.swallowed() {
			p.answer()
		}
		if p.swallowed() { // whoever waits for an answer is not even told that there will be none
			<-p.gone
		}
	})
	both.Wait()
}

func (p *passage) dial() bool {
	p.link.mu.Lock()
	target := p.link.target
	p.link.mu.Unlock()
	server, err := (&net.Dialer{Timeout: 5 * time.Second}).DialContext(context.Background(), "tcp", target)
	if err != nil {
		return p.swallowed()
	}
	p.link.mu.Lock()
	p.server = server
	p.link.mu.Unlock()
	return true
}

func (p *passage) swallowed() bool {
	p.link.mu.Lock()
	defer p.link.mu.Unlock()
	return p.swallows
}

// vanish is the end of the host behind the address, of which nobody is told: connections to it stay, and swallow everything, as do those
// that are made until the address leads elsewhere.
func (l *link) vanish() {
	l.mu.Lock()
	defer l.mu.Unlock()
	l.gone = true
	for p := range l.conns {
		p.swallows = true
	}
}

// lead moves the address. Connections stay where they are.
func (l *link) lead(target string) {
	l.mu.Lock()
	defer l.mu.Unlock()
	l.target, l.gone = target, false
}

func (l *link) enter(p *passage) bool {
	l.mu.Lock()
	defer l.mu.Unlock()
	if l.closed || l.refuse > 0 {
		return false
	}
	p.swallows = l.gone
	l.conns[p] = struct{}{}
	return true
}

func (l *link) leave(p *passage) {
	p.cut()
	l.mu.Lock()
	defer l.mu.Unlock()
	delete(l.conns, p)
}

// cut ends all connections at once.
func (l *link) cut() {
	l.mu.Lock()
	conns := make([]*passage, 0, len(l.conns))
	for p := range l.conns {
		conns = append(conns, p)
	}
	l.mu.Unlock()
	for _, p := range conns {
		p.cut()
	}
}

// slow delays everything in both directions until the function it returns is called.
func (l *link) slow(by time.Duration) (undo func()) {
	return l.change(func() { l.delay += by }, func() { l.delay -= by })
}

// darken passes nothing on, and says nothing either.
func (l *link) darken() (undo func()) {
	return l.change(func() { l.dark++ }, func() { l.dark-- })
}

// reject refuses new connections and cuts those that are there.
func (l *link) reject() (undo func()) {
	undo = l.change(func() { l.refuse++ }, func() { l.refuse-- })
	l.cut()
	return undo
}

// loseAnswers lets the next n commits happen and cuts their connections instead of passing the answer on.
func (l *link) loseAnswers(n int) { l.armed.Store(int64(n)) }

// loseAnswerAbout does so with the next commit of whoever says text.
func (l *link) loseAnswerAbout(text string) {
	l.about.Store(&text)
	l.loseAnswers(1)
}

func (l *link) change(do, undo func()) func() {
	apply := func(f func()) {
		l.mu.Lock()
		defer l.mu.Unlock()
		f()
		close(l.changed)
		l.changed = make(chan struct{})
	}
	apply(do)
	return func() { apply(undo) }
}

// pass returns when something may be passed on, or false when the connection has been cut. What is fresh has come just now and
// takes its time; what came with it has waited already.
func (p *passage) pass(fresh bool) bool {
	for {
		p.link.mu.Lock()
		delay, dark, changed := p.link.delay, p.link.dark > 0, p.link.changed
		p.link.mu.Unlock()
		if !dark {
			if delay == 0 || !fresh {
				return true
			}
			select {
			case <-time.After(delay):
				return true
			case <-p.gone:
				return false
			}
		}
		p.link.hold(1)
		select {
		case <-changed:
			p.link.hold(-1)
		case <-p.gone:
			p.link.hold(-1)
			return false
		}
	}
}

func (l *link) hold(n int) {
	l.mu.Lock()
	defer l.mu.Unlock()
	l.holding += n
}

// held tells how many connections have something that waits in the dark.
func (l *link) held() int {
	l.mu.Lock()
	defer l.mu.Unlock()
	return l.holding
}

func (p *passage) cut() {
	p.once.Do(func() {
		close(p.gone)
		_ = p.client.Close()
		p.link.mu.Lock()
		defer p.link.mu.Unlock()
		if p.server != nil {
			_ = p.server.Close()
		}
	})
	p.link.mu.Lock()
	defer p.link.mu.Unlock()
	if p.server != nil {
		_ = p.server.Close() // it was dialled while the connection was being cut
	}
}

// ask passes on what the client says.
func (p *passage) ask() {
	buffer := make([]byte, 32<<10)
	for {
		n, err := p.client.Read(buffer)
		if n > 0 {
			if about := p.link.about.Load(); about != nil && bytes.Contains(buffer[:n], []byte(*about)) {
				p.concerned.Store(true)
			}
			if !p.pass(true) {
				return
			}
			if p.swallowed() {
				continue
			}
			if _, err := p.server.Write(buffer[:n]); err != nil && !p.swallowed() {
				return
			}
		}
		if err != nil {
			return
		}
	}
}

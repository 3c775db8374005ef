package dbtest

import (
	"bytes"
	"net"
	"net/url"
	"sync"
	"testing"

	"github.com/notifyq/notifyq/internal/base/buildinfo"
)

// Proxy stands between clients and a server, and does to their connections what networks do.
type Proxy struct {
	url      string
	server   string
	listener net.Listener
	closed   chan struct{}

	accepting, passing sync.WaitGroup

	mu    sync.Mutex
	conns map[net.Conn]struct{}
	light chan struct{} // closed while packets arrive
	lose  []byte
}

// NewProxy puts a proxy before the server at address for the length of the test.
func NewProxy(t testing.TB, address string) *Proxy {
	t.Helper()
	u, err := url.Parse(address)
	if err != nil {
		t.Fatal("dbtest: the server's URL must be in the form postgres://…")
	}
	listener, err := (&net.ListenConfig{}).Listen(t.Context(), "tcp", "127.0.0.1:0")
	if err != nil {
		t.Fatal(err)
	}
	p := &Proxy{
		server: u.Host, listener: listener, closed: make(chan struct{}), conns: map[net.Conn]struct{}{}, light: make(chan struct{}),
	}
	close(p.light)
	u.Host = listener.Addr().String()
	p.url = u.String()
	p.accepting.Go(p.accept)
	t.Cleanup(p.close)
	return p
}

// URL leads to the server through the proxy.
func (p *Proxy) URL() string { return p.url }

// Lead makes new connections lead to another server, as an address that moves does. Those that there are stay where they are.
func (p *Proxy) Lead(t testing.TB, address string) {
	t.Helper()
	u, err := url.Parse(address)
	if err != nil {
		t.Fatal("dbtest: the server's URL must be in the form postgres://…")
	}
	p.mu.Lock()
	defer p.mu.Unlock()
	p.server = u.Host
}

func (p *Proxy) target() string {
	p.mu.Lock()
	defer p.mu.Unlock()
	return p.server
}

// Darken makes packets vanish: no connection is cut, and nothing arrives. When there is light again, what was sent meanwhile
// arrives late, as TCP sees to, also from clients that have hung up.
func (p *Proxy) Darken() (lighten func()) {
	light := make(chan struct{})
	p.mu.Lock()
	defer p.mu.Unlock()
	p.light = light
	return sync.OnceFunc(func() { close(light) })
}

// LoseAnswer cuts the next connection on which text is sent, once the server has answered and before the client hears of it. What a worker
// tells of itself does not count, though its name is in there.
func (p *Proxy) LoseAnswer(text string) {
	p.mu.Lock()
	defer p.mu.Unlock()
	p.lose = []byte(text)
}

// loses tells whether the answer to this is to be lost.
func (p *Proxy) loses(sent []byte) bool {
	p.mu.Lock()
	defer p.mu.Unlock()
	if len(p.lose) == 0 || !bytes.Contains(sent, p.lose) || bytes.Contains(sent, []byte(buildinfo.Version())) {
		return false
	}
	p.lose = nil
	return true
}

func (p *Proxy) accept() {
	for {
		client, err := p.listener.Accept()
		if err != nil {
			return
		}
		server, err := net.Dial("tcp", p.target()) //nolint:noctx // it ends with the proxy
		if err != nil {
			_ = client.Close()
			continue
		}
		p.enter(client, server)
		lost := make(chan struct{})
		p.passing.Go(func() { p.ask(client, server, lost) })
		p.passing.Go(func() { p.answer(client, server, lost) })
	}
}

func (p *Proxy) enter(conns ...net.Conn) {
	p.mu.Lock()
	defer p.mu.Unlock()
	for _, conn := range conns {
		p.conns[conn] = struct{}{}
	}
}

func (p *Proxy) leave(conns ...net.Conn) {
	p.mu.Lock()
	defer p.mu.Unlock()
	for _, conn := range conns {
		_ = conn.Close()
		delete(p.conns, conn)
	}
}

// await waits for light.
func (p *Proxy) await() {
	p.mu.Lock()
	light := p.light
	p.mu.Unlock()
	select {
	case <-light:
	case <-p.closed:
	}
}

// ask passes on what the client says, and closes lost before what gets no answer.
func (p *Proxy) ask(client, server net.Conn, lost chan struct{}) {
	defer p.leave(client, server)
	for buffer := make([]byte, 1<<16); ; {
		n, err := client.Read(buffer)
		p.await()
		if p.loses(buffer[:n]) {
			close(lost)
		}
		if _, failed := server.Write(buffer[:n]); failed != nil || err != nil {
			return
		}
	}
}

// answer passes on what the server says, until an answer is to be lost: that ends the connection once it is whole.
func (p *Proxy) answer(client, server net.Conn, lost chan struct{}) {
	defer p.leave(client, server)
	ready := []byte{'Z', 0, 0, 0, 5} // for the next query; the state of the transaction follows
	var end []byte
	for buffer := make([]byte, 1<<16); ; {
		n, err := server.Read(buffer)
		p.await()
		select {
		case <-lost:
			if end = append(end, buffer[:n]...); err != nil || bytes.HasSuffix(end[:max(0, len(end)-1)], ready) {
				return
			}
			continue
		default:
		}
		if _, failed := client.Write(buffer[:n]); failed != nil || err != nil {
			return
		}
	}
}

func (p *Proxy) close() {
	_ = p.listener.Close()
	close(p.closed)
	p.accepting.Wait() // nobody enters any more
	p.mu.Lock()
	for conn := range p.conns {
		_ = conn.Close()
	}
	p.mu.Unlock()
	p.passing.Wait()
}

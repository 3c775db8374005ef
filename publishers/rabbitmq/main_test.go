package rabbitmq

import (
	"bytes"
	"context"
	"io"
	"log/slog"
	"net"
	"strings"
	"sync"
	"testing"
	"time"

	"github.com/google/uuid"
	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"

	"github.com/notifyq/notifyq"
	"github.com/notifyq/notifyq/internal/test/dbtest"
	"github.com/notifyq/notifyq/internal/test/rabbittest"
)

func TestMain(m *testing.M) { dbtest.Main(m) }

// patience ends a test that would otherwise hang.
const patience = 2 * time.Minute

// logs collects a publisher's log.
type logs struct {
	mu   sync.Mutex
	text bytes.Buffer
}

func (l *logs) Write(b []byte) (int, error) {
	l.mu.Lock()
	defer l.mu.Unlock()
	return l.text.Write(b)
}

func (l *logs) String() string {
	l.mu.Lock()
	defer l.mu.Unlock()
	return l.text.String()
}

// connect returns a publisher and its log, which must never show a login.
func connect(t *testing.T, url string) (*Publisher, *logs) {
	t.Helper()
	log := new(logs)
	p, err := New(Config{URL: url, Logger: slog.New(slog.NewTextHandler(log, nil))})
	require.NoError(t, err)

	t.Cleanup(func() {
		p.Close()
		assertNoLogin(t, log.String())
	})
	return p, log
}

func assertNoLogin(t *testing.T, text string) {
	t.Helper()
	assert.NotContains(t, text, "s3cret")
	assert.NotContains(t, text, rabbittest.User)
}

func urlOf(addr, exchange string) string {
	return "amqp://" + rabbittest.User + ":" + rabbittest.Password + "@" + addr + "?exchange=" + exchange
}

func newEvent(topic string) notifyq.Event {
	return notifyq.Event{ID: uuid.New(), Topic: topic, Key: "order-1", Body: []byte(`{"total":5}`), Attempt: 1}
}

func newEvents(n int) []notifyq.Event {
	events := make([]notifyq.Event, n)
	for i := range events {
		events[i] = newEvent("order.paid")
	}
	return events
}

func start(t *testing.T, p *Publisher, e notifyq.Event) notifyq.Pending {
	t.Helper()
	pending, err := p.Start(t.Context(), e)
	require.NoError(t, err)
	return pending
}

func wait(t *testing.T, pending notifyq.Pending) error {
	ctx, cancel := context.WithTimeout(t.Context(), patience)
	defer cancel()
	return pending.Wait(ctx)
}

func publish(t *testing.T, p *Publisher, e notifyq.Event) error {
	pending, err := p.Start(t.Context(), e)
	if err != nil {
		return err
	}
	return wait(t, pending)
}

// publishAll has every event in flight at once, and returns their outcomes.
func publishAll(t *testing.T, p *Publisher, events []notifyq.Event) []error {
	errs := make([]error, len(events))
	var wg sync.WaitGroup
	for i, e := range events {
		wg.Go(func() { errs[i] = publish(t, p, e) })
	}
	wg.Wait()
	return errs
}

// retryAll repeats the events that fail, as a relay does, until each is accepted.
func retryAll(t *testing.T, p *Publisher, events []notifyq.Event) {
	t.Helper()
	for deadline := time.Now().Add(patience); len(events) > 0; time.Sleep(10 * time.Millisecond) {
		var failed []notifyq.Event
		for i, err := range publishAll(t, p, events) {
			if err != nil {
				require.False(t, notifyq.IsPermanent(err) || time.Now().After(deadline), "%v", err)
				failed = append(failed, events[i])
			}
		}
		events = failed
	}
}

// timeOut ends an attempt as the relay's timeout does, and requires an unknown outcome.
func timeOut(t *testing.T, pending notifyq.Pending) {
	t.Helper()
	ctx, cancel := context.WithCancel(t.Context())
	cancel()
	requireUnknown(t, pending.Wait(ctx))
}

func requireUnknown(t *testing.T, err error) {
	t.Helper()
	require.Error(t, err)
	classified := notifyq.IsNotSent(err) || notifyq.IsRejected(err) || notifyq.IsUnavailable(err) || notifyq.IsPermanent(err)
	require.False(t, classified, "%v", err)
}

func eventually(t *testing.T, condition func() bool) {
	t.Helper()
	require.Eventually(t, condition, patience, 10*time.Millisecond)
}

func awaitLog(t *testing.T, log *logs, text string) {
	t.Helper()
	eventually(t, func() bool { return strings.Contains(log.String(), text) })
}

// listen serves each connection to a new loopback port, until the test ends.
func listen(t *testing.T, serve func(net.Conn)) (addr string) {
	t.Helper()
	listener, err := net.Listen("tcp", "127.0.0.1:0")
	require.NoError(t, err)

	var running sync.WaitGroup
	running.Go(func() {
		for {
			conn, err := listener.Accept()
			if err != nil {
				return
			}

			context.AfterFunc(t.Context(), func() { conn.Close() })
			running.Go(func() {
				defer conn.Close()
				serve(conn)
			})
		}
	})

	t.Cleanup(func() {
		listener.Close()
		running.Wait()
	})
	return listener.Addr().String()
}

// proxy can withhold a broker's responses, or disconnect its clients.
type proxy struct {
	addr string

	mu      sync.Mutex
	changed *sync.Cond
	silent  bool
	away    bool
	clients []net.Conn
}

func newProxy(t *testing.T, broker string) *proxy {
	p := new(proxy)
	p.changed = sync.NewCond(&p.mu)
	p.addr = listen(t, func(client net.Conn) { p.forward(client, broker) })
	t.Cleanup(p.disconnect)
	return p
}

func (p *proxy) withhold()   { p.set(true, false) }
func (p *proxy) disconnect() { p.set(false, true) }
func (p *proxy) resume()     { p.set(false, false) }

func (p *proxy) set(silent, away bool) {
	p.mu.Lock()
	defer p.mu.Unlock()

	p.silent = silent
	p.away = away
	if away {
		for _, client := range p.clients {
			client.Close()
		}
	}
	p.changed.Broadcast()
}

func (p *proxy) forward(client net.Conn, broker string) {
	p.mu.Lock()
	p.clients = append(p.clients, client)
	away := p.away
	p.mu.Unlock()
	if away {
		return
	}

	server, err := net.Dial("tcp", broker)
	if err != nil {
		return
	}
	go func() {
		defer server.Close()
		_, _ = io.Copy(server, client)
	}()

	buffer := make([]byte, 32<<10)
	for {
		n, err := server.Read(buffer)
		if err != nil {
			return
		}

		p.mu.Lock()
		for p.silent {
			p.changed.Wait()
		}
		p.mu.Unlock()

		if _, err := client.Write(buffer[:n]); err != nil {
			return
		}
	}
}

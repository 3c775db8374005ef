package kafka

import (
	"context"
	"errors"
	"net"
	"os"
	"slices"
	"sync"
	"time"
)

const (
	// minSilence is how long a broker may take to answer a probe. A slow broker gets twice the time of its last answer.
	minSilence = 500 * time.Millisecond
	// probeInterval limits the rate of probes for each broker.
	probeInterval = 250 * time.Millisecond
)

// errSilent looks like a refused connection, which makes the client try another broker and look for new leaders.
var errSilent = &net.OpError{Op: "dial", Net: "tcp", Err: errors.New("the broker does not answer")}

// watchdog keeps the producers away from a broker that has stopped answering. A client asks all brokers in turn for metadata, and
// sends nothing to a new topic or leader meanwhile. Its own timeout is 10 s, and a shorter one would exclude slow brokers.
//
// Closing a connection is safe, because the client resends its records with the same sequence numbers.
type watchdog struct {
	cluster *cluster

	mu      sync.Mutex
	brokers map[string]*watchedBroker // by address
}

// watchedBroker is guarded by watchdog.mu.
type watchedBroker struct {
	answering  context.Context // ends when the broker is found silent
	markSilent context.CancelFunc
	probing    bool
	probedAt   time.Time
	latency    time.Duration // of the last answer
}

// dial opens a producer's connection, which is closed if the broker is found silent.
func (w *watchdog) dial(ctx context.Context, network, address string) (net.Conn, error) {
	w.mu.Lock()
	answering := w.broker(address).answering
	w.mu.Unlock()

	if answering.Err() != nil {
		w.probe(ctx, address)
		return nil, errSilent
	}

	ctx, cancel := context.WithCancel(ctx)
	defer cancel()
	stop := context.AfterFunc(answering, cancel) //nolint:contextcheck // either context ends the dial
	defer stop()

	conn, err := w.cluster.settings.dial(ctx, network, address)
	if err != nil && answering.Err() != nil {
		return nil, errSilent
	}
	if err != nil {
		return nil, err
	}

	unwatch := context.AfterFunc(answering, func() { _ = conn.Close() }) //nolint:contextcheck // the connection outlives ctx
	return &watchedConn{Conn: conn, unwatch: unwatch}, nil
}

// probeAll probes the brokers that the producers use or may use. Call it when one broker has answered.
func (w *watchdog) probeAll(ctx context.Context) {
	known := w.cluster.addresses()
	addresses := w.cluster.lastAdvertised()

	w.mu.Lock()
	for address := range w.brokers {
		if !slices.Contains(known, address) {
			delete(w.brokers, address)
		} else if !slices.Contains(addresses, address) {
			addresses = append(addresses, address)
		}
	}
	w.mu.Unlock()

	if len(addresses) < 2 { // there is no other broker to turn to
		return
	}
	for _, address := range addresses {
		w.probe(ctx, address)
	}
}

// probe checks in the background whether a broker answers.
func (w *watchdog) probe(ctx context.Context, address string) {
	w.mu.Lock()
	defer w.mu.Unlock()

	b := w.broker(address)
	if b.probing || time.Since(b.probedAt) < probeInterval {
		return
	}

	b.probing = true
	b.probedAt = time.Now()
	overdue := time.AfterFunc(max(minSilence, 2*b.latency), b.markSilent)

	go func() {
		_, err := w.cluster.ask(context.WithoutCancel(ctx), address, nil)
		w.finishProbe(b, !overdue.Stop(), err)
	}()
}

func (w *watchdog) finishProbe(b *watchedBroker, late bool, err error) {
	w.mu.Lock()
	defer w.mu.Unlock()

	b.probing = false
	if errors.Is(err, context.DeadlineExceeded) || errors.Is(err, os.ErrDeadlineExceeded) {
		b.markSilent()
		return
	}
	if err == nil {
		b.latency = time.Since(b.probedAt)
	}

	// The producers can see any other error for themselves, without waiting.
	if late || b.answering.Err() != nil {
		b.markAnswering()
	}
}

// broker requires w.mu.
func (w *watchdog) broker(address string) *watchedBroker {
	if b := w.brokers[address]; b != nil {
		return b
	}

	b := &watchedBroker{}
	b.markAnswering()
	w.brokers[address] = b
	return b
}

func (b *watchedBroker) markAnswering() {
	b.answering, b.markSilent = context.WithCancel(context.Background())
}

type watchedConn struct {
	net.Conn
	unwatch func() bool
}

func (c *watchedConn) Close() error {
	c.unwatch()
	return c.Conn.Close()
}

package rabbitmq

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"hash/maphash"
	"log/slog"
	"math"
	"math/rand/v2"
	"sync"
	"time"

	"github.com/notifyq/notifyq"
	"github.com/notifyq/notifyq/internal/base/guard"
	"github.com/notifyq/notifyq/internal/base/registration"
	"github.com/notifyq/notifyq/internal/base/timing"
)

const (
	minReconnectWait = 100 * time.Millisecond
	maxReconnectWait = 2 * time.Second
)

var (
	errClosed     = errors.New("rabbitmq: the publisher is closed")
	errConnecting = errors.New("rabbitmq: not connected yet")
)

// Publisher sends events to RabbitMQ. It is safe for concurrent use and can be shared by several relays.
type Publisher struct {
	name    string
	target  *target
	log     *slog.Logger
	seed    maphash.Seed
	tracker tracker

	dialed  chan struct{} // closed when the first attempt to connect has ended
	stop    context.CancelFunc
	running sync.WaitGroup

	mu        sync.Mutex
	conn      *connection
	downCause error // why conn is nil

	destination
}

// destination lets the health report tell this publisher from others.
type destination = registration.Slot

var _ notifyq.Publisher = (*Publisher)(nil)

// New validates cfg, and then connects and reconnects in the background. Use [Publisher.Ping] to check the broker. An invalid
// URL or certificate file causes a *notifyq.InvalidError, which omits the value. Call Close to release the connection.
func New(cfg Config) (*Publisher, error) {
	t, err := parseURL(cfg.URL)
	if err != nil {
		return nil, err
	}
	if _, err := t.loadTLS(); err != nil {
		return nil, err
	}

	ctx, stop := context.WithCancel(context.Background())
	p := &Publisher{
		name:      cfg.String(),
		target:    t,
		log:       guard.Logger(cmp.Or(cfg.Logger, slog.Default())),
		seed:      maphash.MakeSeed(),
		tracker:   tracker{attempts: make(map[identity]*attempt)},
		dialed:    make(chan struct{}),
		stop:      stop,
		downCause: errConnecting,

		destination: registration.Broker("RabbitMQ", t.address+" "+t.vhost+" "+t.exchange),
	}

	p.running.Go(func() { p.keepConnected(ctx) })
	return p, nil
}

// Start sends an event without waiting for the confirmation. Right after New, it waits for the first attempt to connect. See the
// package documentation for the outcomes.
func (p *Publisher) Start(ctx context.Context, e notifyq.Event) (notifyq.Pending, error) {
	msg, err := p.buildMessage(e)
	if err != nil {
		return nil, notifyq.Permanent(notifyq.NotSent(err))
	}
	if ctx.Err() != nil {
		return nil, notSent(ctx)
	}

	select {
	case <-p.dialed:
	case <-ctx.Done():
		return nil, notifyq.Unavailable(errConnecting)
	}

	p.mu.Lock()
	defer p.mu.Unlock()

	conn := p.conn
	if conn == nil {
		return nil, notifyq.Unavailable(p.downCause)
	}
	if conn.blocked.Load() {
		return nil, notifyq.Unavailable(errBlocked)
	}

	frameLimit := cmp.Or(conn.client.Config.FrameSize, math.MaxInt)
	if msg.frameBytes > frameLimit { // the broker would close the connection
		return nil, notifyq.Permanent(notifyq.NotSent(errFrameLength))
	}

	if earlier := p.tracker.find(msg.id); earlier != nil {
		return pending{tracker: &p.tracker, attempt: earlier, abandon: func() {}}, nil
	}

	msg.addOptional(e, frameLimit)
	deadline, _ := ctx.Deadline()

	// The client's calls ignore contexts, so they need their own goroutine.
	ctx, abandon := context.WithCancel(context.WithoutCancel(ctx))
	a := &attempt{id: msg.id, deadline: deadline, done: make(chan struct{})}
	p.running.Go(func() { p.tracker.finish(a, p.send(ctx, conn, a, msg)) })
	return pending{tracker: &p.tracker, attempt: a, abandon: abandon}, nil
}

func (p *Publisher) send(ctx context.Context, conn *connection, a *attempt, msg *message) (err error) {
	ch, s, err := conn.acquire(ctx, msg.id.topic, a.deadline)
	if err != nil {
		return err
	}
	defer func() { conn.release(ch, s, err) }()

	if !p.tracker.add(ctx, a) {
		return notSent(ctx)
	}

	err = ch.publish(ctx, msg, conn.pool.reclaim)
	conn.logLowDisk(err, p.log)
	return err
}

func notSent(ctx context.Context) error {
	return notifyq.NotSent(fmt.Errorf("rabbitmq: %w", context.Cause(ctx)))
}

// Ping checks the address, TLS settings, login, virtual host and exchange on a separate connection. Its error states the remedy.
// If the broker did not answer, the error satisfies [notifyq.IsUnavailable]. Allow more than 3 s, which RabbitMQ takes to refuse
// a login.
//
// Ping publishes nothing, so it cannot check bindings or write permissions. It skips the exchange if the user may not inspect it.
func (p *Publisher) Ping(ctx context.Context) error {
	p.mu.Lock()
	closed := errors.Is(p.downCause, errClosed)
	p.mu.Unlock()
	if closed {
		return notifyq.Unavailable(errClosed)
	}

	conn, err := dial(ctx, p.target, p.target.maxChannels)
	if err != nil {
		return err
	}

	stop := context.AfterFunc(ctx, func() { _ = conn.socket.Close() })
	defer stop()
	defer conn.close()

	return conn.checkExchange(p.target.exchange)
}

// Close closes the connection, and waits up to a second for the broker. Call it after the relay has stopped: unconfirmed events
// get an unknown outcome, and later calls to Start return Unavailable. Close is idempotent.
func (p *Publisher) Close() {
	p.stop()
	p.running.Wait()
}

// String returns the same text as [Config.String].
func (p *Publisher) String() string { return p.name }

func (p *Publisher) keepConnected(ctx context.Context) {
	markDialed := sync.OnceFunc(func() { close(p.dialed) })
	defer markDialed()
	defer p.setDown(ctx, errClosed)

	wait := minReconnectWait
	channels := p.target.maxChannels
	for ; ctx.Err() == nil; timing.Sleep(ctx, timing.Jitter(wait, rand.Float64())) {
		conn, err := dial(ctx, p.target, channels)
		if err != nil {
			p.setDown(ctx, err)
			markDialed()
			wait = min(2*wait, maxReconnectWait)
			continue
		}

		p.setUp(conn)
		markDialed()
		cause := conn.watch(ctx, p.log)
		p.setDown(ctx, cause)
		conn.close()

		// With as many channels as before, the broker would disconnect again, and each time unconfirmed events would be repeated.
		wait = minReconnectWait
		channels = p.target.maxChannels
		if errors.Is(cause, errChannelLimit) {
			channels = conn.pool.fewerChannels()
		}
	}
}

func (p *Publisher) setUp(conn *connection) {
	p.mu.Lock()
	p.conn = conn
	p.downCause = nil
	p.mu.Unlock()

	p.log.Info("rabbitmq.connected", "maxChannels", conn.pool.size)
}

// setDown records why there is no connection, and logs consecutive identical causes once.
func (p *Publisher) setDown(ctx context.Context, cause error) {
	p.mu.Lock()
	repeated := p.downCause != nil && p.downCause.Error() == cause.Error()
	p.conn = nil
	p.downCause = cause
	p.mu.Unlock()

	if !repeated && ctx.Err() == nil {
		p.log.Warn("rabbitmq.not_connected", "error", cause)
	}
}

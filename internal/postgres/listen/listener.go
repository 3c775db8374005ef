package listen

import (
	"cmp"
	"context"
	"errors"
	"log/slog"
	"sync"
	"sync/atomic"
	"time"

	"github.com/jackc/pgx/v5"

	"github.com/notifyq/notifyq/internal/base/timing"
	"github.com/notifyq/notifyq/internal/store"
)

// Config configures a Listener.
type Config struct {
	Store  *store.Store
	Logger *slog.Logger

	// Connect opens the connection to listen on.
	Connect func(ctx context.Context) (*pgx.Conn, error)

	// Send sends a notification from another connection, for the self-test.
	Send func(ctx context.Context, kind string) error

	// Needed reports whether the loops have been unable to connect since the previous call. If so, the listener
	// releases its connection.
	Needed func() bool

	// Settled, if set, is called once a connection is listening. The function it returns is called when the session
	// ends.
	Settled func(ctx context.Context, conn *pgx.Conn) (over func())

	// Ping, if set, replaces the connection's own ping.
	Ping func(ctx context.Context, conn *pgx.Conn) error

	// Obsolete, if set, is called before each ping. It reports whether the connection must be replaced.
	Obsolete func(ctx context.Context, conn *pgx.Conn) bool

	// Wake maps each kind of work to the function that wakes its loop.
	Wake map[string]func()

	// Peers are the loops that share their wake-ups with other processes. Report sends their notifications.
	Peers  []*Peer
	Report func(ctx context.Context, kind string) error

	// Random is uniform in [0, 1).
	Random func() float64

	// Times is set only in tests.
	Times Times
}

// Times holds a Listener's timeouts and intervals. Zero selects the default.
type Times struct {
	Connect time.Duration // timeout for connecting and LISTEN. Default 10 s
	Timeout time.Duration // timeout for the self-test and pings. Default 5 s
	Needed  time.Duration // interval between calls to Config.Needed. Default 5 s
	Check   time.Duration // interval between pings. Default 30 s
	Retry   time.Duration // maximum reconnect backoff. Default 30 s
	Retest  time.Duration // wait after a failed self-test. Default 10 min
}

func (t Times) withDefaults() Times {
	t.Connect = cmp.Or(t.Connect, 10*time.Second)
	t.Timeout = cmp.Or(t.Timeout, 5*time.Second)
	t.Needed = cmp.Or(t.Needed, 5*time.Second)
	t.Check = cmp.Or(t.Check, 30*time.Second)
	t.Retry = cmp.Or(t.Retry, 30*time.Second)
	t.Retest = cmp.Or(t.Retest, 10*time.Minute)
	return t
}

// Listener wakes loops when other processes send notifications.
type Listener struct {
	cfg           Config
	wake          map[string]*Throttle
	listening     atomic.Bool
	loggedProblem problem // the last problem logged
}

type problem uint8

const (
	noProblem problem = iota
	connectionLost
	selfTestFailed
)

// errSelfTest means that the self-test failed.
var errSelfTest = errors.New("the LISTEN connection receives no notifications")

// errNeeded means that the loops need the connection. They take precedence, because listening only reduces latency.
var errNeeded = errors.New("the server has no free connections, so the listener released its own")

// errObsolete ends a session that has not failed.
var errObsolete = errors.New("the LISTEN connection is obsolete")

// New returns a Listener. Call Run to start it.
func New(cfg Config) *Listener {
	cfg.Times = cfg.Times.withDefaults()
	l := &Listener{cfg: cfg, wake: make(map[string]*Throttle, len(cfg.Wake))}
	for kind, wake := range cfg.Wake {
		l.wake[kind] = NewThrottle(wake)
	}
	return l
}

// Listening reports whether notifications were arriving at the last check.
func (l *Listener) Listening() bool { return l.listening.Load() }

// Run listens until ctx ends. No loop is woken after it returns.
func (l *Listener) Run(ctx context.Context) {
	defer func() {
		for _, throttle := range l.wake {
			throttle.Wait()
		}
	}()

	stopPeers := l.startPeers(ctx)
	defer stopPeers()

	failures := 0
	for {
		start := time.Now()
		err := l.runSession(ctx)
		l.listening.Store(false)

		if ctx.Err() != nil {
			return
		}
		if errors.Is(err, errObsolete) {
			continue
		}

		if time.Since(start) > l.cfg.Times.Check {
			failures = 0 // reset only after a stable session, so that a flapping connection backs off
		}

		failures++
		wait := timing.BackoffTo(l.cfg.Times.Retry, failures, l.cfg.Random())
		switch {
		case errors.Is(err, errSelfTest):
			wait = timing.Jitter(l.cfg.Times.Retest, l.cfg.Random())
		case errors.Is(err, errNeeded):
			wait = timing.Jitter(l.cfg.Times.Retry, l.cfg.Random()) // let the loops connect first
		}

		l.logFailure(err, wait)
		timing.Sleep(ctx, wait)
	}
}

// startPeers sends the peers' reports. Those outlive ctx, because the last one says that a loop has stopped.
func (l *Listener) startPeers(ctx context.Context) (stop func()) {
	ctx, cancel := context.WithCancel(context.WithoutCancel(ctx))
	var wg sync.WaitGroup
	for _, p := range l.cfg.Peers {
		wg.Go(func() {
			p.run(ctx, l.cfg.Report)
			p.wake.Wait()
		})
	}

	return func() {
		cancel()
		wg.Wait()
	}
}

// logFailure logs why listening failed, once per problem.
func (l *Listener) logFailure(err error, wait time.Duration) {
	if errors.Is(err, errSelfTest) {
		if l.loggedProblem != selfTestFailed {
			l.loggedProblem = selfTestFailed
			l.cfg.Logger.Warn("listener.deaf", "meanwhile", "only polling is used", "retryInMs", wait.Milliseconds())
		}
		return
	}

	if l.loggedProblem != noProblem {
		return
	}
	l.loggedProblem = connectionLost

	reason := store.Describe(err)
	if errors.Is(err, errNeeded) {
		reason = errNeeded.Error()
	}
	l.cfg.Logger.Warn("listener.lost", "error", reason, "retryInMs", wait.Milliseconds())
}

// markListening records that notifications are arriving.
func (l *Listener) markListening() {
	l.listening.Store(true)
	if l.loggedProblem != noProblem {
		l.loggedProblem = noProblem
		l.cfg.Logger.Info("listener.back")
	}
}

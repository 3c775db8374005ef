package listen

import (
	"context"
	"log/slog"
	"sync"
	"sync/atomic"
	"time"

	"github.com/notifyq/notifyq/internal/base/timing"
	"github.com/notifyq/notifyq/internal/store"
)

// triggerInterval is the minimum gap between runs. It is much shorter than a poll interval.
const triggerInterval = 10 * time.Millisecond

// sendTimeout bounds a NOTIFY, which may wait for a connection or for the lock.
const sendTimeout = 5 * time.Second

// Throttle runs a function immediately when triggered, and then at most once every 10 ms. A trigger during a run causes
// one more run. An idle Throttle has no goroutine.
type Throttle struct {
	do func()

	mu       sync.Mutex
	running  bool
	runAgain bool
	wg       sync.WaitGroup
}

// NewThrottle returns a Throttle that runs do.
func NewThrottle(do func()) *Throttle { return &Throttle{do: do} }

// Notifier notifies other processes of one kind of work, at a timing.Pace. Concurrent triggers share a notification.
type Notifier struct {
	kind     string
	log      *slog.Logger
	send     func(ctx context.Context, kind string) error
	throttle *Throttle
	pace     timing.Pace

	// triggerCtx is the context of the latest trigger. It is nil once that trigger's notification is being sent.
	triggerCtx atomic.Pointer[context.Context]
}

// NewNotifier returns a Notifier that calls send.
func NewNotifier(kind string, log *slog.Logger, send func(ctx context.Context, kind string) error) *Notifier {
	n := &Notifier{kind: kind, log: log, send: send}
	n.throttle = NewThrottle(n.notify)
	return n
}

// Trigger requests a notification. It is sent with the values of the latest trigger's context, which the pool's hooks may need.
func (n *Notifier) Trigger(ctx context.Context) {
	n.triggerCtx.Store(&ctx)
	n.throttle.Trigger()
}

// Wait is like [Throttle.Wait].
func (n *Notifier) Wait() { n.throttle.Wait() }

func (n *Notifier) notify() {
	if n.triggerCtx.Load() == nil { // the previous notification covered the trigger
		return
	}

	time.Sleep(time.Until(n.pace.Next()))
	n.pace.Take(time.Now())

	triggerCtx := *n.triggerCtx.Swap(nil)
	ctx, cancel := context.WithTimeout(context.WithoutCancel(triggerCtx), sendTimeout)
	defer cancel()

	if err := n.send(ctx, n.kind); err != nil {
		n.log.Debug("notify.failed", "kind", n.kind, "error", store.Describe(err))
	}
}

// Trigger requests a run.
func (t *Throttle) Trigger() {
	t.mu.Lock()
	defer t.mu.Unlock()

	if t.running {
		t.runAgain = true
		return
	}

	t.running = true
	t.wg.Go(t.run)
}

func (t *Throttle) run() {
	for {
		t.do()
		time.Sleep(triggerInterval)
		if !t.takeNextRun() {
			return
		}
	}
}

// takeNextRun reports whether a trigger arrived during the last run. If none did, it marks the Throttle as idle.
func (t *Throttle) takeNextRun() bool {
	t.mu.Lock()
	defer t.mu.Unlock()
	t.running = t.runAgain
	t.runAgain = false
	return t.running
}

// Wait blocks until all requested runs have finished. Trigger must not be called concurrently.
func (t *Throttle) Wait() { t.wg.Wait() }

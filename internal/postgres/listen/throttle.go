package listen

import (
	"context"
	"log/slog"
	"sync"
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

	mu      sync.Mutex
	running bool
	again   bool
	ended   sync.WaitGroup
}

// NewThrottle returns a Throttle that runs do.
func NewThrottle(do func()) *Throttle { return &Throttle{do: do} }

// notifier sends notifications for one kind of work.
type notifier struct {
	kind string
	log  *slog.Logger
	send func(ctx context.Context, kind string) error
	pace timing.Pace
}

// NewNotifier returns a Throttle that notifies other processes of one kind of work, at a timing.Pace.
func NewNotifier(kind string, log *slog.Logger, send func(ctx context.Context, kind string) error) *Throttle {
	return NewThrottle((&notifier{kind: kind, log: log, send: send}).notify)
}

// notify sends one notification on behalf of many callers, so it uses none of their contexts.
func (n *notifier) notify() {
	time.Sleep(time.Until(n.pace.Next()))
	n.pace.Take(time.Now())
	ctx, cancel := context.WithTimeout(context.Background(), sendTimeout)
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
		t.again = true
		return
	}
	t.running = true
	t.ended.Go(t.run)
}

func (t *Throttle) run() {
	for {
		t.do()
		time.Sleep(triggerInterval)
		if !t.startsAgain() {
			return
		}
	}
}

func (t *Throttle) startsAgain() bool {
	t.mu.Lock()
	defer t.mu.Unlock()
	t.running, t.again = t.again, false
	return t.running
}

// Wait blocks until all requested runs have finished. Trigger must not be called concurrently.
func (t *Throttle) Wait() { t.ended.Wait() }

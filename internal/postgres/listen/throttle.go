package listen

import (
	"context"
	"log/slog"
	"sync"
	"time"

	"github.com/notifyq/notifyq/internal/store"
)

// triggerInterval is the least time from the end of one run to the next: short beside a poll interval, and at most 100 locks a
// second that a process takes, or claims that it makes for nothing.
const triggerInterval = 10 * time.Millisecond

// sendTimeout bounds a NOTIFY, which may wait for a connection or for the lock.
const sendTimeout = 5 * time.Second

// Throttle runs a function at once when it is triggered, and then at most once in 10 ms, however often that happens. If it is
// triggered during a run, it runs once more. It has a goroutine only while there is something to do.
type Throttle struct {
	do func()

	mu      sync.Mutex
	running bool
	again   bool
	ended   sync.WaitGroup
}

// NewThrottle makes a Throttle of do.
func NewThrottle(do func()) *Throttle { return &Throttle{do: do} }

// notifier tells other processes of one kind of work.
type notifier struct {
	kind string
	log  *slog.Logger
	send func(ctx context.Context, kind string) error
}

// NewNotifier is the Throttle that tells other processes of one kind of work.
func NewNotifier(kind string, log *slog.Logger, send func(ctx context.Context, kind string) error) *Throttle {
	return NewThrottle((&notifier{kind: kind, log: log, send: send}).tell)
}

// tell is for many callers at once, so it ends with none of their contexts.
func (n *notifier) tell() {
	ctx, cancel := context.WithTimeout(context.Background(), sendTimeout)
	defer cancel()
	if err := n.send(ctx, n.kind); err != nil {
		n.log.Debug("notify.failed", "kind", n.kind, "error", store.Describe(err))
	}
}

// Trigger asks for a run.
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

// Wait returns when every run has ended that was asked for. Nobody may trigger it meanwhile.
func (t *Throttle) Wait() { t.ended.Wait() }

package producer

import (
	"context"
	"slices"
	"sync"
	"time"

	"github.com/notifyq/notifyq/internal/base/timing"
)

const (
	// watchFor is how long a transaction is watched after its last job. Workers poll anyway.
	watchFor = 5 * time.Second
	// maxWatched bounds one check. With more open transactions, the commits of the newest keep the workers awake.
	maxWatched = 64
	// firstCheck is the time that a short transaction needs to commit.
	firstCheck = time.Millisecond
)

// commitWatcher wakes workers when callers' transactions commit. A NOTIFY in those transactions would serialize their
// commits, so it asks for their status from another connection. It has a goroutine only while it watches one.
type commitWatcher struct {
	findEnded func(ctx context.Context, ids []int64) (ended []int64, anyCommitted bool, err error)
	wake      func(ctx context.Context)

	mu      sync.Mutex
	open    []watchedTx // oldest first
	running bool
	pace    timing.Pace // used only by run
}

type watchedTx struct {
	id    int64
	since time.Time
	ctx   context.Context // the context of the call that stored its job, for the pool's hooks
}

// watch starts to watch the transaction with the given ID. It does not block.
func (w *commitWatcher) watch(ctx context.Context, id int64) {
	w.mu.Lock()
	defer w.mu.Unlock()

	w.open = slices.DeleteFunc(w.open, func(tx watchedTx) bool { return tx.id == id })
	if len(w.open) == maxWatched {
		w.open = slices.Delete(w.open, 0, 1)
	}

	w.open = append(w.open, watchedTx{id: id, since: time.Now(), ctx: context.WithoutCancel(ctx)})
	if !w.running {
		w.running = true
		go w.run() //nolint:contextcheck // each transaction has its own
	}
}

func (w *commitWatcher) run() {
	for wait := firstCheck; wait > 0; {
		time.Sleep(max(wait, time.Until(w.pace.Next())))
		w.pace.Take(time.Now())

		done := w.check()
		wait = w.forget(done)
	}
}

// check returns the transactions that need no further check. After an error that is all of them, and polling finds their jobs.
func (w *commitWatcher) check() (done []int64) {
	w.mu.Lock()
	ids := make([]int64, len(w.open))
	for i, tx := range w.open {
		ids[i] = tx.id
	}

	callerCtx := w.open[len(w.open)-1].ctx
	w.mu.Unlock()

	ctx, cancel := context.WithTimeout(callerCtx, watchFor)
	defer cancel()

	done, anyCommitted, err := w.findEnded(ctx, ids)
	if err != nil {
		return ids
	}

	if anyCommitted {
		w.wake(callerCtx)
	}
	return done
}

// forget stops watching the given transactions and the old ones. It returns the time until the next check, or 0 if none is left.
func (w *commitWatcher) forget(done []int64) time.Duration {
	w.mu.Lock()
	defer w.mu.Unlock()

	w.open = slices.DeleteFunc(w.open, func(tx watchedTx) bool {
		return slices.Contains(done, tx.id) || time.Since(tx.since) > watchFor
	})
	w.running = len(w.open) > 0
	if !w.running {
		return 0
	}

	// The longer the newest transaction stays open, the less often it is checked.
	age := time.Since(w.open[len(w.open)-1].since)
	return min(max(age, firstCheck), timing.PaceGap)
}

// Package writeback writes outcomes to the database in batches. Each write starts as soon as the previous one returns,
// unless Config.MayWait says otherwise, so one outcome per second is written immediately and 40,000 per second share commits.
//
// Failed writes are retried until the database recovers. If one row's values or a lock on it fail a batch, the batch is
// bisected and that row is retried later, so it does not block the others.
package writeback

import (
	"context"
	"errors"
	"slices"
	"sync"
	"time"

	"github.com/google/uuid"

	"github.com/notifyq/notifyq/internal/base/timing"
	"github.com/notifyq/notifyq/internal/store"
)

// Written is the set of a batch's rows whose claims were still valid when it was written.
type Written struct {
	all bool
	ids map[uuid.UUID]bool
}

// NewWritten returns the set of ids, which are distinct rows of a batch of the given size.
func NewWritten(ids []uuid.UUID, size int) Written {
	if len(ids) == size {
		return Written{all: true}
	}

	w := Written{ids: make(map[uuid.UUID]bool, len(ids))}
	for _, id := range ids {
		w.ids[id] = true
	}
	return w
}

// Has reports whether the batch's row with this ID was written.
func (w Written) Has(id uuid.UUID) bool { return w.all || w.ids[id] }

// Config configures a Writer.
type Config[T any] struct {
	// Write writes a batch in one transaction.
	Write func(ctx context.Context, batch []T) (Written, error)

	// Done is called after a batch is written. If uncertain is true, an earlier attempt may have committed, so a
	// missing claim does not imply a lost lease.
	Done func(batch []T, written Written, uncertain bool)

	// Strip removes externally supplied text from a row that the database rejects, and reports whether there was any.
	Strip func(item *T) bool

	// Unstorable is called when a row is dropped because the database rejects it even after Strip.
	Unstorable func(item *T, cause error)

	// Failed is called when a write will be retried after wait. Responded is called when the database responds. For a
	// successful write, it gets the number of failures since the previous one.
	Failed    func(items int, cause error, wait time.Duration)
	Responded func(items, failures int)

	// MayWait, if set, reports whether the queued items may wait for further ones. They wait for at most MaxWait.
	MayWait func(queued []T) bool
	MaxWait time.Duration

	// Random is uniform in [0, 1).
	Random func() float64
}

// retryAfter is the delay before retrying a row that blocked its batch.
const retryAfter = time.Second

// batchSize limits one write. A transaction has a fixed cost of about a millisecond, mostly for the flush.
const batchSize = 2000

// Queue is a [Writer], as its owner sees it. With a field of type Writer, every importer of the owner compiles the writer's
// methods again.
type Queue[T any] interface {
	Add(item T)
	Loop(ctx context.Context)
	Drain(deadline time.Time) int
}

// Writer queues items for Loop to write.
type Writer[T any] struct {
	cfg      Config[T]
	failures int // since the last successful write; only Loop uses it

	mu      sync.Mutex
	batches [][]T         // all but the last are full
	spare   []T           // an empty batch to reuse
	retries []T           // due for retry, one at a time
	pending int           // queued, awaiting retry or being written
	empty   chan struct{} // closed when pending reaches 0; nil until Drain waits
	signal  chan struct{}
}

// New returns an empty Writer.
func New[T any](cfg Config[T]) *Writer[T] {
	return &Writer[T]{cfg: cfg, signal: make(chan struct{}, 1)}
}

// Add queues an item.
func (w *Writer[T]) Add(item T) {
	w.mu.Lock()
	if n := len(w.batches); n == 0 || len(w.batches[n-1]) == batchSize {
		w.batches = append(w.batches, w.spare)
		w.spare = nil
	}

	last := &w.batches[len(w.batches)-1]
	*last = append(*last, item)
	w.pending++
	w.mu.Unlock()

	w.wake()
}

// wake tells Loop that there are new items. It does not block.
func (w *Writer[T]) wake() {
	select {
	case w.signal <- struct{}{}:
	default:
	}
}

// takeBatch returns the next batch. It reuses the previous one, which the callbacks must not retain.
func (w *Writer[T]) takeBatch(previous []T) []T {
	clear(previous)
	w.waitForMore()

	w.mu.Lock()
	defer w.mu.Unlock()

	if cap(previous) > cap(w.spare) {
		w.spare = previous[:0]
	}

	if len(w.batches) == 0 {
		return nil
	}

	batch := w.batches[0]
	w.batches = slices.Delete(w.batches, 0, 1)
	return batch
}

// waitForMore waits for further items while Config.MayWait allows it.
func (w *Writer[T]) waitForMore() {
	if !w.mayWait() {
		return
	}

	timeout := time.After(w.cfg.MaxWait)
	for w.mayWait() {
		select {
		case <-w.signal:
		case <-timeout:
			return
		}
	}
}

func (w *Writer[T]) mayWait() bool {
	var queued []T

	w.mu.Lock()
	if len(w.batches) == 1 {
		queued = w.batches[0]
	}
	w.mu.Unlock()

	return len(queued) > 0 && w.cfg.MayWait != nil && w.cfg.MayWait(queued)
}

func (w *Writer[T]) takeRetries() []T {
	w.mu.Lock()
	defer w.mu.Unlock()
	retries := w.retries
	w.retries = nil
	return retries
}

// retryLater queues an item again after retryAfter.
func (w *Writer[T]) retryLater(item T) {
	time.AfterFunc(retryAfter, func() {
		w.mu.Lock()
		w.retries = append(w.retries, item)
		w.mu.Unlock()

		w.wake()
	})
}

// Loop writes until ctx ends.
func (w *Writer[T]) Loop(ctx context.Context) {
	for {
		select {
		case <-ctx.Done():
			return
		case <-w.signal:
		}

		batch := w.takeBatch(nil)
		for len(batch) > 0 && ctx.Err() == nil {
			w.writeBatch(ctx, batch, false)
			batch = w.takeBatch(batch)
		}

		for _, item := range w.takeRetries() {
			w.writeBatch(ctx, []T{item}, true)
		}
	}
}

// Drain waits until all items are written or the deadline passes, and returns the number left.
func (w *Writer[T]) Drain(deadline time.Time) int {
	w.mu.Lock()
	if w.pending == 0 {
		w.mu.Unlock()
		return 0
	}

	w.empty = make(chan struct{})
	empty := w.empty
	w.mu.Unlock()

	timer := time.NewTimer(time.Until(deadline))
	defer timer.Stop()

	select {
	case <-empty:
	case <-timer.C:
	}

	w.mu.Lock()
	defer w.mu.Unlock()

	return w.pending
}

// markFinished subtracts items from the pending count.
func (w *Writer[T]) markFinished(items int) {
	w.mu.Lock()
	defer w.mu.Unlock()

	w.pending -= items
	if w.pending == 0 && w.empty != nil {
		close(w.empty)
		w.empty = nil
	}
}

// writeBatch writes a batch, retrying while the database is unavailable.
func (w *Writer[T]) writeBatch(ctx context.Context, batch []T, uncertain bool) {
	const immediateRetries = 3

	batchFailures := 0
	for {
		written, err := w.cfg.Write(ctx, batch)
		if err == nil {
			w.cfg.Responded(len(batch), w.failures)
			w.failures = 0
			w.cfg.Done(batch, written, uncertain)
			w.markFinished(len(batch))
			return
		}

		// The write may have committed despite the error. A later try would then find its claims gone.
		uncertain = uncertain || store.InPart(err)

		// The database works, but one row fails the batch. Find it, so that the others can be written.
		if store.IsRowError(err) {
			w.cfg.Responded(len(batch), 0)
			w.isolateFailure(ctx, batch, uncertain, err)
			return
		}

		w.failures++
		batchFailures++
		if store.MayRepeat(err) && batchFailures <= immediateRetries {
			continue
		}

		wait := timing.Backoff(batchFailures, w.cfg.Random())
		w.cfg.Failed(len(batch), err, wait)
		timing.Sleep(ctx, wait)

		if ctx.Err() != nil {
			return
		}

		// A batch that is too large would time out on every try.
		if timedOut(err) && len(batch) > 1 {
			w.isolateFailure(ctx, batch, uncertain, err)
			return
		}
	}
}

// timedOut reports whether a write timed out, possibly because the batch was too large.
func timedOut(err error) bool {
	const queryCanceled = "57014"
	return errors.Is(err, context.DeadlineExceeded) || store.Code(err) == queryCanceled
}

// isolateFailure bisects a batch to isolate the failing row. A row that the database rejects is retried without its text
// fields, which are its only external input.
func (w *Writer[T]) isolateFailure(ctx context.Context, batch []T, uncertain bool, cause error) {
	switch {
	case len(batch) > 1:
		half := len(batch) / 2
		w.writeBatch(ctx, batch[:half], uncertain)
		w.writeBatch(ctx, batch[half:], uncertain)
	case !store.IsDataError(cause):
		// The row's values are not at fault, so it may succeed later, for example once a lock is released.
		w.retryLater(batch[0])
	case w.cfg.Strip(&batch[0]):
		w.writeBatch(ctx, batch, uncertain)
	default:
		w.cfg.Unstorable(&batch[0], cause)
		w.markFinished(1)
	}
}

// Package groupcommit batches concurrent database calls to share the cost of the round trip and the commit. A lone call
// runs immediately. Calls that arrive while it runs form the next batch, so a batch contains only calls that started
// before it was sent.
package groupcommit

import (
	"context"
	"log/slog"
	"runtime"
	"slices"
	"sync"
	"time"

	"github.com/notifyq/notifyq/internal/base/guard"
)

const (
	// maxRunning limits concurrent batches: one is prepared while the other waits for the database.
	maxRunning = 2
	// minSecondBatch is the number of calls that justifies the fixed cost of a second concurrent batch. Fewer calls wait
	// for the running batch, up to maxWait.
	minSecondBatch = 24
	maxWait        = 50 * time.Millisecond
	// maxCalls and maxSize limit a batch.
	maxCalls = 500
	maxSize  = 8 << 20
	// timeout limits a batch whose callers have no deadline.
	timeout = time.Minute
)

// Call holds one request and its result.
type Call[Q, A any] struct {
	Request Q
	Result  A
	Err     error

	ctx       context.Context // its caller's
	done      chan struct{}
	lingerEnd time.Time
	abandoned bool   // its caller has stopped waiting; guarded by the lock
	leave     func() // detaches the caller from its batch; nil until batched; guarded by the lock
}

// Doer is a [Group], as its callers see it. Use it for fields that a public type can reach. With a field of type Group, every
// importer of that type compiles the group's methods again.
type Doer[Q, A any] interface {
	Do(ctx context.Context, request Q) (A, error)
}

// Group batches calls of one kind.
type Group[Q, A any] struct {
	// Run executes a batch and returns the calls that cannot be batched or would block later calls. Alone executes each
	// of these separately, so that its failure or delay affects no other call.
	Run   func(ctx context.Context, calls []*Call[Q, A]) (separate []*Call[Q, A])
	Alone func(ctx context.Context, call *Call[Q, A])

	// Size returns a request's size in bytes. If it is nil, sizes are ignored.
	Size func(request Q) int

	// Unshared makes each call a batch of its own. Set it if a call's result can depend on its context's values, because a
	// batch has only those of its first call.
	Unshared bool

	// Linger, if set, is how long a call waits for its batch to reach MinBatch calls.
	Linger   time.Duration
	MinBatch int

	// Logger records a panic in Run or Alone under Name. The panic fails the calls.
	Logger *slog.Logger
	Name   string

	mu             sync.Mutex
	waiting        []*Call[Q, A]
	runningBatches int
	runningCalls   int // calls in the running batches
	lastStartedAt  time.Time
}

// Do returns the result, or the context's error as soon as ctx ends. A batch is cancelled when all its callers have
// returned.
func (g *Group[Q, A]) Do(ctx context.Context, request Q) (A, error) {
	var zero A
	if err := ctx.Err(); err != nil {
		return zero, err
	}

	call := &Call[Q, A]{Request: request, ctx: ctx, done: make(chan struct{})}
	if g.Linger > 0 {
		call.lingerEnd = time.Now().Add(g.Linger)
		timer := time.AfterFunc(g.Linger, g.startWaiting)
		defer timer.Stop()
	}
	g.start(call) //nolint:contextcheck // the call has the context

	select {
	case <-call.done:
		return call.Result, call.Err
	case <-ctx.Done():
	}

	g.mu.Lock()
	call.abandoned = true
	leave := call.leave
	g.mu.Unlock()

	if leave != nil {
		leave()
	}

	return zero, ctx.Err()
}

func (g *Group[Q, A]) start(call *Call[Q, A]) {
	if g.Unshared {
		go g.run([]*Call[Q, A]{call})
		return
	}

	g.mu.Lock()
	defer g.mu.Unlock()

	g.waiting = append(g.waiting, call)
	if calls := g.takeBatch(); len(calls) > 0 {
		go g.runAll(calls)
	}
}

// runAll runs a batch and then further batches, until takeBatch returns none.
func (g *Group[Q, A]) runAll(calls []*Call[Q, A]) {
	for len(calls) > 0 {
		timer := time.AfterFunc(maxWait, g.startWaiting)
		g.run(calls)
		timer.Stop()

		if len(calls) > 1 {
			g.yieldToCallers()
		}

		g.mu.Lock()
		g.runningBatches--
		g.runningCalls -= len(calls)
		calls = g.takeBatch()
		g.mu.Unlock()
	}
}

// yieldToCallers yields briefly so that the previous batch's callers can join the next batch.
func (g *Group[Q, A]) yieldToCallers() {
	const (
		maxIdle     = 100                    // consecutive yields without a new call; about 20 µs
		maxDuration = 100 * time.Microsecond // on busy processors, each yield waits for every runnable goroutine
	)

	start := time.Now()
	arrived := 0
	for idle := 0; idle < maxIdle && time.Since(start) < maxDuration; idle++ {
		runtime.Gosched()
		g.mu.Lock()
		waiting := len(g.waiting)
		g.mu.Unlock()

		if waiting > arrived {
			arrived = waiting
			idle = 0
		}
	}
}

// startWaiting starts the calls that are waiting behind a slow batch, or have lingered.
func (g *Group[Q, A]) startWaiting() {
	g.mu.Lock()
	defer g.mu.Unlock()
	if calls := g.takeBatch(); len(calls) > 0 {
		go g.runAll(calls)
	}
}

// takeBatch returns the next batch, if one should start now.
func (g *Group[Q, A]) takeBatch() []*Call[Q, A] {
	// More calls than batches means that a running batch has several calls. Under such load, a few new calls wait for it
	// instead of starting a second batch.
	busy := g.runningCalls > g.runningBatches && time.Since(g.lastStartedAt) < maxWait
	if g.runningBatches == maxRunning || (busy && len(g.waiting) < minSecondBatch) {
		return nil
	}

	if n := len(g.waiting); n > 0 && n < g.MinBatch && time.Now().Before(g.waiting[0].lingerEnd) {
		return nil
	}

	// Take calls in their order of arrival, up to the limits. The first is taken at any size.
	var calls []*Call[Q, A]
	size := 0
	n := 0
	for ; n < len(g.waiting) && len(calls) < maxCalls; n++ {
		call := g.waiting[n]
		if call.abandoned {
			continue
		}

		if g.Size != nil {
			size += g.Size(call.Request)
			if size > maxSize && len(calls) > 0 {
				break
			}
		}

		calls = append(calls, call)
	}

	g.waiting = slices.Delete(g.waiting, 0, n)
	if len(calls) > 0 {
		g.runningBatches++
		g.runningCalls += len(calls)
		g.lastStartedAt = time.Now()
	}
	return calls
}

func (g *Group[Q, A]) run(calls []*Call[Q, A]) {
	var separate []*Call[Q, A]
	g.execute(calls, func(ctx context.Context) { separate = g.Run(ctx, calls) })

	for _, call := range calls {
		if slices.Contains(separate, call) {
			go g.runAlone(call)
		} else {
			close(call.done)
		}
	}
}

// runAlone executes a call outside any batch.
func (g *Group[Q, A]) runAlone(call *Call[Q, A]) {
	g.execute([]*Call[Q, A]{call}, func(ctx context.Context) { g.Alone(ctx, call) })
	close(call.done)
}

// execute runs do for the calls, and fails them if it panics.
func (g *Group[Q, A]) execute(calls []*Call[Q, A], do func(ctx context.Context)) {
	ctx, cancel := g.contextOf(calls[0].ctx, calls)
	defer cancel()

	err := guard.Call(g.Logger, g.Name, func() error {
		do(ctx)
		return nil
	})
	if err != nil {
		for _, call := range calls {
			call.Err = err
		}
	}
}

// contextOf returns a context that ends on timeout or when all callers have returned.
func (g *Group[Q, A]) contextOf(ctx context.Context, calls []*Call[Q, A]) (context.Context, context.CancelFunc) {
	ctx, cancel := context.WithTimeout(context.WithoutCancel(ctx), timeout)
	var mu sync.Mutex
	left := len(calls)
	leave := func() {
		mu.Lock()
		defer mu.Unlock()
		left--
		if left == 0 {
			cancel()
		}
	}

	g.mu.Lock()
	defer g.mu.Unlock()

	for _, call := range calls {
		call.leave = leave
		if call.abandoned {
			leave()
		}
	}
	return ctx, cancel
}

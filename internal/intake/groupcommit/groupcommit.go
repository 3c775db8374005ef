// Package groupcommit lets calls that come at the same time go to the database together, where most of what a call costs is
// its round trip or its commit. No call waits for others to come: a call on its own goes at once, and those that come while it
// runs go together after it, so a group only holds calls that began before it was sent.
package groupcommit

import (
	"context"
	"runtime"
	"slices"
	"sync"
	"time"
)

const (
	// maxRunning is how many groups are under way at once: one is prepared while another one waits for the database.
	maxRunning = 2
	// worthwhile is how many calls are worth a group of their own while another one is under way. Fewer wait for it, or for
	// maxWait, since a statement and a commit have their price, whatever is in them.
	worthwhile = 24
	maxWait    = 50 * time.Millisecond
	// maxCalls and maxSize bound a group.
	maxCalls = 500
	maxSize  = 8 << 20
	// timeout bounds a group whose callers would wait for ever.
	timeout = time.Minute
)

// Call is one call: what is asked, and the answer.
type Call[Q, A any] struct {
	Ask    Q
	Answer A
	Err    error

	done  chan struct{}
	gone  bool   // its caller has not waited; under the lock
	leave func() // tells the group that it is in; nil before; under the lock
}

// Group is where the calls of one kind meet.
type Group[Q, A any] struct {
	// Run answers the calls, and returns those that can't go together, or would hold up those that come after them. Alone
	// answers each of these, so that only those fail, or wait, that have to.
	Run   func(ctx context.Context, calls []*Call[Q, A]) (separate []*Call[Q, A])
	Alone func(ctx context.Context, call *Call[Q, A])
	// Size is what a call adds to its group, in bytes; nil: nothing that counts.
	Size func(ask Q) int

	mu       sync.Mutex
	waiting  []*Call[Q, A]
	running  int // groups
	underWay int // the calls in them
	began    time.Time
}

// Do returns the answer, or the context's error as soon as it ends; a group all of whose callers have left is cancelled.
func (g *Group[Q, A]) Do(ctx context.Context, ask Q) (answer A, err error) {
	if err := ctx.Err(); err != nil {
		return answer, err
	}
	call := &Call[Q, A]{Ask: ask, done: make(chan struct{})}
	g.mu.Lock()
	g.waiting = append(g.waiting, call)
	if calls := g.take(); len(calls) > 0 {
		go g.runAll(ctx, calls)
	}
	g.mu.Unlock()
	select {
	case <-call.done:
		return call.Answer, call.Err
	case <-ctx.Done():
	}
	g.mu.Lock()
	call.gone = true
	leave := call.leave
	g.mu.Unlock()
	if leave != nil {
		leave()
	}
	return answer, ctx.Err()
}

// runAll runs a group, and then what came meanwhile, until that is left to others.
func (g *Group[Q, A]) runAll(ctx context.Context, calls []*Call[Q, A]) {
	for len(calls) > 0 {
		late := time.AfterFunc(maxWait, func() { g.more(ctx) })
		g.run(ctx, calls)
		late.Stop()
		if len(calls) > 1 {
			g.gather()
		}
		g.mu.Lock()
		g.running--
		g.underWay -= len(calls)
		calls = g.take()
		g.mu.Unlock()
	}
}

// gather waits a moment for those who were answered: who has more to ask goes with the next group then, and not after it.
func (g *Group[Q, A]) gather() {
	const (
		looks = 100                    // in vain, before nobody is expected any more: some 20 µs
		most  = 100 * time.Microsecond // where all processors are busy, each look waits for everybody's turn
	)
	came := 0
	for vain, began := 0, time.Now(); vain < looks && time.Since(began) < most; vain++ {
		runtime.Gosched()
		g.mu.Lock()
		waiting := len(g.waiting)
		g.mu.Unlock()
		if waiting > came {
			came, vain = waiting, 0
		}
	}
}

// more lets those go that have waited for a group which takes long.
func (g *Group[Q, A]) more(ctx context.Context) {
	g.mu.Lock()
	defer g.mu.Unlock()
	if calls := g.take(); len(calls) > 0 {
		go g.runAll(ctx, calls)
	}
}

// take is what goes together now, if anything does.
func (g *Group[Q, A]) take() (calls []*Call[Q, A]) {
	busy := g.underWay > g.running && time.Since(g.began) < maxWait // with more than calls on their own
	if g.running == maxRunning || (busy && len(g.waiting) < worthwhile) {
		return nil
	}
	size, n := 0, 0
	for ; n < len(g.waiting) && len(calls) < maxCalls; n++ {
		call := g.waiting[n]
		if call.gone {
			continue
		}
		if g.Size != nil {
			if size += g.Size(call.Ask); size > maxSize && len(calls) > 0 {
				break
			}
		}
		calls = append(calls, call)
	}
	rest := copy(g.waiting, g.waiting[n:])
	clear(g.waiting[rest:])
	g.waiting = g.waiting[:rest]
	if len(calls) > 0 {
		g.running++
		g.underWay += len(calls)
		g.began = time.Now()
	}
	return calls
}

func (g *Group[Q, A]) run(ctx context.Context, calls []*Call[Q, A]) {
	together, cancel := g.contextOf(ctx, calls)
	defer cancel()
	separate := g.Run(together, calls)
	for _, call := range calls {
		if slices.Contains(separate, call) {
			go g.runAlone(ctx, call)
		} else {
			close(call.done)
		}
	}
}

// runAlone answers a call beside all groups.
func (g *Group[Q, A]) runAlone(ctx context.Context, call *Call[Q, A]) {
	ctx, cancel := g.contextOf(ctx, []*Call[Q, A]{call})
	defer cancel()
	g.Alone(ctx, call)
	close(call.done)
}

// contextOf ends when all callers have gone, or when it has taken too long.
func (g *Group[Q, A]) contextOf(ctx context.Context, calls []*Call[Q, A]) (context.Context, context.CancelFunc) {
	ctx, cancel := context.WithTimeout(context.WithoutCancel(ctx), timeout)
	var mu sync.Mutex
	left := len(calls)
	leave := func() {
		mu.Lock()
		defer mu.Unlock()
		if left--; left == 0 {
			cancel()
		}
	}
	g.mu.Lock()
	defer g.mu.Unlock()
	for _, call := range calls {
		call.leave = leave
		if call.gone {
			leave()
		}
	}
	return ctx, cancel
}

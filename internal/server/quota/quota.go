// Package quota divides a resource among keys so that one cannot starve the others. A key may hold as much as it
// leaves free, so a single key gets half and the next one still finds room.
package quota

import (
	"context"
	"errors"
	"slices"
	"sync"
)

// Errors for a rejected request.
var (
	// ErrShare means that the key has used up its share.
	ErrShare = errors.New("quota: the caller's share is exhausted")
	// ErrFull means that other keys hold all the capacity, which they took when fewer keys were competing.
	ErrFull = errors.New("quota: no capacity left")
)

// Total is a resource shared among keys.
type Total struct {
	size        int64
	equalShares bool
	spare       int64 // capacity kept free for keys that hold none

	mu         sync.Mutex
	used       int64
	held       map[string]int64 // by key, without zero entries
	heldByPath map[string]int64 // by path below a key, without zero entries
	queues     []*waitQueue     // non-empty queues in round-robin order
}

// waitQueue is the FIFO queue of one key's waiting calls.
type waitQueue struct {
	key     string
	waiting []*waiter
}

type waiter struct {
	amount int64
	ready  chan struct{} // closed when the request is granted
}

// New divides size.
func New(size int64) *Total {
	return &Total{size: size, held: make(map[string]int64), heldByPath: make(map[string]int64)}
}

// NewTurns returns a Total for a resource that is held only briefly. It keeps only spare free, for keys that hold
// nothing, and divides the rest equally.
func NewTurns(size, spare int64) *Total {
	t := New(size)
	t.equalShares = true
	t.spare = spare
	return t
}

// Part is what one request of a key holds. It is for one goroutine.
type Part struct {
	total *Total
	key   string
	paths []string // below key, outermost first
	held  int64
}

// Part returns an empty allocation for key. Further names, such as a tenant and its user, divide the key's share by the same
// rule: a lone user gets half of the tenant's half. Such a Part must not Wait.
func (t *Total) Part(key string, within ...string) *Part {
	p := &Part{total: t, key: key}
	for _, name := range within {
		key += "\x00" + name
		p.paths = append(p.paths, key)
	}
	return p
}

// Take acquires n more without waiting, or returns ErrShare or ErrFull.
func (p *Part) Take(n int64) error {
	p.total.mu.Lock()
	defer p.total.mu.Unlock()

	if err := p.checkLimits(n); err != nil {
		return err
	}

	p.add(n)
	return nil
}

// checkLimits returns an error if taking n more would exceed the limit of any level. The error is ErrShare only for the
// innermost level, which is the caller's own share.
func (p *Part) checkLimits(n int64) error {
	t := p.total

	var err error
	if !t.allows(p.key, n) {
		err = t.rejectionError(p.key, n)
	}

	// Each level may hold half of what the others at that level leave of their parent's share.
	outer := t.held[p.key]
	share := (t.size - t.used + outer) / 2
	for _, path := range p.paths {
		held := t.heldByPath[path]
		share = (share - outer + held) / 2
		if held > 0 && held+n > share {
			err = ErrShare
		} else if err != nil {
			err = ErrFull
		}
		outer = held
	}

	return err
}

// Add acquires n more regardless of the limit, for work that can no longer be rejected.
func (p *Part) Add(n int64) {
	p.total.mu.Lock()
	defer p.total.mu.Unlock()
	p.add(n)
}

func (p *Part) add(n int64) {
	p.total.hold(p.key, n)
	p.held += n
	for _, path := range p.paths {
		p.total.heldByPath[path] += n
		if p.total.heldByPath[path] == 0 {
			delete(p.total.heldByPath, path)
		}
	}
}

// Wait blocks until it acquires n more, capped at the total size. It returns context.Canceled if ctx is cancelled, and
// ErrShare or ErrFull at its deadline.
func (p *Part) Wait(ctx context.Context, n int64) error {
	t := p.total
	w := &waiter{amount: min(n, t.size), ready: make(chan struct{})}

	t.mu.Lock()
	t.enqueue(p.key, w)
	t.grantWaiting()
	t.mu.Unlock()

	select {
	case <-w.ready:
	case <-ctx.Done():
		if err := t.cancelWait(ctx, p.key, w); err != nil {
			return err
		}
	}

	p.held += w.amount
	return nil
}

// Release frees all that p holds.
func (p *Part) Release() {
	if p.held == 0 {
		return
	}

	p.total.mu.Lock()
	defer p.total.mu.Unlock()

	p.add(-p.held)
	p.total.grantWaiting()
}

// allows reports whether key may take n more. A key that holds nothing may take all free capacity, so that fairness
// never blocks a small server.
func (t *Total) allows(key string, n int64) bool {
	free := t.size - t.used - n
	held := t.held[key]
	switch {
	case free < 0:
		return false
	case held == 0:
		return true
	case !t.equalShares:
		// A key may hold as much as it leaves free for the others.
		return held+n <= free
	}

	// Divide everything but the spare capacity equally.
	keys := t.countKeys(key)
	share := (t.size - t.spare + keys - 1) / keys // rounded up
	return free >= t.spare && held+n <= share
}

// countKeys counts the keys that hold or await capacity, including the requesting key.
func (t *Total) countKeys(requester string) int64 {
	n := len(t.held)
	if t.held[requester] == 0 {
		n++
	}

	for _, queue := range t.queues {
		if queue.key != requester && t.held[queue.key] == 0 {
			n++
		}
	}

	return int64(n)
}

// rejectionError returns the error for a rejection: ErrFull if the key is within its fair share, and ErrShare otherwise.
func (t *Total) rejectionError(key string, n int64) error {
	held := t.held[key]
	withinFairShare := (held+n)*int64(len(t.held)+1) <= t.size
	if held == 0 || withinFairShare {
		return ErrFull
	}
	return ErrShare
}

func (t *Total) hold(key string, n int64) {
	t.used += n
	t.held[key] += n
	if t.held[key] == 0 {
		delete(t.held, key)
	}
}

func (t *Total) enqueue(key string, w *waiter) {
	i := t.queueIndex(key)
	if i < 0 {
		i = len(t.queues)
		t.queues = append(t.queues, &waitQueue{key: key})
	}
	t.queues[i].waiting = append(t.queues[i].waiting, w)
}

func (t *Total) queueIndex(key string) int {
	return slices.IndexFunc(t.queues, func(queue *waitQueue) bool { return queue.key == key })
}

// grantWaiting grants waiting calls in round-robin order. It skips a key that has its share, but stops at a key that holds
// nothing, so that small calls cannot starve a large one.
func (t *Total) grantWaiting() {
	for i := 0; i < len(t.queues); {
		queue := t.queues[i]
		w := queue.waiting[0]
		switch {
		case t.allows(queue.key, w.amount):
			t.hold(queue.key, w.amount)
			close(w.ready)
			t.queues = slices.Delete(t.queues, i, i+1)
			queue.waiting = queue.waiting[1:]
			if len(queue.waiting) > 0 {
				t.queues = append(t.queues, queue)
			}
		case t.held[queue.key] == 0:
			return
		default:
			i++
		}
	}
}

// cancelWait cancels a wait, unless it was granted concurrently.
func (t *Total) cancelWait(ctx context.Context, key string, w *waiter) error {
	t.mu.Lock()
	defer t.mu.Unlock()

	select {
	case <-w.ready:
		return nil
	default:
	}

	i := t.queueIndex(key)
	queue := t.queues[i]
	queue.waiting = slices.DeleteFunc(queue.waiting, func(other *waiter) bool { return other == w })
	alone := len(queue.waiting) == 0 && t.held[key] == 0

	if len(queue.waiting) == 0 {
		t.queues = slices.Delete(t.queues, i, i+1)
	}

	t.grantWaiting() // this call may have blocked others
	switch {
	case !errors.Is(ctx.Err(), context.DeadlineExceeded):
		return ctx.Err()
	case alone:
		return ErrFull
	default: // it also waited behind calls with the same key
		return ErrShare
	}
}

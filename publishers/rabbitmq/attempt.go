package rabbitmq

import (
	"context"
	"fmt"
	"maps"
	"sync"
	"time"
)

const (
	// A confirmation that arrives after its attempt timed out is kept for the retry, which another relay may take instead.
	confirmationLifetime = 10 * time.Minute
	maxTrackedAttempts   = 16_384
)

// attempt is one transmission of a message. It can outlive its caller, because a written message cannot be withdrawn.
type attempt struct {
	id       identity
	deadline time.Time // of its first caller; can be zero
	done     chan struct{}

	// These are set before done is closed, under the tracker's lock.
	err     error
	endedAt time.Time
}

// tracker holds the attempts that were written, until they fail or a caller learns of their success.
type tracker struct {
	mu       sync.Mutex
	attempts map[identity]*attempt
}

// find returns the attempt that a retry should wait for, or nil.
func (t *tracker) find(id identity) *attempt {
	t.mu.Lock()
	defer t.mu.Unlock()

	a := t.attempts[id]
	if a != nil && !a.endedAt.IsZero() && time.Since(a.endedAt) > confirmationLifetime {
		return nil
	}
	return a
}

// add tracks an attempt that is about to be written, unless its caller has given up. Checking under the lock means that a retry
// either finds the attempt, or is the only one to write.
func (t *tracker) add(ctx context.Context, a *attempt) bool {
	t.mu.Lock()
	defer t.mu.Unlock()

	if ctx.Err() != nil {
		return false
	}
	if len(t.attempts) >= maxTrackedAttempts {
		maps.DeleteFunc(t.attempts, func(_ identity, old *attempt) bool { return !old.endedAt.IsZero() })
	}

	t.attempts[a.id] = a
	return true
}

func (t *tracker) finish(a *attempt, err error) {
	if err != nil {
		t.remove(a)
	}

	t.mu.Lock()
	defer t.mu.Unlock()

	a.err = err
	a.endedAt = time.Now()
	close(a.done)
}

func (t *tracker) remove(a *attempt) {
	t.mu.Lock()
	defer t.mu.Unlock()

	if t.attempts[a.id] == a {
		delete(t.attempts, a.id)
	}
}

// pending is a caller's view of an attempt.
type pending struct {
	tracker *tracker
	attempt *attempt
	abandon func()
}

// Wait returns nil once the broker has confirmed the message.
func (p pending) Wait(ctx context.Context) error {
	defer p.abandon()

	select {
	case <-p.attempt.done:
	case <-ctx.Done():
	}

	select { // prefer a confirmation that arrived at the same time
	case <-p.attempt.done:
		p.tracker.remove(p.attempt)
		return p.attempt.err
	default:
		return fmt.Errorf("rabbitmq: no confirmation arrived: %w", context.Cause(ctx))
	}
}

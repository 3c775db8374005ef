package health

import (
	"context"
	"sync"
	"time"
)

// look keeps an answer for a while, and lets everybody who wants a new one wait for the same question.
type look struct {
	ask func() found

	mu      sync.Mutex
	last    found
	askedAt time.Time
	pending chan struct{} // closed when the question that runs is answered; nil if none runs
}

func newLook(ask func() found) look {
	return look{ask: ask, last: found{reason: "the database has not responded yet"}}
}

// at is what is known. While a question waits for its answer the one before stands: a server that is busy answers late, and is not
// away. It tells false if ctx ended meanwhile. The question goes on in either case: its limit is its own.
func (l *look) at(ctx context.Context) (found, bool) {
	l.mu.Lock()
	if !l.askedAt.IsZero() && time.Since(l.askedAt) < keptFor {
		defer l.mu.Unlock()
		return l.last, true
	}
	if l.pending == nil {
		l.pending = make(chan struct{})
		go l.run(l.pending)
	}
	pending := l.pending
	l.mu.Unlock()
	patience := time.NewTimer(Timeout)
	defer patience.Stop()
	select {
	case <-pending:
	case <-patience.C:
	case <-ctx.Done():
		return found{}, false
	}
	l.mu.Lock()
	defer l.mu.Unlock()
	return l.last, true
}

func (l *look) run(done chan struct{}) {
	answer := l.ask()
	l.mu.Lock()
	l.last, l.askedAt, l.pending = answer, time.Now(), nil
	l.mu.Unlock()
	close(done)
}

package health

import (
	"context"
	"sync"
	"time"
)

// look caches a check's result. Concurrent callers share one check.
type look struct {
	ask func() found

	mu      sync.Mutex
	last    found
	askedAt time.Time
	pending chan struct{} // closed when the running check ends; nil if there is none
}

func newLook(ask func() found) look {
	return look{ask: ask, last: found{reason: "the database has not responded yet"}}
}

// at returns the latest result, or false if ctx ends first. After Timeout it returns the previous result, because a
// slow server may only be busy. In both cases the check continues under its own timeout.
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

	timer := time.NewTimer(Timeout)
	defer timer.Stop()

	select {
	case <-pending:
	case <-timer.C:
	case <-ctx.Done():
		return found{}, false
	}

	l.mu.Lock()
	defer l.mu.Unlock()

	return l.last, true
}

func (l *look) run(done chan struct{}) {
	result := l.ask()
	l.mu.Lock()
	l.last = result
	l.askedAt = time.Now()
	l.pending = nil
	l.mu.Unlock()

	close(done)
}

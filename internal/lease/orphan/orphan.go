// Package orphan releases orphaned claims. A claim whose response was lost may still have committed. Unless released,
// its rows would wait for the lease to expire and be charged for an attempt that was never made.
package orphan

import (
	"context"
	"sync"
	"time"

	"github.com/google/uuid"

	"github.com/notifyq/notifyq/internal/base/timing"
	"github.com/notifyq/notifyq/internal/store"
)

// Claim is a claim whose response was lost.
type Claim struct {
	Token uuid.UUID
	Sent  time.Time // measured before sending
}

// Config configures a Queue.
type Config struct {
	// Release releases the rows held by these claims.
	Release func(ctx context.Context, lost []Claim) error

	// Random is uniform in [0, 1).
	Random func() float64
}

// Queue holds possibly orphaned claims, which Loop releases in batches.
type Queue struct {
	cfg    Config
	mu     sync.Mutex
	claims map[uuid.UUID]*entry // by token
	signal chan struct{}        // holds one signal
}

type entry struct {
	Claim
	checks int
	dueAt  time.Time // time of the next check
}

// maxClaims limits the queue. Further claims are recovered when their leases expire.
const maxClaims = 1000

// checkIntervals returns the intervals between checks for a claim. A claim can commit after the first check: it may have been
// waiting for a lock when the connection broke, or TCP may retransmit it for up to two minutes after the client
// disconnects.
func checkIntervals() []time.Duration {
	return []time.Duration{time.Second, 10 * time.Second, 2 * time.Minute}
}

// New returns an empty Queue.
func New(cfg Config) *Queue {
	return &Queue{cfg: cfg, claims: make(map[uuid.UUID]*entry), signal: make(chan struct{}, 1)}
}

// Failed queues a claim if it may have committed despite err.
func (q *Queue) Failed(c Claim, err error) {
	if !store.InPart(err) {
		return
	}

	q.mu.Lock()
	if len(q.claims) < maxClaims {
		q.claims[c.Token] = &entry{Claim: c}
	}
	q.mu.Unlock()

	select {
	case q.signal <- struct{}{}:
	default:
	}
}

// Loop releases orphaned claims until ctx ends, and then checks the remaining ones once more.
func (q *Queue) Loop(ctx context.Context) {
	failures := 0
	for ctx.Err() == nil {
		due, wait := q.dueClaims(time.Now())
		if len(due) == 0 {
			q.waitForWork(ctx, wait)
			continue
		}

		if err := q.cfg.Release(ctx, due); err != nil {
			failures++
			timing.Sleep(ctx, timing.Backoff(failures, q.cfg.Random()))
			continue
		}

		failures = 0
		q.markChecked(due, time.Now())
	}

	left, _ := q.dueClaims(time.Now().Add(time.Hour)) // later than any scheduled check
	if len(left) > 0 {
		_ = q.cfg.Release(context.WithoutCancel(ctx), left) // on failure, the leases expire
	}
}

// dueClaims returns the claims to check by the given time or, if there are none, the wait until the next check.
func (q *Queue) dueClaims(then time.Time) (claims []Claim, wait time.Duration) {
	q.mu.Lock()
	defer q.mu.Unlock()

	wait = time.Hour
	for _, e := range q.claims {
		if e.dueAt.After(then) {
			wait = min(wait, e.dueAt.Sub(then))
			continue
		}
		claims = append(claims, e.Claim)
	}
	return claims, wait
}

// markChecked records a successful check.
func (q *Queue) markChecked(claims []Claim, now time.Time) {
	q.mu.Lock()
	defer q.mu.Unlock()

	for _, c := range claims {
		e := q.claims[c.Token]
		if e.checks == len(checkIntervals()) {
			delete(q.claims, c.Token)
			continue
		}

		e.dueAt = now.Add(checkIntervals()[e.checks])
		e.checks++
	}
}

func (q *Queue) waitForWork(ctx context.Context, wait time.Duration) {
	timer := time.NewTimer(wait)
	defer timer.Stop()

	select {
	case <-ctx.Done():
	case <-q.signal:
	case <-timer.C:
	}
}

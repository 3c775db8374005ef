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
	// Disclaim releases the rows held by these claims.
	Disclaim func(ctx context.Context, lost []Claim) error
	// Random is uniform in [0, 1).
	Random func() float64
}

// Queue holds possibly orphaned claims, which Loop releases in batches.
type Queue struct {
	cfg    Config
	mu     sync.Mutex
	lost   map[uuid.UUID]*search // by token
	signal chan struct{}         // holds one signal
}

type search struct {
	Claim
	looks int
	due   time.Time // time of the next check
}

// maxLost limits the queue. Further claims are recovered when their leases expire.
const maxLost = 1000

// pauses returns the intervals between checks for a claim. A claim can commit after the first check: it may have been
// waiting for a lock when the connection broke, or TCP may retransmit it for up to two minutes after the client
// disconnects.
func pauses() []time.Duration { return []time.Duration{time.Second, 10 * time.Second, 2 * time.Minute} }

// New returns an empty Queue.
func New(cfg Config) *Queue {
	return &Queue{cfg: cfg, lost: make(map[uuid.UUID]*search), signal: make(chan struct{}, 1)}
}

// Failed queues a claim if it may have committed despite err.
func (q *Queue) Failed(c Claim, err error) {
	if !store.InPart(err) {
		return
	}
	q.mu.Lock()
	if len(q.lost) < maxLost {
		q.lost[c.Token] = &search{Claim: c}
	}
	q.mu.Unlock()
	select {
	case q.signal <- struct{}{}:
	default:
	}
}

// Loop releases orphaned claims until ctx ends, and then checks the remaining ones once more.
func (q *Queue) Loop(ctx context.Context) {
	for failures := 0; ctx.Err() == nil; {
		due, wait := q.due(time.Now())
		if len(due) == 0 {
			q.wait(ctx, wait)
			continue
		}
		if err := q.cfg.Disclaim(ctx, due); err != nil {
			failures++
			timing.Sleep(ctx, timing.Backoff(failures, q.cfg.Random()))
			continue
		}
		failures = 0
		q.looked(due, time.Now())
	}
	if left, _ := q.due(time.Now().Add(time.Hour)); len(left) > 0 {
		_ = q.cfg.Disclaim(context.WithoutCancel(ctx), left) // on failure, the leases expire
	}
}

// due returns the claims to check by the given time or, if there are none, the wait until the next check.
func (q *Queue) due(then time.Time) (claims []Claim, wait time.Duration) {
	q.mu.Lock()
	defer q.mu.Unlock()
	wait = time.Hour
	for _, s := range q.lost {
		if s.due.After(then) {
			wait = min(wait, s.due.Sub(then))
			continue
		}
		claims = append(claims, s.Claim)
	}
	return claims, wait
}

// looked records a successful check.
func (q *Queue) looked(claims []Claim, now time.Time) {
	q.mu.Lock()
	defer q.mu.Unlock()
	for _, c := range claims {
		s := q.lost[c.Token]
		if s.looks == len(pauses()) {
			delete(q.lost, c.Token)
			continue
		}
		s.due = now.Add(pauses()[s.looks])
		s.looks++
	}
}

func (q *Queue) wait(ctx context.Context, wait time.Duration) {
	timer := time.NewTimer(wait)
	defer timer.Stop()
	select {
	case <-ctx.Done():
	case <-q.signal:
	case <-timer.C:
	}
}

// Package orphan looks for claims that nobody knows of. Where the answer to a claim was lost, it may have been committed: what
// it took would wait for the end of the lease, and lose an attempt that was never made.
package orphan

import (
	"context"
	"sync"
	"time"

	"github.com/google/uuid"

	"github.com/notifyq/notifyq/internal/base/timing"
	"github.com/notifyq/notifyq/internal/store"
)

// Claim is a claim whose answer was lost.
type Claim struct {
	Token uuid.UUID
	Sent  time.Time // before it was
}

// Config is what a Queue does.
type Config struct {
	// Disclaim gives back what these claims took.
	Disclaim func(ctx context.Context, lost []Claim) error
	// Random is uniform in [0, 1).
	Random func() float64
}

// Queue holds lost claims until they have been looked for. Loop does that, for all of them at once.
type Queue struct {
	cfg    Config
	mu     sync.Mutex
	lost   map[uuid.UUID]*search // by token
	signal chan struct{}         // holds one signal
}

type search struct {
	Claim
	looks int
	due   time.Time // the next look
}

// maxLost bounds the queue. What is beyond it is left to its lease.
const maxLost = 1000

// pauses are between the looks for one claim. It may be committed after the first: it waited for a lock when its connection
// broke, or is in packets that TCP repeats for up to two minutes after the client has hung up.
func pauses() []time.Duration { return []time.Duration{time.Second, 10 * time.Second, 2 * time.Minute} }

// New makes a Queue.
func New(cfg Config) *Queue {
	return &Queue{cfg: cfg, lost: make(map[uuid.UUID]*search), signal: make(chan struct{}, 1)}
}

// Failed takes in a claim that ended in err, if it may have been committed all the same.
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

// Loop looks for lost claims until ctx ends, and then once more for those that it is not done with.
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
		_ = q.cfg.Disclaim(context.WithoutCancel(ctx), left) // or they are left to their leases
	}
}

// due lists the claims that are to be looked for by then. Without any, it tells how long there will be none.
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

// looked notes that the database has answered.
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

package relay

// While an old snapshot is open, the search for a key's head passes over all events that the key has had since. No cursor can skip
// them, because an earlier event may commit late. So a relay reads such keys in the background, where they delay only each other.
//
// The claimer still deletes their signals. If the relay then crashes, another one's sweep finds the heads.

import (
	"context"
	"slices"
	"sync"
	"time"

	"github.com/google/uuid"
	"golang.org/x/sync/semaphore"

	"github.com/notifyq/notifyq/internal/base/timing"
	"github.com/notifyq/notifyq/internal/store"
)

const (
	maxSlowKeys   = 1000
	slowKeyMemory = time.Minute

	// slowKeyPause lets the claimer take a promoted head before the next search.
	slowKeyPause = 10 * time.Millisecond

	// maxBackgroundWait is how long slow keys wait for maintenance, whose calls can take seconds.
	maxBackgroundWait = 50 * time.Millisecond
)

// slowKeys holds the keys whose last search was slow.
type slowKeys struct {
	calls *semaphore.Weighted // allows one database call at a time

	mu        sync.Mutex
	searches  map[uuid.UUID]slowSearch
	signalled map[uuid.UUID]bool // the keys that wait for promoteSlowKeys
	due       []store.DueTopic   // its results, for the claimer
	kick      chan struct{}      // capacity 1; wakes slowKeyLoop
}

type slowSearch struct {
	at       time.Time
	repeated bool // a single one may only have waited for the disk or the CPU
}

func newSlowKeys() *slowKeys {
	return &slowKeys{
		calls:     semaphore.NewWeighted(1),
		searches:  make(map[uuid.UUID]slowSearch),
		signalled: make(map[uuid.UUID]bool),
		kick:      make(chan struct{}, 1),
	}
}

func (s *slowKeys) has(key uuid.UUID) bool {
	s.mu.Lock()
	defer s.mu.Unlock()
	return s.searches[key].repeated
}

// list forgets idle keys, and returns the slow ones.
func (s *slowKeys) list(now time.Time) []uuid.UUID {
	s.mu.Lock()
	defer s.mu.Unlock()

	var keys []uuid.UUID
	for key, search := range s.searches {
		if now.Sub(search.at) > slowKeyMemory {
			delete(s.searches, key)
		} else if search.repeated {
			keys = append(keys, key)
		}
	}
	return keys
}

// record notes how long a promotion's searches took, and queues the keys that it left out.
func (s *slowKeys) record(request store.HeadSearch, result store.PromotedHeads, now time.Time) {
	s.mu.Lock()
	defer s.mu.Unlock()

	for _, key := range slices.Concat(request.Keys, result.Signalled) {
		_, known := s.searches[key]
		switch {
		case slices.Contains(request.Except, key):
			s.signalled[key] = true
			signal(s.kick)
		case !slices.Contains(result.Slow, key):
			delete(s.searches, key)
		case known || len(s.searches) < maxSlowKeys:
			s.searches[key] = slowSearch{at: now, repeated: known}
		}
	}
}

// takeSignalled leaves the keys that are in flight for later, because a search would only find the head that is being sent.
func (s *slowKeys) takeSignalled(inFlight []*Event) []uuid.UUID {
	s.mu.Lock()
	defer s.mu.Unlock()

	var keys []uuid.UUID
	for key := range s.signalled {
		if slices.ContainsFunc(inFlight, func(e *Event) bool { return e.OrderKey == key }) {
			signal(s.kick)
			continue
		}

		keys = append(keys, key)
		delete(s.signalled, key)
	}
	return keys
}

func (s *slowKeys) requeue(keys []uuid.UUID) {
	s.mu.Lock()
	defer s.mu.Unlock()

	for _, key := range keys {
		s.signalled[key] = true
	}
	signal(s.kick)
}

func (s *slowKeys) addDue(due []store.DueTopic) {
	s.mu.Lock()
	defer s.mu.Unlock()
	s.due = append(s.due, due...)
}

func (s *slowKeys) takeDue() []store.DueTopic {
	s.mu.Lock()
	defer s.mu.Unlock()

	due := s.due
	s.due = nil
	return due
}

// slowKeyCall prefers the background connection. While maintenance holds that, it takes turns with claims on the other one.
func (r *Relay) slowKeyCall(ctx context.Context, call func(ctx context.Context) error) error {
	if err := r.slowKeys.calls.Acquire(ctx, 1); err != nil {
		return err
	}
	defer r.slowKeys.calls.Release(1)

	wait, cancel := context.WithTimeout(ctx, maxBackgroundWait+r.cfg.Margin)
	defer cancel()

	if r.background.Acquire(wait, 1) == nil {
		defer r.background.Release(1)
	}
	return call(ctx)
}

func (r *Relay) slowKeyLoop(ctx context.Context) {
	failures := 0
	for {
		select {
		case <-ctx.Done():
			return
		case <-r.slowKeys.kick:
		}

		err := r.slowKeyCall(ctx, r.promoteSlowKeys)
		if err == nil || ctx.Err() != nil {
			failures = 0
			timing.Sleep(ctx, slowKeyPause)
			continue
		}

		failures++
		wait := timing.Backoff(failures, r.cfg.Random())
		r.log.Warn("relay.poll_failed", "error", store.Describe(err), "retryInMs", wait.Milliseconds())
		timing.Sleep(ctx, wait)
	}
}

func (r *Relay) promoteSlowKeys(ctx context.Context) error {
	request := store.HeadSearch{Keys: r.slowKeys.takeSignalled(r.inFlight.pick((*Event).ordered))}
	if len(request.Keys) == 0 {
		return nil
	}

	ctx, cancel := r.callContext(ctx)
	defer cancel()

	promotion, err := r.cfg.Store.PromoteHeads(ctx, r.cfg.Pool, request)
	if err != nil {
		r.slowKeys.requeue(request.Keys)
		return err
	}

	r.slowKeys.record(request, promotion, time.Now())
	if due := r.ownTopics(ctx, promotion.Due); len(due) > 0 {
		r.slowKeys.addDue(due)
		r.Wake()
	}
	return nil
}

// startSlowRuns reads the successors of slow keys' heads, and starts the sends.
func (r *Relay) startSlowRuns(ctx context.Context, slow runs) {
	ctx, cancel := context.WithTimeout(ctx, maxRunTime)
	defer cancel()

	// If other slow keys take too long, the heads are sent alone.
	_ = r.slowKeyCall(ctx, func(ctx context.Context) error {
		r.readSuccessors(ctx, slow)
		return nil
	})

	for _, head := range slow.heads {
		r.startSend(head)
	}
}

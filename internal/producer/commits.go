package producer

import (
	"context"
	"slices"
	"sync"
	"time"

	"github.com/google/uuid"

	"github.com/notifyq/notifyq/internal/base/timing"
)

const (
	// watchFor is how long a job is watched. A rollback looks like an open transaction, and workers poll anyway.
	watchFor = 5 * time.Second
	// maxWatched bounds one check. With more open transactions, the commits of the newest keep the workers awake.
	maxWatched = 64
	// firstCheck is the time that a short transaction needs to commit.
	firstCheck = time.Millisecond
)

// commitWatcher wakes workers when callers' transactions commit. A NOTIFY in those transactions would serialize their
// commits, so it checks from another connection whether their jobs have become visible. It has a goroutine only while it
// watches a job.
type commitWatcher struct {
	committed func(ctx context.Context, ids []uuid.UUID) ([]uuid.UUID, error)
	wake      func(ctx context.Context)

	mu      sync.Mutex
	jobs    []watchedJob // oldest first
	turn    int          // checks since the newest job was added
	running bool
	pace    timing.Pace // used only by run
}

type watchedJob struct {
	id    uuid.UUID
	since time.Time
	ctx   context.Context // of the call that stored it, for the pool's hooks
}

// watch does not block.
func (w *commitWatcher) watch(ctx context.Context, id uuid.UUID) {
	w.mu.Lock()
	defer w.mu.Unlock()
	if len(w.jobs) == maxWatched {
		w.jobs = slices.Delete(w.jobs, 0, 1)
	}
	w.turn = 0
	if w.jobs = append(w.jobs, watchedJob{id, time.Now(), context.WithoutCancel(ctx)}); !w.running {
		w.running = true
		go w.run() //nolint:contextcheck // each job has its own
	}
}

func (w *commitWatcher) run() {
	for wait := firstCheck; wait > 0; {
		time.Sleep(max(wait, time.Until(w.pace.Next())))
		w.pace.Take(time.Now())
		wait = w.forget(w.check())
	}
}

// check returns the jobs that need no further check. After an error that is all of them, and polling finds them.
//
// The jobs' contexts take turns, newest first, because row-level security may show each context only its own tenant's jobs.
func (w *commitWatcher) check() (done []uuid.UUID) {
	w.mu.Lock()
	ids := make([]uuid.UUID, len(w.jobs))
	for i, j := range w.jobs {
		ids[i] = j.id
	}
	cause := w.jobs[len(w.jobs)-1-w.turn%len(w.jobs)].ctx
	w.turn++
	w.mu.Unlock()
	ctx, cancel := context.WithTimeout(cause, watchFor)
	defer cancel()
	done, err := w.committed(ctx, ids)
	if err != nil {
		return ids
	}
	if len(done) > 0 {
		w.wake(cause)
	}
	return done
}

// forget stops watching the given jobs and the old ones. It returns the time until the next check, or 0 if no job is left.
func (w *commitWatcher) forget(done []uuid.UUID) time.Duration {
	w.mu.Lock()
	defer w.mu.Unlock()
	w.jobs = slices.DeleteFunc(w.jobs, func(j watchedJob) bool { return slices.Contains(done, j.id) || time.Since(j.since) > watchFor })
	if w.running = len(w.jobs) > 0; !w.running {
		return 0
	}
	return min(max(time.Since(w.jobs[len(w.jobs)-1].since), firstCheck), timing.PaceGap)
}

package maintenance

import (
	"context"
	"log/slog"
	"math/rand/v2"
	"time"

	"github.com/google/uuid"
	"github.com/jackc/pgx/v5/pgxpool"

	"github.com/notifyq/notifyq/internal/base/timing"
	"github.com/notifyq/notifyq/internal/store"
)

const (
	// requestBatch is the number of requests in one transaction. A digest's items can double it.
	requestBatch = 1000
	// requestPause follows each pass that found work, so that a busy worker does not run a transaction for every job.
	requestPause = 20 * time.Millisecond
	// An old snapshot keeps the index entries of finished work, and each pass must read past them. The pause after a pass
	// is searchRest times as long as that takes, up to maxSearchRest.
	searchRest    = 9
	maxSearchRest = 10 * time.Second
	// lockedRetry is the wait after finding a request locked.
	lockedRetry = 200 * time.Millisecond
	// requestTimeout limits a call. It is long for the same reason as the engine's limit on the other tasks.
	requestTimeout = 2 * time.Minute
)

// RequestEvents writes the request.finished events. Only workers with the option run it. It has a connection of its own,
// because its work grows with the rate of deliveries and must not wait for retention.
type RequestEvents struct {
	Store  *store.Store
	Pool   *pgxpool.Pool
	Logger *slog.Logger

	// Every is the poll interval, which finds the jobs that other processes end.
	Every time.Duration

	Wake   <-chan struct{}
	Outbox bool // false writes the events only for tenants' endpoints

	// Written is called after events are written.
	Written func()
}

// startTimeout limits each attempt to store the option.
const startTimeout = 15 * time.Second

// Start stores the option, which must precede the worker's first claim. It retries until it succeeds or ctx ends.
func (r RequestEvents) Start(ctx context.Context) error {
	for tries := 1; ctx.Err() == nil; tries++ {
		callCtx, cancel := context.WithTimeout(ctx, startTimeout)
		err := r.Store.StartRequestEvents(callCtx, r.Pool)
		cancel()

		if err == nil {
			return nil
		}

		r.logFailure(ctx, err)
		timing.Sleep(ctx, timing.Backoff(tries, rand.Float64()))
	}

	return ctx.Err()
}

// Run writes events until ctx ends.
func (r RequestEvents) Run(ctx context.Context) {
	var pace searchPace
	step := func(ctx context.Context) time.Duration {
		next, searchTook := r.runPass(ctx)
		timing.Sleep(ctx, pace.pauseAfter(searchTook)) // a wake-up would cut a returned delay short
		return next
	}

	// The other workers remove the option unless this one looks at it regularly.
	task := Task{
		Name:  "request events",
		Every: min(r.Every, store.RequestEventsGrace/6),
		Step:  step,
		Wake:  r.Wake,
	}
	Run(ctx, []Task{task}, rand.Float64)
}

// searchPace limits the share of time that a repeated search takes.
type searchPace struct{ previous time.Duration }

// pauseAfter returns the pause after a search. It ignores a single slow search, and the time that requestPause allows for.
func (p *searchPace) pauseAfter(took time.Duration) time.Duration {
	usual := min(took, p.previous)
	p.previous = took
	return min(max(0, searchRest*usual-requestPause), maxSearchRest)
}

// Step makes one pass over the finished jobs.
func (r RequestEvents) Step(ctx context.Context) time.Duration {
	next, _ := r.runPass(ctx)
	return next
}

// runPass publishes the pending events. It searches first, so that an idle worker writes nothing, and also
// returns how long the search took.
func (r RequestEvents) runPass(ctx context.Context) (next, searchTook time.Duration) {
	began := time.Now()
	backlog, err := r.search(ctx)
	if err != nil {
		r.backOff(ctx, err)
		return Idle, 0
	}

	searchTook = time.Since(began)
	if !backlog.Waiting {
		return Idle, searchTook
	}

	next, err = r.publishAll(ctx, backlog.After)
	if err != nil {
		r.backOff(ctx, err)
		return Idle, 0
	}
	return next, searchTook
}

// publishAll writes the events of all finished jobs after a cursor, and returns how soon there may be more.
func (r RequestEvents) publishAll(ctx context.Context, after uuid.UUID) (time.Duration, error) {
	next := Idle
	for ctx.Err() == nil {
		done, err := r.publish(ctx, after)
		if err != nil {
			return 0, err
		}
		if done.Events > 0 {
			r.Written()
		}

		if done.Next == uuid.Nil { // the last batch
			if done.Events > 0 {
				timing.Sleep(ctx, requestPause)
			}
			if done.Skipped {
				next = min(next, lockedRetry)
			}
			break
		}

		after = done.Next
		next = 0 // more jobs may finish behind the cursor
	}
	return next, nil
}

// backOff logs a failed pass, and pauses. A wake-up does not end the pause.
func (r RequestEvents) backOff(ctx context.Context, err error) {
	r.logFailure(ctx, err)
	timing.Sleep(ctx, min(r.Every, time.Second))
}

func (r RequestEvents) search(ctx context.Context) (store.RequestBacklog, error) {
	ctx, cancel := context.WithTimeout(ctx, requestTimeout)
	defer cancel()

	state, err := r.Store.RequestEventsState(ctx, r.Pool, requestBatch)
	if err != nil {
		return store.RequestBacklog{}, err
	}

	if !state.Started {
		if err := r.Store.StartRequestEvents(ctx, r.Pool); err != nil {
			return store.RequestBacklog{}, err
		}
	}
	return state, nil
}

func (r RequestEvents) publish(ctx context.Context, after uuid.UUID) (store.RequestBatch, error) {
	ctx, cancel := context.WithTimeout(ctx, requestTimeout)
	defer cancel()
	return r.Store.PublishRequestEvents(ctx, r.Pool, after, requestBatch, r.Outbox)
}

func (r RequestEvents) logFailure(ctx context.Context, err error) {
	if ctx.Err() == nil {
		r.Logger.Warn("worker.request_events_failed", "error", store.Describe(err))
	}
}

// expireRequestEvents turns request events off once no worker has published them for store.RequestEventsGrace. It then
// deletes the jobs that were listed for them.
func (q Queue) expireRequestEvents(ctx context.Context) {
	q.runBatches(ctx, "worker.request_events_failed", func(ctx context.Context, limit int) (int, error) {
		stopped, deleted, err := q.Store.ExpireRequestEvents(ctx, q.Pool, limit)
		if stopped {
			q.Logger.Warn("worker.request_events_stopped", "graceMs", store.RequestEventsGrace.Milliseconds())
		}
		return deleted, err
	})
}

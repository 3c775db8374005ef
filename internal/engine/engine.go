// Package engine implements the worker: it claims jobs, applies rate limits, calls providers, records outcomes, renews
// leases and runs maintenance. Providers and retry policies are injected as functions, and the SQL is in package store.
//
// # Life of a job
//
//	claimer ──▶ board (waiting) ──▶ starter ──▶ runner ──▶ recorder
//	                 ▲
//	                 └── keeper renews the leases of waiting, long-running and unrecorded jobs
//
// The board holds every claimed job until it is recorded. It is the only state that goroutines share, and its mutex is
// never held during I/O. A job bypasses the starter unless it needs the database to check a rate limit, renew its lease
// or write started_at.
//
// # Leases
//
// A lease is measured from before the claim was sent, on a clock that cannot run slower than the database's. Within
// that time the job can have no other owner, so starting it needs no round trip. If the lease or the job may have
// expired, the lease is renewed first, so that the database's clock decides. Every statement that ends a claim is also
// fenced by its token.
package engine

import (
	"context"
	"errors"
	"log/slog"
	"sync/atomic"
	"time"

	"github.com/google/uuid"
	"github.com/jackc/pgx/v5"
	"github.com/jackc/pgx/v5/pgxpool"
	"golang.org/x/sync/errgroup"
	"golang.org/x/sync/semaphore"

	"github.com/notifyq/notifyq/internal/base/timing"
	"github.com/notifyq/notifyq/internal/lease/orphan"
	"github.com/notifyq/notifyq/internal/policy/breaker"
	"github.com/notifyq/notifyq/internal/policy/ratelimit"
	"github.com/notifyq/notifyq/internal/store"
)

// Config is what a worker needs. Every field is set and checked by the caller.
type Config struct {
	Store  *store.Store
	Pool   *pgxpool.Pool // the engine's own connections: two, and one more with Limits or an Archive, each
	Logger *slog.Logger
	ID     string

	Lanes          []LaneConfig
	Concurrency    int
	Connections    int // that it takes at most, for the log
	BatchSize      int
	BatchMost      int     // that the batch grows to by itself; 0: it has one size
	LowShare       float64 // of the starts, for priorities below a backlog
	UrgentSlot     bool    // keep a slot for HIGH jobs
	KeepPrefetched bool    // only in tests

	PollInterval     time.Duration
	Lease            time.Duration
	RecoveryInterval time.Duration
	RecoveryGrace    time.Duration // 0 except in tests
	ShutdownTimeout  time.Duration
	Retention        time.Duration // 0 keeps finished jobs
	EventRetention   time.Duration // 0 keeps published events
	ParkedRetention  time.Duration // 0 keeps parked events
	Events           bool          // written into the outbox

	// Archive, if set, gets finished jobs in the transaction that deletes them. It must not panic. It takes a connection more.
	Archive func(ctx context.Context, tx pgx.Tx, jobs []store.Archived) error
	// Deliver makes one attempt. It may panic, exit its goroutine or ignore ctx.
	Deliver func(ctx context.Context, job *Job) Result
	Decide  RetryPolicy
	// CircuitChanged is called after Outages may have changed.
	CircuitChanged func()
	// Recorded, if set, is called after events were written: there is something to publish.
	Recorded func()
	// Limits is nil where nothing is limited.
	Limits *ratelimit.Limits
	// GivenUp is the cause of the context's end in a call that the drain does not wait for any longer.
	GivenUp error
	// Clean makes a provider's text storable.
	Clean func(text string) string
	// Random is uniform in [0, 1).
	Random func() float64
	// Clock is nil but in tests.
	Clock *timing.Clock
	// Pauses are the cooldowns of an open circuit.
	Pauses breaker.Pauses
	// DisableBreaker turns off the circuit breaker.
	DisableBreaker bool
}

// LaneConfig is one channel.
type LaneConfig struct {
	Channel       string
	Timeout       time.Duration // of one delivery
	Outlasts      bool          // Timeout is too long for a lease to cover it: the lease is renewed meanwhile
	Concurrency   int
	RatePerSecond float64 // 0: no limit
	RateShared    bool    // with all other workers
}

// Engine runs one worker.
type Engine struct {
	cfg        Config
	log        *slog.Logger
	board      *board
	claimer    *claimer
	starter    *starter
	recorder   *recorder
	keeper     *keeper
	newRedrive chan struct{}
	lost       *orphan.Queue
	counts     counters
	// launch starts a call and record queues an outcome. The simulator replaces both.
	launch func(*Job)
	record func(outcome)
	// deliveries is what provider calls run under: it outlives the stop and ends with the drain.
	deliveries context.Context
	// calls is what ends database calls when the time of the drain is over.
	calls context.Context
	// callTimeout bounds every database call but those of housekeeping.
	callTimeout time.Duration
	// background lets one background call run at a time, so that a connection is always left to claims and outcomes.
	background *semaphore.Weighted
	// runningTask cancels the running maintenance statement; nil if there is none.
	runningTask atomic.Pointer[context.CancelFunc]
	// failedAt is when the database last failed us; nil: never.
	failedAt atomic.Pointer[time.Time]
}

// New builds an engine; Run starts it.
func New(cfg Config) *Engine {
	e := &Engine{
		cfg:         cfg,
		log:         cfg.Logger.With("workerId", cfg.ID),
		callTimeout: timing.CallTimeout(cfg.Lease),
		background:  semaphore.NewWeighted(1),
	}
	e.board = newBoard(cfg)
	e.claimer = newClaimer(e)
	e.starter = newStarter(e)
	e.recorder = newRecorder(e)
	e.keeper = newKeeper(e)
	e.launch, e.record = func(j *Job) { go e.runFrom(j) }, e.recorder.Add
	e.newRedrive = make(chan struct{}, 1)
	e.lost = orphan.New(orphan.Config{Disclaim: e.disclaim, Random: cfg.Random})
	return e
}

// Wake looks for due jobs now instead of at the next poll.
func (e *Engine) Wake() { e.board.wantMore() }

// BackgroundCall makes a call that nothing waits for; one runs at a time.
func (e *Engine) BackgroundCall(ctx context.Context, call func(ctx context.Context) error) error {
	if err := e.background.Acquire(ctx, 1); err != nil {
		return err
	}
	defer e.background.Release(1)
	return call(ctx)
}

// Run works until ctx ends and then drains: unstarted jobs go back at once, running ones get ShutdownTimeout, and what
// runs longer is left to its lease and returned. The recorder is the last to stop, so that no outcome is lost that was
// known in time; unrecorded tells how many could not be written all the same, with the database away.
func (e *Engine) Run(ctx context.Context) (stuck []uuid.UUID, unrecorded int) {
	deliveries, endDeliveries := context.WithCancelCause(context.WithoutCancel(ctx))
	defer endDeliveries(nil)
	e.deliveries = deliveries
	calls, endCalls := context.WithCancel(context.WithoutCancel(ctx))
	defer endCalls()
	e.calls = calls

	back, stopBack := context.WithCancel(context.WithoutCancel(ctx)) // what must outlive the deliveries
	defer stopBack()
	var behind, front, tasks errgroup.Group
	run := func(g *errgroup.Group, ctx context.Context, loop func(context.Context)) {
		g.Go(func() error { loop(ctx); return nil })
	}
	run(&behind, back, e.recorder.Loop)
	run(&behind, back, e.keeper.loop)
	run(&behind, back, e.watch)
	run(&behind, back, e.lost.Loop)
	run(&front, ctx, e.claimer.loop)
	run(&front, ctx, e.starter.loop)
	run(&front, ctx, e.paceLoop)
	run(&tasks, ctx, e.maintain)

	e.log.Info("worker.started", "channels", len(e.cfg.Lanes), "concurrency", e.cfg.Concurrency, "batchSize", e.cfg.BatchSize,
		"connections", e.cfg.Connections)
	<-ctx.Done()
	began := time.Now()
	deadline := began.Add(e.cfg.ShutdownTimeout)
	// A database that does not answer must not hold the process: a claim and two records could take 45 s.
	defer time.AfterFunc(e.cfg.ShutdownTimeout+recordGrace, endCalls).Stop()
	waiting, active := e.board.drain()
	e.log.Info("worker.draining", "waiting", waiting, "running", active)
	_ = front.Wait() // no claim or admission is in progress any more
	e.awaitHandoffs(deadline)
	e.release(e.board.takeWaiting(), "shutdown")
	stuck = e.awaitRunning(deadline)
	endDeliveries(e.cfg.GivenUp)
	unrecorded = e.recorder.Drain(deadline.Add(recordGrace))
	_ = tasks.Wait() // a recovery in progress is waited for, but nothing has waited for it
	stopBack()
	_ = behind.Wait()
	e.log.Info("worker.drained", "stuck", len(stuck), "unrecorded", unrecorded, "durationMs", time.Since(began).Milliseconds())
	return stuck, unrecorded
}

// awaitHandoffs waits until what was being stored for this worker has come, at most until deadline: what comes later is left
// to its lease.
func (e *Engine) awaitHandoffs(deadline time.Time) {
	timer := time.NewTimer(time.Until(deadline))
	defer timer.Stop()
	select {
	case <-e.board.settled:
	case <-timer.C:
	}
}

// awaitRunning waits for the deliveries in progress, at most until deadline. Those still running are given up: what they
// return is ignored.
func (e *Engine) awaitRunning(deadline time.Time) []uuid.UUID {
	timer := time.NewTimer(time.Until(deadline))
	defer timer.Stop()
	select {
	case <-e.board.idle:
		return nil
	case <-timer.C:
	}
	var stuck []uuid.UUID
	for _, j := range e.board.runningJobs() {
		if j.settle() {
			stuck = append(stuck, j.ID)
			e.board.giveUp(j)
		}
	}
	<-e.board.idle
	return stuck
}

// recordGrace is how much longer than ShutdownTimeout a drain may take to write what is known.
const recordGrace = 2 * time.Second

// call is a context for one database call. It isn't ended by the stop, only by the end of the drain: what a claim
// took whose answer is not awaited would have to be looked for, and an outcome would be lost.
func (e *Engine) call(ctx context.Context) (context.Context, context.CancelFunc) {
	call, cancel := e.callWithin(ctx, e.callTimeout)
	stop := context.AfterFunc(call, func() {
		if errors.Is(call.Err(), context.DeadlineExceeded) {
			e.cancelTask()
		}
	})
	return call, func() { stop(); cancel() }
}

func (e *Engine) callWithin(ctx context.Context, limit time.Duration) (context.Context, context.CancelFunc) {
	call, cancel := context.WithTimeout(context.WithoutCancel(ctx), limit)
	stop := context.AfterFunc(e.calls, cancel)
	return call, func() { stop(); cancel() }
}

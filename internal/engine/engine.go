package engine

import (
	"cmp"
	"context"
	"errors"
	"log/slog"
	"sync"
	"sync/atomic"
	"time"

	"github.com/google/uuid"
	"github.com/jackc/pgx/v5"
	"github.com/jackc/pgx/v5/pgxpool"
	"golang.org/x/sync/semaphore"

	"github.com/notifyq/notifyq/internal/base/spawn"
	"github.com/notifyq/notifyq/internal/base/timing"
	"github.com/notifyq/notifyq/internal/lease/orphan"
	"github.com/notifyq/notifyq/internal/policy/breaker"
	"github.com/notifyq/notifyq/internal/policy/presend"
	"github.com/notifyq/notifyq/internal/policy/ratelimit"
	"github.com/notifyq/notifyq/internal/policy/tenant"
	"github.com/notifyq/notifyq/internal/postgres/listen"
	"github.com/notifyq/notifyq/internal/store"
	"github.com/notifyq/notifyq/internal/wire/content"
)

// Config configures an Engine. The caller sets and validates every field.
type Config struct {
	Store  *store.Store
	Pool   *pgxpool.Pool // dedicated connections: two, plus one each for Limits and Archive
	Logger *slog.Logger
	ID     string

	AdmitPool     *pgxpool.Pool // for rate limits and quotas; may be Pool
	LoadPool      *pgxpool.Pool // for packed payloads, so that loading never delays a lease renewal
	PayloadMemory int           // bytes of loaded payloads

	Channels       []ChannelConfig
	Concurrency    int
	Connections    int // maximum, for logging
	BatchSize      int
	MaxBatchSize   int     // upper bound of the adaptive batch; 0 means a fixed size
	LowShare       float64 // the fraction of starts that goes to priorities below a backlog
	HighSlot       bool    // keep a slot for HIGH jobs
	KeepPrefetched bool    // only in tests

	PollInterval     time.Duration
	Lease            time.Duration
	RecoveryInterval time.Duration
	RecoveryGrace    time.Duration // 0 except in tests
	LeavesJobs       bool          // it maintains nothing that concerns other workers' jobs
	ShutdownTimeout  time.Duration
	Margin           time.Duration // 0 except in tests; see timing.Margins
	Retention        time.Duration // 0 keeps finished jobs
	EventRetention   time.Duration // 0 keeps published events
	AuditRetention   time.Duration // 0 keeps audit entries
	ParkedRetention  time.Duration // 0 keeps parked events
	Events           bool          // write events to the outbox

	// Archive, if set, receives finished jobs in the transaction that deletes them. It must not panic.
	Archive func(ctx context.Context, tx pgx.Tx, jobs []store.Archived) error

	// Deliver makes one attempt. It may panic, exit its goroutine or ignore ctx.
	Deliver func(ctx context.Context, job *Job) Result

	// DeliverBatch is like Deliver for jobs that share a call. It returns a result for each.
	DeliverBatch func(ctx context.Context, jobs []*Job) []Result

	Decide RetryPolicy

	// Evidence, which may be nil, looks up the delivery reports of jobs whose outcome is unknown.
	Evidence func(ctx context.Context, jobs []uuid.UUID) (map[uuid.UUID]store.Evidence, error)

	// Checks are the pre-send checks, and Prepare renders or changes a payload. Both may be nil.
	Checks  presend.Checks
	Prepare func(ctx context.Context, job *Job) Prepared

	// NeedsPrepare, if set, selects the jobs for Prepare. It must not block.
	NeedsPrepare func(*store.Claimed) bool

	// NoPrepareHook is set if Prepare calls no hook, so that the worker leaves the jobs that need one to others.
	NoPrepareHook bool

	// Refuses, if set, reports whether a prepared payload must pass the pre-send checks again because of its recipients.
	Refuses func(job *store.Claimed) bool

	// RefusedForms finds the suppressions that a background redrive removes.
	RefusedForms store.AddressesOf

	// Resolve, which may be nil, returns a result for each job with a user. It must return when ctx is done, and well within a lease.
	Resolve   func(ctx context.Context, jobs []*store.Claimed) []presend.Resolution
	QuickHook time.Duration // 0 except in tests; see quickHook

	// Tenants, which may be nil, runs before Checks, so that they see only jobs that are not held.
	Tenants *tenant.Limits

	// CircuitChanged is called after Outages may have changed.
	CircuitChanged func()

	// Recorded, if set, is called after events are written to the outbox.
	Recorded func()

	// Notices, if set, is called when a notice request is due, or with false if the worker was too busy to look. It must not block.
	Notices func(due bool)

	// Written, if set, is called after each batch of outcomes is written.
	Written func()

	// Limits is nil if there are no recipient rate limits.
	Limits *ratelimit.Limits

	// CancelCause is the context cause for calls that are still running when the drain times out.
	CancelCause error

	// Clean sanitizes a provider's text for storage.
	Clean func(text string) string

	// Random is uniform in [0, 1).
	Random func() float64

	// Clock is nil except in tests.
	Clock *timing.Clock

	// Cooldown are the cooldowns of an open circuit.
	Cooldown breaker.Cooldown

	// DisableBreaker turns off the circuit breaker.
	DisableBreaker bool
}

// ChannelConfig is one channel.
type ChannelConfig struct {
	Channel       string
	Timeout       time.Duration // the longest that a delivery may take
	ExceedsLease  bool          // Timeout exceeds what a lease covers, so the lease is renewed during delivery
	Concurrency   int
	RatePerSecond float64 // 0: no limit
	RateShared    bool    // all workers share RatePerSecond
	Batching      Batching
	Route         *Route // nil if the channel has one provider
}

// Engine runs one worker.
type Engine struct {
	cfg               Config
	log               *slog.Logger
	jobs              *claimedJobs
	peer              *listen.Peer
	claimer           *claimer
	starter           *starter
	recorder          *recorder
	renewer           *leaseRenewer
	loader            loader
	goroutines        *spawn.Pool
	newRedrive        chan struct{}
	newSweep          chan struct{}
	usageRead         chan struct{}
	metDangling       chan struct{}
	reserves          *reserveWarning
	searchLowerBounds chan struct{}
	orphans           *orphan.Queue
	counts            counters

	// launch starts a call, record queues an outcome, and startLookup calls Route.LookUp. The simulator replaces them.
	launch      func(*Job)
	record      func(outcome)
	startLookup func(context.Context, *channelState, *lookup)

	// deliveryCtx is the parent context of provider calls. It stays active until the drain ends.
	deliveryCtx context.Context

	// databaseCtx cancels database calls when the drain times out.
	databaseCtx context.Context

	// callTimeout bounds every database call except maintenance.
	callTimeout time.Duration

	// background allows one background call at a time, which leaves a connection for claims and outcomes.
	background *semaphore.Weighted

	// runningTask cancels the running maintenance statement; nil if there is none.
	runningTask atomic.Pointer[context.CancelFunc]

	// clockOffset is how far the database's clock was ahead at the last claim.
	clockOffset atomic.Int64

	failures databaseFailures
}

// New builds an engine; Run starts it.
func New(cfg Config) *Engine {
	if cfg.Tenants != nil {
		cfg.Checks = append(presend.Checks{cfg.Tenants}, cfg.Checks...)
	}
	cfg.QuickHook = cmp.Or(cfg.QuickHook, quickHook)

	e := &Engine{
		cfg:               cfg,
		log:               cfg.Logger.With("workerId", cfg.ID),
		jobs:              newClaimedJobs(cfg),
		newRedrive:        make(chan struct{}, 1),
		newSweep:          make(chan struct{}, 1),
		usageRead:         make(chan struct{}, 1),
		metDangling:       make(chan struct{}, 1),
		searchLowerBounds: make(chan struct{}, 1),
		callTimeout:       timing.CallTimeout(cfg.Lease),
		background:        semaphore.NewWeighted(1),
	}

	e.reserves = newReserveWarning(e)
	e.peer = newPeer(e)
	e.claimer = newClaimer(e)
	e.starter = newStarter(e)
	e.recorder = newRecorder(e)
	e.renewer = newLeaseRenewer(e)
	e.orphans = orphan.New(orphan.Config{Release: e.releaseOrphans, Random: cfg.Random})

	e.record = e.recorder.Add
	e.launch = func(j *Job) {
		e.goroutines.Go(func() { e.runFrom(j) })
	}
	e.startLookup = func(ctx context.Context, ch *channelState, entry *lookup) {
		e.claimer.lookupWork.Go(func() { e.lookUp(ctx, ch, entry) })
	}
	return e
}

// Wake looks for due jobs before the next poll: at once, unless it is called all the time; see timing.Pace.
func (e *Engine) Wake() { signal(e.claimer.woken) }

// BackgroundCall runs a low-priority database call. Only one runs at a time.
func (e *Engine) BackgroundCall(ctx context.Context, call func(ctx context.Context) error) error {
	if err := e.background.Acquire(ctx, 1); err != nil {
		return err
	}
	defer e.background.Release(1)
	return call(ctx)
}

// Run delivers jobs until ctx is done and then drains. Unstarted jobs are released immediately. Jobs still running
// after ShutdownTimeout are left to lease expiry and returned as stuck. The recorder stops last, so that it receives
// every timely outcome; unrecorded counts the outcomes it could not write because the database was unavailable.
func (e *Engine) Run(ctx context.Context) (stuck []uuid.UUID, unrecorded int) {
	deliveries, cancelDeliveries := context.WithCancelCause(context.WithoutCancel(ctx))
	defer cancelDeliveries(nil)

	calls, cancelCalls := context.WithCancel(context.WithoutCancel(ctx))
	defer cancelCalls()

	lateCtx, cancelLate := context.WithCancel(context.WithoutCancel(ctx))
	defer cancelLate()

	e.deliveryCtx = deliveries
	e.databaseCtx = calls
	e.goroutines = spawn.NewPool(ctx.Done())
	e.loader.ctx = content.WithMemory(ctx, &derivedMemory{jobs: e.jobs, capacity: e.cfg.PayloadMemory / derivedShare})

	e.log.Info("worker.started",
		"channels", len(e.cfg.Channels),
		"concurrency", e.cfg.Concurrency,
		"batchSize", e.cfg.BatchSize,
		"connections", e.cfg.Connections,
	)

	// The late loops must outlive the deliveries.
	lateLoops := startLoops(lateCtx, e.recorder.Loop, e.renewer.loop, e.watchdogLoop, e.orphans.Loop)
	intake := startLoops(ctx, e.claimer.loop, e.starter.loop, e.sendRateLoop)
	tasks := startLoops(ctx, e.maintain, e.reserves.loop)

	<-ctx.Done()
	began := time.Now()
	deadline := began.Add(e.cfg.ShutdownTimeout)

	// An unresponsive database must not block shutdown: a claim and two writes could take 45 s.
	timer := time.AfterFunc(e.cfg.ShutdownTimeout+recordGrace+e.cfg.Margin, cancelCalls)
	defer timer.Stop()

	// Stop taking jobs, and release those that have not started.
	waiting, active := e.jobs.drain()
	e.log.Info("worker.draining", "waiting", waiting, "running", active)
	intake.Wait()
	e.awaitHandoffs(deadline)
	e.release(e.jobs.takeWaiting(), "shutdown")

	// Let the running jobs finish, and record their outcomes.
	stuck = e.awaitRunning(deadline)
	cancelDeliveries(e.cfg.CancelCause)
	unrecorded = e.recorder.Drain(deadline.Add(recordGrace + e.cfg.Margin))

	tasks.Wait() // awaited last, so that a running recovery does not delay the drain
	cancelLate()
	lateLoops.Wait()
	e.claimer.closeAccounts(ctx)

	e.log.Info("worker.drained", "stuck", len(stuck), "unrecorded", unrecorded, "durationMs", time.Since(began).Milliseconds())
	return stuck, unrecorded
}

// startLoops runs each loop on a goroutine of its own.
func startLoops(ctx context.Context, loops ...func(context.Context)) *sync.WaitGroup {
	var wg sync.WaitGroup
	for _, loop := range loops {
		wg.Go(func() { loop(ctx) })
	}
	return &wg
}

// databaseTime converts a time of this machine's clock to the database's.
func (e *Engine) databaseTime(local time.Time) time.Time {
	return local.Add(time.Duration(e.clockOffset.Load()))
}

// awaitHandoffs waits until deadline for handoffs in progress. Jobs that arrive later are left to lease expiry.
func (e *Engine) awaitHandoffs(deadline time.Time) {
	timer := time.NewTimer(time.Until(deadline))
	defer timer.Stop()
	select {
	case <-e.jobs.handoffsDone:
	case <-timer.C:
	}
}

// awaitRunning waits until deadline for running deliveries. It abandons the rest and ignores their results.
func (e *Engine) awaitRunning(deadline time.Time) []uuid.UUID {
	timer := time.NewTimer(time.Until(deadline))
	defer timer.Stop()

	select {
	case <-e.jobs.idle:
		return nil
	case <-timer.C:
	}

	var stuck []uuid.UUID
	for _, j := range e.jobs.runningJobs() {
		if j.tryConclude() {
			stuck = append(stuck, j.ID)
			e.jobs.dropRunning(j)
		}
	}

	<-e.jobs.idle
	return stuck
}

// recordGrace is the extra time after ShutdownTimeout for recording outcomes.
const recordGrace = 2 * time.Second

// callContext returns a context for one database call. It survives shutdown until the drain ends, because cancelling a call
// could orphan claims or lose outcomes.
func (e *Engine) callContext(ctx context.Context) (context.Context, context.CancelFunc) {
	call, cancel := e.callContextWithin(ctx, e.callTimeout)
	stop := context.AfterFunc(call, func() {
		if errors.Is(call.Err(), context.DeadlineExceeded) {
			e.cancelTask()
		}
	})

	return call, func() {
		stop()
		cancel()
	}
}

func (e *Engine) callContextWithin(ctx context.Context, limit time.Duration) (context.Context, context.CancelFunc) {
	call, cancel := context.WithTimeout(context.WithoutCancel(ctx), limit)
	stop := context.AfterFunc(e.databaseCtx, cancel)
	return call, func() {
		stop()
		cancel()
	}
}

// signal leaves one signal in a channel of capacity one.
func signal(c chan<- struct{}) {
	select {
	case c <- struct{}{}:
	default:
	}
}

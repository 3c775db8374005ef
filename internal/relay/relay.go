package relay

import (
	"context"
	"log/slog"
	"sync"
	"sync/atomic"
	"time"

	"github.com/jackc/pgx/v5/pgxpool"
	"golang.org/x/sync/semaphore"

	"github.com/notifyq/notifyq/internal/base/spawn"
	"github.com/notifyq/notifyq/internal/base/timing"
	"github.com/notifyq/notifyq/internal/base/topics"
	"github.com/notifyq/notifyq/internal/lease/orphan"
	"github.com/notifyq/notifyq/internal/maintenance"
	"github.com/notifyq/notifyq/internal/maintenance/retention"
	"github.com/notifyq/notifyq/internal/postgres/listen"
	"github.com/notifyq/notifyq/internal/store"
)

// Config configures a Relay. The caller sets and validates every field.
type Config struct {
	Store  *store.Store
	Pool   *pgxpool.Pool // the relay's own connections
	Logger *slog.Logger
	ID     string

	Concurrency     int
	Connections     int // maximum, for logging
	PollInterval    time.Duration
	Timeout         time.Duration // limits one send, and is shorter than the lease
	Lease           time.Duration
	SampleInterval  time.Duration
	ShutdownTimeout time.Duration
	Margin          time.Duration // 0 except in tests; see timing.Margins
	Retention       time.Duration // 0 keeps published events
	ParkedRetention time.Duration // 0 keeps parked events
	MaxAttempts     int           // 0: no limit

	// Topics selects the events to publish.
	Topics topics.Filter

	// WakeOthers tells the other relays that events are due which this one does not take. It is needed only with Topics.
	WakeOthers func(ctx context.Context)

	// Peer shares wake-ups with the relays that take the same events.
	Peer *listen.Peer

	// Tenants publishes the deliveries for tenants' endpoints instead of the outbox; see store.Store.UseDeliveries.
	// Endpoint must then neither panic nor block.
	Tenants bool

	// RelaysDisabled is for Tenants. It means that this process's other relay takes the event about a disabled endpoint.
	RelaysDisabled bool

	// Tasks, if set, returns the maintenance tasks to run instead of the outbox's retention.
	Tasks func(db maintenance.Database) []maintenance.Task

	// Publish makes one attempt and waits for the acknowledgement. It may panic, exit its goroutine or ignore ctx.
	Publish func(ctx context.Context, e *Event) Result

	// Endpoint returns an event's endpoint, and is nil if the publisher has none. It may panic, exit its goroutine or
	// block.
	Endpoint func(e *Event) Endpoint

	// Only is the endpoint of a single-endpoint publisher. Otherwise its Name is empty.
	Only Endpoint

	// Delay returns the backoff, including jitter, after an event's nth failure. ep is zero without an endpoint.
	Delay func(ep Endpoint, failures int) time.Duration

	// CancelCause is the cause with which the drain cancels sends that run for too long.
	CancelCause error

	// Clean sanitizes a publisher's text for storage.
	Clean func(text string) string

	// Random is uniform in [0, 1).
	Random func() float64

	// Clock is nil except in tests.
	Clock *timing.Clock

	// Thresholds are the failure counts by which metrics group pending events.
	Thresholds []int32

	// CircuitsStayClosed is false except in notifyqtest.RunDue, which must not wait for probes.
	CircuitsStayClosed bool

	// EndpointSync is how often endpoint state is written and read. The default is 5 s.
	EndpointSync time.Duration
}

// Result is the result of one attempt.
type Result struct {
	Class      Class
	Error      string // clean: valid UTF-8, no NUL, bounded
	RetryAfter time.Duration
	Overloaded bool // the endpoint needs fewer requests, whatever the event

	// Status is the HTTP status, or 0 if there was no response. The outbox's relay knows only 429 and 502 to 504.
	Status int

	// Response is the start of a failure's body, as clean as Error and without secrets. It may quote the request's body, so Error
	// never includes it.
	Response string
}

// Class classifies results. Its value appears in logs and in stored event errors.
type Class string

// Result classes. Error classes are named after the functions that mark them, such as notifyq.Permanent.
const (
	Accepted    Class = "accepted"
	NotSent     Class = "not_sent"
	Rejected    Class = "rejected"    // the receiver rejected the event
	Permanent   Class = "refused"     // a retry cannot succeed
	Unavailable Class = "unavailable" // not the event's fault; nothing was sent
	Skipped     Class = "skipped"     // this relay cannot send the event; it is released for RetryAfter without a failure
	Gone        Class = "gone"        // the receiver no longer accepts events
	Unknown     Class = "unknown"     // any other error
	Panicked    Class = "panic"
)

// Relay publishes the outbox.
type Relay struct {
	cfg       Config
	log       *slog.Logger
	inFlight  *inFlight
	claimer   *claimer
	recorder  *recorder
	orphans   *orphan.Queue
	endpoints *endpoints
	failing   failingTopics
	slowKeys  *slowKeys
	counts    counters
	sample    atomic.Pointer[Sample]

	// background lets one background call run at a time, so that one of the two connections is always left to claims and
	// outcomes.
	background *semaphore.Weighted

	// intakeCtx ends when the drain begins.
	intakeCtx context.Context

	// sendCtx is the parent context of publisher calls. It stays active until the drain ends.
	sendCtx context.Context
	senders *spawn.Pool

	// databaseCtx cancels database calls when the drain times out.
	databaseCtx context.Context
}

// New builds a relay; Run starts it.
func New(cfg Config) *Relay {
	r := &Relay{cfg: cfg, log: cfg.Logger.With("relayId", cfg.ID), background: semaphore.NewWeighted(1)}
	r.inFlight = newInFlight(cfg.Concurrency, cfg.Clock)
	r.inFlight.spare = spareSlots(&cfg)
	r.claimer = newClaimer(r)
	r.slowKeys = newSlowKeys()
	r.recorder = newRecorder(r)
	r.orphans = orphan.New(orphan.Config{Release: r.releaseOrphans, Random: cfg.Random})
	r.endpoints = newEndpoints(r)
	return r
}

// Wake looks for due events now instead of at the next poll.
func (r *Relay) Wake() { r.inFlight.requestClaim() }

// BackgroundCall makes a background call; one runs at a time.
func (r *Relay) BackgroundCall(ctx context.Context, call func(ctx context.Context) error) error {
	if err := r.background.Acquire(ctx, 1); err != nil {
		return err
	}
	defer r.background.Release(1)
	return call(ctx)
}

// recordGrace is the extra time after ShutdownTimeout for recording outcomes.
const recordGrace = 2 * time.Second

// Run publishes events until ctx is done and then drains. Unstarted events, including any claimed during the drain, are
// released immediately. stuck counts the events still unacknowledged after ShutdownTimeout, which are released without
// counting a failure. unrecorded counts the outcomes not written because the database was unavailable.
func (r *Relay) Run(ctx context.Context) (stuck, unrecorded int) {
	sends, cancelSends := context.WithCancelCause(context.WithoutCancel(ctx))
	defer cancelSends(nil)

	calls, cancelCalls := context.WithCancel(context.WithoutCancel(ctx))
	defer cancelCalls()

	lateCtx, cancelLate := context.WithCancel(context.WithoutCancel(ctx))
	defer cancelLate()

	r.intakeCtx = ctx
	r.sendCtx = sends
	r.senders = spawn.NewPool(ctx.Done())
	r.databaseCtx = calls

	// The late loops must outlive the sends.
	lateLoops := startLoops(lateCtx, r.recorder.Loop, r.renewLeases, r.watchdogLoop, r.orphans.Loop)
	intake := startLoops(ctx, r.claimer.loop)
	periodic := startLoops(ctx, r.sampleLoop, r.endpoints.loop, r.endpoints.resumeLoop, r.endpoints.pacingLoop, r.sweepLoop, r.slowKeyLoop, r.maintain)
	r.log.Info("relay.started", "concurrency", r.cfg.Concurrency, "connections", r.cfg.Connections)

	<-ctx.Done()
	r.inFlight.drain()
	began := time.Now()
	deadline := began.Add(r.cfg.ShutdownTimeout)

	// An unresponsive database must not block shutdown.
	timer := time.AfterFunc(r.cfg.ShutdownTimeout+recordGrace+r.cfg.Margin, cancelCalls)
	defer timer.Stop()

	// Let the last claim and the running sends finish, and record their outcomes.
	r.log.Info("relay.draining", "sending", r.inFlight.activeCount())
	intake.Wait()
	stuck = r.awaitSends(deadline)
	cancelSends(r.cfg.CancelCause)
	unrecorded = r.recorder.Drain(deadline.Add(recordGrace + r.cfg.Margin))
	periodic.Wait()

	// Other relays would find these heads only by a sweep.
	if err := r.promoteSlowKeys(calls); err != nil {
		r.log.Warn("relay.poll_failed", "error", store.Describe(err), "retryInMs", 0)
	}

	// The last sends may have changed their endpoints' state.
	if err := r.endpoints.report(calls); err != nil {
		r.log.Warn("relay.endpoints_failed", "error", store.Describe(err))
	}

	cancelLate()
	lateLoops.Wait()

	r.log.Info("relay.drained", "handedBack", stuck, "unrecorded", unrecorded, "durationMs", time.Since(began).Milliseconds())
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

// awaitSends waits until deadline for the outcomes of claimed events. It releases the rest and ignores their results.
func (r *Relay) awaitSends(deadline time.Time) int {
	timer := time.NewTimer(time.Until(deadline))
	defer timer.Stop()

	select {
	case <-r.inFlight.idle():
		return 0
	case <-timer.C:
	}

	stuck := 0
	for _, e := range r.inFlight.withoutOutcome() {
		if e.tryConclude() {
			stuck++
			r.returnEndpointSlot(e)
			e.logAttempt(Result{Error: "the worker shut down before the response arrived"})
			r.record(releaseOutcome(e, 0, "shutdown"))
		}
	}

	<-r.inFlight.idle()
	return stuck
}

// callContext returns a context for one database call. It survives shutdown until the drain ends, because cancelling a call
// could orphan claims or lose outcomes.
func (r *Relay) callContext(ctx context.Context) (context.Context, context.CancelFunc) {
	call, cancel := context.WithTimeout(context.WithoutCancel(ctx), timing.CallTimeout(r.cfg.Lease))
	stop := context.AfterFunc(r.databaseCtx, cancel)
	return call, func() {
		stop()
		cancel()
	}
}

// taskTimeout bounds a maintenance call, which must scan past the dead entries that an old snapshot keeps.
const taskTimeout = 10 * time.Second

// taskCall runs a maintenance call in the background. It is cancelled with ctx.
func (r *Relay) taskCall(ctx context.Context, call func(ctx context.Context) error) error {
	return r.BackgroundCall(ctx, func(ctx context.Context) error {
		ctx, cancel := context.WithTimeout(ctx, taskTimeout)
		defer cancel()
		return call(ctx)
	})
}

func (r *Relay) maintain(ctx context.Context) {
	db := maintenance.Database{Store: r.cfg.Store, Pool: r.cfg.Pool, Logger: r.log, Call: r.taskCall}
	tasks := r.cfg.Tasks
	if tasks == nil {
		tasks = retention.Policy{Events: r.cfg.Retention, ParkedEvents: r.cfg.ParkedRetention}.Tasks
	}
	maintenance.Run(ctx, tasks(db), r.cfg.Random)
}

package notifyq

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"log/slog"
	"math/rand/v2"
	"os"
	"slices"
	"strings"
	"sync"
	"sync/atomic"
	"time"

	"github.com/jackc/pgx/v5/pgxpool"

	"github.com/notifyq/notifyq/internal/base/buildinfo"
	"github.com/notifyq/notifyq/internal/base/timing"
	"github.com/notifyq/notifyq/internal/engine"
	"github.com/notifyq/notifyq/internal/engine/testmode"
	"github.com/notifyq/notifyq/internal/maintenance/heartbeat"
	"github.com/notifyq/notifyq/internal/maintenance/rollup"
	"github.com/notifyq/notifyq/internal/policy/breaker"
	"github.com/notifyq/notifyq/internal/postgres/dbpool"
	"github.com/notifyq/notifyq/internal/postgres/listen"
	"github.com/notifyq/notifyq/internal/store"
	"github.com/notifyq/notifyq/internal/store/schema"
)

// ErrDrainTimeout is what Worker.Run returns when deliveries were still running, or outcomes still unwritten, at the end
// of ShutdownTimeout. Their claims run out by themselves, and the jobs are delivered again under the same keys. It is also
// what Relay.Run returns when events were unacknowledged then: they are sent again under the same ids.
var ErrDrainTimeout = errors.New("not drained in time")

// ProviderConfig is how one channel is delivered.
type ProviderConfig struct {
	Provider Provider
	// Timeout bounds one delivery. Default 10 s; at most 1 h, or 100 ms less than the worker's Lease if that is longer. A delivery
	// may outlast the Lease, which is renewed for it. If that is impossible for too long, since the database is away, say, the context
	// of the delivery ends before another worker can have the job, with the cause ErrLeaseLost.
	Timeout time.Duration
	// Concurrency is how many deliveries of this channel run at once. Default and at most the worker's.
	Concurrency int
	// RatePerSecond spaces the starts of this channel in this worker. Zero means no limit.
	RatePerSecond float64
	// RateShared makes it the rate of all workers on the schema together, of those that set this. It costs a statement with each claim.
	RateShared bool
}

// WorkerConfig needs Providers; every other field has a default.
type WorkerConfig struct {
	// Providers by channel. A channel that is not among them is left to other workers.
	Providers map[Channel]ProviderConfig
	// Schema holds notifyq's tables. Default "notifyq".
	Schema string
	// ID names the worker in logs and rows, for people; claims go by a fresh token each. Default host, process id and a
	// random part. At most 255 bytes.
	ID string
	// Logger gets the log events. Default slog.Default(). No payload, recipient, key or provider's error text is ever logged.
	Logger *slog.Logger
	// Client, if set, wakes this worker when it schedules something that is due, without the way through the database. If it
	// works on the worker's own pool, a worker with nothing else to do takes such jobs at once: they are stored as claimed.
	Client *Client
	// PollOnly saves the connection on which the worker hears what other processes have scheduled: it finds that by polling
	// then. Set it where LISTEN can't work, behind a pooler in transaction mode; a worker finds that out by itself too, and
	// tries again every ten minutes.
	PollOnly bool
	// DatabaseHints says whether claims use where PostgreSQL keeps its rows. Default HintsAuto.
	DatabaseHints DatabaseHints

	// Concurrency is how many deliveries run at once, over all channels. One of them is set aside for each channel, so that
	// a provider that hangs holds up only itself; with fewer than channels there is nothing to set aside. Default 10, or
	// the BatchSize if that is smaller; at most 10,000.
	Concurrency int
	// BatchSize is how many jobs the worker holds at most: waiting, running and not yet recorded. Half of it is set aside
	// in equal parts for the channels. By default it follows the pace: 100, or the Concurrency, and what is delivered in 200 ms.
	// At least the Concurrency, at most 10,000. An urgent job may wait until some of these are done.
	BatchSize int
	// PollInterval is how often an idle worker looks for due jobs. Default 1 s; at least 10 ms.
	PollInterval time.Duration
	// Lease is how long a claim is worth: after it, another worker takes over what this one has not recorded. It is
	// renewed for jobs that wait and for deliveries that may outlast it. Default 5 min; at least 1 s.
	Lease time.Duration
	// RecoveryInterval is how often expired claims are looked for and other housekeeping is done. Default 30 s; at least
	// 100 ms.
	RecoveryInterval time.Duration
	// ShutdownTimeout is what running deliveries get at a stop. Default 10 s. Writing outcomes may take two seconds more;
	// give the process 5 s more than this before it is killed.
	ShutdownTimeout time.Duration
	// Retry is the backoff, and for how long it goes on. Default 1 s doubled up to 1 h, for 24 h.
	Retry RetryPolicy
	// RateLimits hold per recipient, over all workers. Default none.
	RateLimits []RateLimit
	// LowPriorityShare is the part of what is claimed that lower priorities may take before higher ones, 0 to 0.9. At the
	// default, 0, priority is strict, and an endless stream of high priority holds the others up for as long as it lasts.
	LowPriorityShare float64
	// RecordEvents writes an event into the outbox with every SENT, FAILED and DEAD_LETTERED, for a relay to publish. Off by default, so
	// that nothing piles up where nothing is published. All workers on a schema should agree: any of them may be the one
	// that recovers or expires a job.
	RecordEvents bool
	// Publisher, if set, makes the worker run a relay beside it, and record events. It takes two connections more.
	Publisher Publisher
	// Relay is how that relay works. Its Publisher, Schema, ID, Logger, Client, PollOnly, EventRetention, ParkedRetention and,
	// unless it is set, ShutdownTimeout are the worker's, and may not be set here.
	Relay RelayConfig
	// Retention removes jobs and redrives that ended longer ago. Default 0, which keeps them; at least 1 min.
	Retention time.Duration
	// Archive, if set, gets the jobs that Retention removes before they are gone. It takes a connection more.
	Archive Archive
	// EventRetention removes events that were published longer ago. Default 0, which keeps them; at least 1 min.
	EventRetention time.Duration
	// ParkedRetention removes events that were parked longer ago, those held for a disabled endpoint among them: nobody can redrive them
	// then. Default 0, which keeps them; at least 1 min.
	ParkedRetention time.Duration

	// batchMost lets the batch follow the pace; 0 if BatchSize was given.
	batchMost int
	// firstPause replaces the first pause of a provider in doubt in tests, and clock the machine's.
	firstPause time.Duration
	clock      *timing.Clock
}

// DatabaseHints says whether a worker uses what only PostgreSQL's own storage has: it finds the rows that it has claimed by where they
// stand. It is quicker so, and does the same without.
type DatabaseHints string

// The values of DatabaseHints.
const (
	HintsAuto DatabaseHints = "auto" // the worker asks the server what it is
	HintsOn   DatabaseHints = "on"   // wrong on an engine that speaks PostgreSQL and keeps rows in another way
	HintsOff  DatabaseHints = "off"
)

// LeaseMargin is what a Lease must have beside a Timeout to cover a delivery or a request: time to be claimed or renewed in. A
// relay's Lease always has it. Where a worker's has less, it is renewed while deliveries run.
const LeaseMargin = 100 * time.Millisecond

// maxTimeout is how long a provider's Timeout may be, however short the Lease.
const maxTimeout = time.Hour

// Worker claims due jobs, delivers them and records what came of it. Any number may run on one database.
type Worker struct {
	cfg      WorkerConfig
	pool     *pgxpool.Pool
	store    *store.Store
	log      *slog.Logger
	relay    *Relay                          // nil without a Publisher
	engine   atomic.Pointer[engine.Engine]   // nil before Run
	listener atomic.Pointer[listen.Listener] // nil before Run, and with PollOnly
	stopped  atomic.Bool
	started  atomic.Bool
}

// NewWorker checks the configuration; it does not touch the database. The worker takes only the address and the
// credentials from pool and opens connections of its own, so that a busy pool can't hold up a lease: two to work with, one more
// if it has RateLimits, one for an Archive and, unless it is PollOnly, one to listen on.
func NewWorker(pool *pgxpool.Pool, cfg WorkerConfig) (*Worker, error) {
	if pool == nil {
		return nil, invalid("pool", "must not be nil")
	}
	cfg, err := cfg.withDefaults()
	if err == nil {
		err = cfg.validate()
	}
	if err != nil {
		return nil, err
	}
	w := &Worker{cfg: cfg, pool: pool, store: newStore(cfg.Schema), log: cfg.Logger.With("workerId", cfg.ID)}
	if cfg.Publisher != nil {
		if w.relay, err = cfg.newRelay(pool); err != nil {
			return nil, err
		}
	}
	return w, nil
}

// newRelay is the relay that runs beside the worker.
func (cfg *WorkerConfig) newRelay(pool *pgxpool.Pool) (*Relay, error) {
	r := cfg.Relay
	if r.Publisher != nil || r.Schema != "" || r.ID != "" || r.Logger != nil || r.Client != nil || r.PollOnly || r.EventRetention != 0 || r.ParkedRetention != 0 {
		return nil, invalid("Relay", "must not set Publisher, Schema, ID, Logger, Client, PollOnly, EventRetention or ParkedRetention: they are the worker's")
	}
	r.Publisher, r.Schema, r.ID, r.Logger, r.Client = cfg.Publisher, cfg.Schema, cfg.ID, cfg.Logger, cfg.Client
	r.PollOnly = true // the worker listens for both
	r.clock = cfg.clock
	r.ShutdownTimeout = cmp.Or(r.ShutdownTimeout, cfg.ShutdownTimeout)
	made, err := NewRelay(pool, r)
	if err != nil {
		return nil, fmt.Errorf("Relay: %w", err)
	}
	return made, nil
}

// maxBatch is how large a BatchSize may be.
const maxBatch = 10_000

func (cfg WorkerConfig) withDefaults() (WorkerConfig, error) {
	cfg.Schema = cmp.Or(cfg.Schema, DefaultSchema)
	cfg.ID = cmp.Or(cfg.ID, defaultID())
	if cfg.Concurrency == 0 {
		cfg.Concurrency = 10
		if cfg.BatchSize > 0 {
			cfg.Concurrency = min(10, cfg.BatchSize)
		}
	}
	if cfg.BatchSize == 0 {
		cfg.BatchSize, cfg.batchMost = max(100, cfg.Concurrency), maxBatch
	}
	cfg.PollInterval = cmp.Or(cfg.PollInterval, time.Second)
	cfg.Lease = cmp.Or(cfg.Lease, 5*time.Minute)
	cfg.RecoveryInterval = cmp.Or(cfg.RecoveryInterval, 30*time.Second)
	cfg.ShutdownTimeout = cmp.Or(cfg.ShutdownTimeout, 10*time.Second)
	cfg.Retry = cfg.Retry.withDefaults()
	cfg.DatabaseHints = cmp.Or(cfg.DatabaseHints, HintsAuto)
	cfg.firstPause = cmp.Or(cfg.firstPause, breaker.Usual.First)
	if cfg.Logger == nil {
		cfg.Logger = slog.Default()
	}
	if cfg.Concurrency < 1 {
		return cfg, invalid("Concurrency", "must be between 1 and 10,000")
	}
	providers := make(map[Channel]ProviderConfig, len(cfg.Providers))
	for channel, p := range cfg.Providers {
		p.Timeout = cmp.Or(p.Timeout, 10*time.Second)
		p.Concurrency = cmp.Or(p.Concurrency, cfg.Concurrency)
		providers[channel] = p
	}
	cfg.Providers = providers
	cfg.RateLimits = slices.Clone(cfg.RateLimits)
	cfg.RecordEvents = cfg.RecordEvents || cfg.Publisher != nil
	return cfg, nil
}

// defaultID is unique among processes and among the workers of one, and says where to look.
func defaultID() string {
	host, err := os.Hostname()
	if err != nil || checkText("ID", host, 200) != nil {
		host = "worker"
	}
	return fmt.Sprintf("%s-%d-%08x", host, os.Getpid(), rand.Uint32())
}

func (cfg *WorkerConfig) validate() error {
	const day = 24 * time.Hour
	if !schema.ValidName(cfg.Schema) {
		return invalid("Schema", schemaRule)
	}
	switch {
	case cfg.Concurrency > 10_000:
		return invalid("Concurrency", "must be between 1 and 10,000")
	case cfg.BatchSize < cfg.Concurrency || cfg.BatchSize > maxBatch:
		return invalid("BatchSize", fmt.Sprintf("must be between the Concurrency (%d) and 10,000", cfg.Concurrency))
	case !(cfg.LowPriorityShare >= 0 && cfg.LowPriorityShare <= 0.9):
		return invalid("LowPriorityShare", "must be between 0 and 0.9")
	case cfg.Retention != 0 && cfg.Retention < time.Minute:
		return invalid("Retention", "must be 0 or at least 1m")
	case cfg.Archive != nil && cfg.Retention == 0:
		return invalid("Archive", "must not be set without a Retention")
	case cfg.EventRetention != 0 && cfg.EventRetention < time.Minute:
		return invalid("EventRetention", "must be 0 or at least 1m")
	case cfg.ParkedRetention != 0 && cfg.ParkedRetention < time.Minute:
		return invalid("ParkedRetention", "must be 0 or at least 1m")
	case cfg.Client != nil && cfg.Client.cfg.Schema != cfg.Schema:
		return invalid("Client", "must work on the worker's schema")
	case cfg.DatabaseHints != HintsAuto && cfg.DatabaseHints != HintsOn && cfg.DatabaseHints != HintsOff:
		return invalid("DatabaseHints", `must be "auto", "on" or "off"`)
	case cfg.Publisher == nil && cfg.Relay != RelayConfig{}:
		return invalid("Relay", "must not be set without a Publisher")
	}
	err := errors.Join(
		checkName("ID", cfg.ID, 255),
		checkDuration("PollInterval", cfg.PollInterval, 10*time.Millisecond, time.Hour),
		checkDuration("Lease", cfg.Lease, time.Second, day),
		checkDuration("RecoveryInterval", cfg.RecoveryInterval, 100*time.Millisecond, day),
		checkDuration("ShutdownTimeout", cfg.ShutdownTimeout, 0, time.Hour),
		cfg.Retry.validate(),
		cfg.validateProviders(),
	)
	for i, limit := range cfg.RateLimits {
		err = errors.Join(err, limit.validate(i))
	}
	return err
}

func (cfg *WorkerConfig) validateProviders() error {
	if len(cfg.Providers) == 0 {
		return invalid("Providers", "must name at least one channel")
	}
	longest := max(maxTimeout, cfg.Lease-LeaseMargin)
	for channel, p := range cfg.Providers {
		field := func(name string) string { return fmt.Sprintf("Providers[%s].%s", channel, name) }
		if err := checkChannel("Providers", channel); err != nil {
			return err
		}
		switch {
		case p.Provider == nil:
			return invalid(field("Provider"), "must not be nil")
		case p.Timeout < time.Millisecond || p.Timeout > longest:
			return invalid(field("Timeout"), fmt.Sprintf("must be between 1ms and %v", longest))
		case p.Concurrency < 1 || p.Concurrency > cfg.Concurrency:
			return invalid(field("Concurrency"), fmt.Sprintf("must be between 1 and the worker's (%d)", cfg.Concurrency))
		case p.RateShared && p.RatePerSecond == 0:
			return invalid(field("RateShared"), "must not be set without a RatePerSecond")
		case p.RatePerSecond != 0 && !(p.RatePerSecond >= 0.001 && p.RatePerSecond <= 1e6):
			return invalid(field("RatePerSecond"), "must be 0 or between 0.001 and 1,000,000")
		}
	}
	return nil
}

// Run works until ctx ends, and then drains: nothing more is claimed, unstarted jobs go back at once with their attempts
// refunded, running deliveries get ShutdownTimeout under a context that the stop does not cancel. It returns nil after a
// clean drain and ErrDrainTimeout otherwise; by then nothing of it runs any more but calls whose providers ignore their
// context.
//
// A database that is away is waited for, at the start too. ErrSchema means that waiting can't help: the schema is
// missing or too old, or the role may not use it. A worker runs once.
func (w *Worker) Run(ctx context.Context) error {
	if !w.started.CompareAndSwap(false, true) {
		return invalid("Worker", "must be run only once")
	}
	conns := int32(2)
	if len(w.cfg.RateLimits) > 0 {
		conns++ // claims, admissions and outcomes are on their way at once
	}
	if w.cfg.Archive != nil {
		conns++
	}
	own, err := dbpool.OwnPool(ctx, w.pool, conns)
	if err != nil {
		return err
	}
	defer dbpool.ClosePool(own, time.Second)
	if err := awaitSchema(ctx, own, w.cfg.Schema, w.log, "worker.database_away"); err != nil {
		if ctx.Err() != nil {
			return nil // stopped before it started
		}
		return err
	}
	w.meetDatabase(ctx, own)
	if w.relay == nil {
		return w.work(ctx, own)
	}
	ctx, stop := context.WithCancel(ctx)
	defer stop()
	var relayed error
	var beside sync.WaitGroup
	beside.Go(func() {
		defer stop() // a relay that can't run is told by the end of the worker
		relayed = w.relay.Run(ctx)
	})
	err = w.work(ctx, own)
	beside.Wait()
	return errors.Join(err, relayed)
}

// meetDatabase finds out whether claims may use hints, and logs an engine that is not PostgreSQL itself. If the database does not answer,
// the first claim asks again.
func (w *Worker) meetDatabase(ctx context.Context, own *pgxpool.Pool) {
	switch w.cfg.DatabaseHints {
	case HintsOn:
		w.store.SetHints(store.HintsOn)
	case HintsOff:
		w.store.SetHints(store.HintsOff)
	default:
		ctx, cancel := context.WithTimeout(ctx, 5*time.Second)
		defer cancel()
		if engine, err := w.store.Engine(ctx, own); err == nil && engine != "" {
			w.log.Info("worker.engine", "engine", engine, "hints", string(HintsOff))
		}
	}
}

// work runs the engine until it has drained.
func (w *Worker) work(ctx context.Context, own *pgxpool.Pool) error {
	tell := dbpool.Notifier(w.backgroundCall, w.store, own)
	events := listen.NewNotifier(store.KindEvents, w.log, tell)
	cfg := w.engineConfig(own, events)
	if testmode.Is(ctx) {
		cfg.Decide, cfg.NoDoubts = w.rehearse, true
	}
	entry := w.newEntry(own, cfg.Lanes)
	cfg.Doubted = entry.Changed
	e := engine.New(cfg)
	w.engine.Store(e)
	defer context.AfterFunc(ctx, func() { w.stopped.Store(true) })()
	if w.cfg.Client != nil {
		defer w.cfg.Client.wakers.add(e.Wake)()
		defer w.cfg.Client.redrives.add(e.WakeRedrives)()
		if w.cfg.Client.pool == w.pool { // what is stored there is where it can be recorded
			defer w.cfg.Client.workers.Add(e)()
		}
	}
	if !testmode.Is(ctx) {
		defer keep(ctx, entry, w.newMinutes(own, entry))()
	}
	if !w.cfg.PollOnly {
		defer w.listen(ctx, own, tell, entry)()
	}
	defer dbpool.Within(time.Second, events.Wait) // the drain records events too
	stuck, unrecorded := e.Run(ctx)
	if len(stuck) == 0 && unrecorded == 0 {
		return nil
	}
	names := make([]string, 0, 10)
	for _, id := range stuck[:min(len(stuck), 10)] {
		names = append(names, id.String())
	}
	return fmt.Errorf("%w: %d deliveries still running (%s), %d outcomes not recorded", ErrDrainTimeout, len(stuck), strings.Join(names, ", "), unrecorded)
}

// backgroundCall makes a call that must not take the connections of leases and outcomes.
func (w *Worker) backgroundCall(ctx context.Context, call func(ctx context.Context) error) error {
	return w.engine.Load().BackgroundCall(ctx, call)
}

// newEntry is the worker's row among all workers.
func (w *Worker) newEntry(own *pgxpool.Pool, lanes []engine.LaneConfig) *heartbeat.Entry {
	channels := make([]string, len(lanes))
	for i := range lanes {
		channels[i] = lanes[i].Channel
	}
	return heartbeat.New(heartbeat.Config{
		Store: w.store, Pool: own, Logger: w.log, Call: w.backgroundCall, Name: w.cfg.ID, Version: buildinfo.Version(), Channels: channels,
		LeftAlone: func() []store.LeftAlone { return w.engine.Load().LeftAlone() },
	})
}

// newMinutes tells how the worker's deliveries end.
func (w *Worker) newMinutes(own *pgxpool.Pool, entry *heartbeat.Entry) *rollup.Writer {
	return rollup.New(rollup.Config{
		Store: w.store, Pool: own, Logger: w.log, Call: w.backgroundCall, Worker: entry.ID(),
		Tallies: func() []store.Tally { return w.engine.Load().Tallies() },
	})
}

// keep writes what a worker tells of itself until the worker has drained, which end tells.
func keep(ctx context.Context, entry *heartbeat.Entry, counts *rollup.Writer) (end func()) {
	life, stop := context.WithCancel(context.WithoutCancel(ctx))
	var kept sync.WaitGroup
	kept.Go(func() { entry.Run(life) })
	kept.Go(func() { counts.Run(life) })
	release := context.AfterFunc(ctx, entry.Drain)
	return func() {
		release()
		stop()
		dbpool.Within(2*time.Second, kept.Wait)
	}
}

// listen wakes the worker and its relay for what other processes tell.
func (w *Worker) listen(ctx context.Context, own *pgxpool.Pool, tell func(ctx context.Context, kind string) error, entry *heartbeat.Entry) (wait func()) {
	wake := map[string]func(){store.KindJobs: w.engine.Load().Wake, store.KindRedrives: w.engine.Load().WakeRedrives}
	if w.relay != nil {
		wake[store.KindEvents] = w.relay.wake
	}
	l, wait := dbpool.Listen(ctx, own, listen.Config{Store: w.store, Logger: w.log, Send: tell, Wake: wake, Settled: entry.Hold})
	w.listener.Store(l)
	return wait
}

func (w *Worker) engineConfig(own *pgxpool.Pool, events *listen.Throttle) engine.Config {
	cfg := engine.Config{
		Store: w.store, Pool: own, Connections: dbpool.Taken(own, !w.cfg.PollOnly), Logger: w.cfg.Logger, ID: w.cfg.ID,
		Concurrency: w.cfg.Concurrency, BatchSize: w.cfg.BatchSize, BatchMost: w.cfg.batchMost, LowShare: w.cfg.LowPriorityShare,
		PollInterval: w.cfg.PollInterval, Lease: w.cfg.Lease, RecoveryInterval: w.cfg.RecoveryInterval,
		ShutdownTimeout: w.cfg.ShutdownTimeout, Retention: w.cfg.Retention, EventRetention: w.cfg.EventRetention,
		ParkedRetention: w.cfg.ParkedRetention,
		Events:          w.cfg.RecordEvents, Deliver: w.deliver, Decide: w.decide, Limits: newLimits(w.cfg.RateLimits),
		GivenUp: ErrLeaseLost, Clean: cleanError, Random: rand.Float64,
		Pauses: breaker.Pauses{First: w.cfg.firstPause, Max: max(breaker.Usual.Max, w.cfg.firstPause)},
		Clock:  w.cfg.clock,
	}
	if w.cfg.Archive != nil {
		cfg.Archive = w.cfg.Archive.take
	}
	cfg.Recorded = events.Trigger
	if w.relay != nil {
		cfg.Recorded = w.relay.wake
	}
	for channel, p := range w.cfg.Providers {
		cfg.Lanes = append(cfg.Lanes, engine.LaneConfig{
			Channel: string(channel), Timeout: p.Timeout, Outlasts: p.Timeout > w.cfg.Lease-LeaseMargin,
			Concurrency: p.Concurrency, RatePerSecond: p.RatePerSecond, RateShared: p.RateShared,
		})
	}
	slices.SortFunc(cfg.Lanes, func(a, b engine.LaneConfig) int { return cmp.Compare(a.Channel, b.Channel) })
	return cfg
}

func (w *Worker) decide(j *engine.Job, r engine.Result) engine.Decision {
	return w.cfg.Retry.decide(j, r, j.Tried(time.Now()), rand.Float64())
}

// rehearse is decide where no time passes: as if each attempt had come after its delay.
func (w *Worker) rehearse(j *engine.Job, r engine.Result) engine.Decision {
	var tried time.Duration
	for n := 1; n < int(j.AttemptCount); n++ {
		tried += w.cfg.Retry.Delay(n, 0.5)
	}
	d := w.cfg.Retry.decide(j, r, tried, 0.5)
	if d.Retry {
		d.Delay = max(time.Millisecond, min(r.RetryAfter, maxRetryAfter))
	}
	return d
}

// deliver makes one attempt with the channel's provider.
func (w *Worker) deliver(ctx context.Context, j *engine.Job) engine.Result {
	receipt, err := w.cfg.Providers[Channel(j.Channel)].Provider.Deliver(ctx, Delivery{
		Key: j.ID, Attempt: int(j.AttemptCount), FirstAttemptAt: j.FirstAttemptAt.UTC(), Tenant: j.Tenant,
		Recipient: j.Recipient, Channel: Channel(j.Channel), Payload: j.Payload,
		TraceContext: j.TraceContext,
	})
	if err == nil {
		return engine.Result{Class: engine.ClassSent, ProviderID: cut(cleanError(receipt.ProviderID), 255)}
	}
	r := engine.Result{Class: engine.Class(classOf(err)), Error: cleanError(err.Error())}
	var marked *deliveryError
	switch {
	case errors.As(err, &marked):
		r.AsksForLess = marked.asksForLess
	case IsUnavailable(err):
		r.Class = engine.ClassUnavailable
	case ctx.Err() != nil && !IsNotSent(err) && !IsRejected(err):
		r.Class = engine.ClassTimeout // whether the request went out, nobody said
	}
	r.RetryAfter, _ = RetryDelay(err)
	return r
}

// WorkerStats is what a worker has done since it started, and what it holds.
type WorkerStats struct {
	Claimed, Sent, Retried int64
	Failed, DeadLettered   int64
	Released               int64 // handed back with the attempt refunded: at a stop, or with the provider in doubt
	Deferred               int64 // sent back by a rate limit
	LeaseLost              int64 // what was told too late: another worker had the job
	Recovered              int64 // expired claims of other workers
	// Waiting jobs are claimed and not started; Unrecorded ones have an outcome that is not written yet.
	Waiting, Running, Unrecorded int
	// PolledAt is when the worker last looked for due jobs, or had no room for any. One that is alive and has its database
	// keeps it within a poll interval and the time of a claim. Zero before the first.
	PolledAt time.Time
	// Draining tells that the worker has been told to stop.
	Draining bool
	// Listening tells that the worker hears what other processes have scheduled, as far as it knows. Without it, it polls.
	Listening bool
	// Doubted tells of each channel whether its provider is in doubt: it fails for one notification after the other, and is left alone
	// but for a try after each pause.
	Doubted map[Channel]bool
	// Deliveries tells of each channel how its deliveries ended.
	Deliveries map[Channel]DeliveryCounts
	// Relay is that of the worker's relay; zero without a Publisher.
	Relay RelayStats
}

// DeliveryCounts are how a worker's deliveries of one channel ended. What ended without a delivery, by expiry say, is not among them.
type DeliveryCounts struct {
	Sent, Retried, Failed, DeadLettered int64
	// LateSeconds is how long after their due times they started, all together.
	LateSeconds float64
}

// Stats reads counters. It does not ask the database.
func (w *Worker) Stats() WorkerStats {
	stats := WorkerStats{Draining: w.stopped.Load()}
	if l := w.listener.Load(); l != nil {
		stats.Listening = l.Listening()
	}
	if w.relay != nil {
		stats.Relay = w.relay.Stats()
		stats.Relay.Listening = stats.Listening
	}
	e := w.engine.Load()
	if e == nil {
		return stats
	}
	c := e.Counts()
	stats.Claimed, stats.Sent, stats.Retried, stats.Failed, stats.DeadLettered = c.Claimed, c.Sent, c.Retried, c.Failed, c.DeadLettered
	stats.Released, stats.Deferred, stats.LeaseLost, stats.Recovered = c.Released, c.Deferred, c.LeaseLost, c.Recovered
	stats.Waiting, stats.Running, stats.Unrecorded, stats.PolledAt = c.Waiting, c.Running, c.Unrecorded, c.PolledAt
	stats.Doubted = make(map[Channel]bool, len(c.Doubted))
	for channel, doubted := range c.Doubted {
		stats.Doubted[Channel(channel)] = doubted
	}
	stats.Deliveries = make(map[Channel]DeliveryCounts, len(c.Deliveries))
	for channel, d := range c.Deliveries {
		stats.Deliveries[Channel(channel)] = DeliveryCounts{d.Sent, d.Retried, d.Failed, d.DeadLettered, d.Late}
	}
	return stats
}

//go:build linux

package main

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"io"
	"log/slog"
	"os"
	"os/exec"
	"path/filepath"
	"slices"
	"sync"
	"time"

	"github.com/notifyq/notifyq"
	"github.com/notifyq/notifyq/internal/test/binaries"
	"github.com/notifyq/notifyq/internal/test/faultproxy"
)

// Process settings. They are short so that many faults fit into one run.
const (
	lease            = 6 * time.Second
	providerTimeout  = 2 * time.Second
	recoveryInterval = 500 * time.Millisecond
	pollInterval     = 200 * time.Millisecond
	webhookTimeout   = 2 * time.Second
	shutdownTimeout  = 3 * time.Second
	retryBase        = 250 * time.Millisecond
	retryMax         = time.Second
	limitMax         = 5
	limitWindow      = 3 * time.Second
	poolSize         = 4
	// A worker opens three connections besides its pool, and two for its relay.
	ownConnections = 5
)

// config describes a run.
type config struct {
	Transport string // the value of -forward

	Seed    uint64
	Faults  int
	Jobs    int
	For     time.Duration // over which jobs and faults are spread
	Settle  time.Duration // time allowed for the queue to drain
	Workers int

	// Features adds the scenarios of the booking day, tenants and users to the usual requests.
	Features bool

	// Failovers is the number of additional faults that involve a synchronous standby. With 0, no standby is started.
	Failovers int

	// CallTimeout is the provider timeout of the worker processes. The default is providerTimeout.
	CallTimeout time.Duration

	// Lease is the lease of the worker processes. The default is lease, which the checks of a whole run assume.
	Lease time.Duration

	// Timed enforces the time limits on recovery, which need a quiet machine. Otherwise a run only requires that it happens.
	Timed bool

	// A Calm run has only provider faults: the incident in Day, or one always-failing job in every Poison jobs.
	Calm   bool
	Day    day
	Poison int
	Takes  time.Duration // the provider's response time
	Ages   time.Duration // how far pending jobs are backdated during the Day

	// Binaries is a directory of prebuilt binaries. If it is empty, the run builds them.
	Binaries string

	Out   io.Writer
	Every time.Duration // interval between progress lines
}

// system holds the components of a run.
type system struct {
	cfg      config
	folder   string
	server   *server
	gateway  *gateway
	primary  *primaryProvider // only on the failover day
	receiver *receiver
	api      *process
	workers  []*process
	rogue    *rogue
	links    []*faultproxy.Proxy
	callers  *callers
	stops    []stop   // by scenario
	tenancy  *tenancy // nil without Features
	members  []member // the users; nil without Features
	history  history
	unwatch  context.CancelFunc // stops history.pulse
	baseline map[*process]usage
	closing  sync.Once

	mu        sync.Mutex
	inflicted map[kind]int
	problems  []string
	comebacks []resumed
}

func newSystem(cfg config) *system { return &system{cfg: cfg, inflicted: map[kind]int{}} }

// run performs a run and returns its report. An error means that the harness failed.
func run(ctx context.Context, cfg config) (_ *report, err error) {
	s := newSystem(cfg)
	r := &report{}
	defer func() { s.leave(ctx.Err() == nil && (err != nil || len(r.Violations) > 0)) }()

	if err := s.assemble(ctx); err != nil {
		return nil, err
	}

	s.say("%d jobs and %d faults over %v, seed %d", cfg.Jobs, cfg.Faults+cfg.Failovers, cfg.For, cfg.Seed)
	finished := s.progress(ctx)
	s.work(ctx)

	if cfg.Poison > 0 {
		s.trickle(ctx)
	}

	if cfg.Features {
		if err := s.liftQuota(ctx, r); err != nil {
			s.problem("lift the quota: %v", err)
		}
	}

	settled := s.settle(ctx)
	finished()

	if ctx.Err() != nil {
		return nil, ctx.Err()
	}

	if !settled {
		r.violate("drain", "the queue did not drain within %v: %s", cfg.Settle, s.standing(ctx))
	}

	s.checkUsage(ctx, r)
	s.stopAll()
	s.checkGone(ctx, r)
	return r, s.account(ctx, r)
}

// leave stops all components and deletes their files. It keeps the logs if they are wanted.
func (s *system) leave(wanted bool) {
	s.close()
	if s.folder == "" {
		return
	}

	if wanted && s.api != nil {
		s.say("process logs are saved in %s", s.logs())
		_ = os.RemoveAll(s.binaries())
		return
	}

	_ = os.RemoveAll(s.folder)
}

func (s *system) logs() string     { return filepath.Join(s.folder, "logs") }
func (s *system) binaries() string { return filepath.Join(s.folder, "bin") }

func (s *system) say(format string, args ...any) { fmt.Fprintf(s.cfg.Out, format+"\n", args...) }

func (s *system) assemble(ctx context.Context) (err error) {
	s.folder, err = os.MkdirTemp("", "notifyq-faults-")
	if err != nil {
		return err
	}

	if err = errors.Join(os.Mkdir(s.logs(), 0o700), os.Mkdir(s.binaries(), 0o700), s.writeTemplates()); err != nil {
		return err
	}

	if s.cfg.Binaries == "" {
		s.cfg.Binaries = s.binaries()
		if err = binaries.Build(ctx, s.cfg.Binaries); err != nil {
			return err
		}
	}

	watching, unwatch := context.WithCancel(context.WithoutCancel(ctx))
	s.unwatch = unwatch
	go s.history.pulse(watching)

	s.server, err = startServer(ctx)
	if err != nil {
		return err
	}

	s.gateway, err = newGateway(ctx, s.cfg.Seed)
	if err != nil {
		return err
	}

	if s.cfg.Day == failingOver {
		s.primary, err = newPrimaryProvider(ctx, s.gateway)
		if err != nil {
			return err
		}
	}

	s.receiver, err = newReceiver(ctx, s.cfg.Seed, s.gateway.wish)
	if err != nil {
		return err
	}

	if err = s.migrate(ctx); err != nil {
		return err
	}

	if s.cfg.Failovers > 0 {
		if err = s.server.addStandby(ctx); err != nil {
			return err
		}
	}

	s.api, err = s.newProcess(ctx, "api", "notifyq-api")
	if err != nil {
		return err
	}

	if err = s.api.start(ctx); err != nil {
		return err
	}

	for i := range s.cfg.Workers {
		worker, err := s.newProcess(ctx, fmt.Sprintf("worker-%d", i+1), "notifyq-worker")
		if err != nil {
			return err
		}

		s.workers = append(s.workers, worker)
		if err := worker.start(ctx); err != nil {
			return err
		}
	}

	if err = s.startRogue(ctx); err != nil {
		return err
	}
	if err = s.addCallers(ctx); err != nil {
		return err
	}

	return s.measureBaseline(ctx)
}

func (s *system) addCallers(ctx context.Context) error {
	s.callers = newCallers(s.cfg.Seed, s.cfg.Jobs, s.cfg.For, s.api.base)
	s.callers.library = s.rogue.schedule
	s.callers.history = &s.history
	if s.cfg.Failovers > 0 {
		s.callers.hurry()
	}
	if s.cfg.Calm {
		s.soften()
	}

	if !s.cfg.Features {
		return nil
	}

	const scenarioShare = 20
	s.callers.features = true
	s.addScenarios(s.cfg.Jobs / scenarioShare / batchSize * batchSize)

	if err := s.addTenants(ctx); err != nil {
		return err
	}

	return s.addUsers(ctx)
}

// soften turns off the random failures, so that only the provider incident remains.
func (s *system) soften() {
	s.callers.plain = true
	s.callers.routed = s.primary != nil
	s.gateway.takes = s.cfg.Takes
	if s.cfg.Day == mixed {
		s.callers.campaign = (s.cfg.Jobs + 1) / 2
		s.gateway.takes = mixedLatency
	}
	if s.cfg.Day == booking {
		s.addScenarios(s.cfg.Jobs)
	}

	if n := uint64(s.cfg.Poison); n > 0 {
		s.gateway.poisoned = func(wish uint64) bool { return wish < uint64(s.cfg.Jobs) && wish%n == n-1 }
	}

	s.gateway.temper.calm()
	s.receiver.temper.calm()
}

// retries returns the retry delays. A calm run uses the defaults, because shorter delays would exhaust a job's attempts
// before the circuit opens. The booking day expects jobs to fail.
func (c config) retries() (base, most time.Duration) {
	if c.Calm && c.Day != booking {
		return notifyq.DefaultBaseRetryDelay, notifyq.DefaultMaxRetryDelay
	}
	return retryBase, retryMax
}

func (s *system) migrate(ctx context.Context) error {
	command := exec.CommandContext(ctx, filepath.Join(s.cfg.Binaries, "notifyq-api"), "migrate", "up")
	command.Env = []string{"DATABASE_URL=" + urlAt(s.server.address())}
	if out, err := command.CombinedOutput(); err != nil {
		return fmt.Errorf("migrate: %w\n%s", err, out)
	}
	return nil
}

func (s *system) newLink(ctx context.Context) (*faultproxy.Proxy, error) {
	l, err := faultproxy.Start(ctx, s.server.address())
	if err == nil {
		s.links = append(s.links, l)
	}
	return l, err
}

func (s *system) newProcess(ctx context.Context, name, binary string) (*process, error) {
	l, err := s.newLink(ctx)
	if err != nil {
		return nil, err
	}

	log, err := newJournal(filepath.Join(s.logs(), name+".log"))
	if err != nil {
		return nil, err
	}

	milliseconds := func(d time.Duration) int64 { return d.Milliseconds() }
	base, most := s.cfg.retries()
	return &process{
		name:    name,
		path:    filepath.Join(s.cfg.Binaries, binary),
		link:    l,
		history: &s.history,
		journal: log,
		environ: append([]string{
			"DATABASE_URL=" + urlAt(l.Addr()), fmt.Sprintf("DATABASE_POOL_MAX=%d", poolSize), "PORT=0", "LOG_LEVEL=info", "API_KEYS=none",
			"PROVIDER=http", "PROVIDER_URL=" + s.gateway.url + "/" + name,
			fmt.Sprintf("PROVIDER_TIMEOUT_MS=%d", milliseconds(cmp.Or(s.cfg.CallTimeout, providerTimeout))),
			fmt.Sprintf("JOB_VISIBILITY_TIMEOUT_SECONDS=%d", int(cmp.Or(s.cfg.Lease, lease).Seconds())),
			fmt.Sprintf("RECOVERY_INTERVAL_MS=%d", milliseconds(recoveryInterval)),
			fmt.Sprintf("WORKER_POLL_INTERVAL_MS=%d", milliseconds(pollInterval)),
			fmt.Sprintf("WORKER_SHUTDOWN_TIMEOUT_MS=%d", milliseconds(shutdownTimeout)),
			"WORKER_CONCURRENCY=30", "WORKER_BATCH_SIZE=200",
			"WEBHOOK_JOB_BACKOFF=true",
			fmt.Sprintf("BASE_RETRY_DELAY_MS=%d", milliseconds(base)), fmt.Sprintf("MAX_RETRY_DELAY_MS=%d", milliseconds(most)),
			fmt.Sprintf("RATE_LIMIT_MAX=%d", limitMax), fmt.Sprintf("RATE_LIMIT_WINDOW_SECONDS=%d", int(limitWindow.Seconds())),
			"WEBHOOK_URL=" + s.receiver.url, "WEBHOOK_SECRET=" + s.receiver.secret, "WEBHOOK_ALLOW_CIDRS=127.0.0.0/8",
			fmt.Sprintf("WEBHOOK_POLL_INTERVAL_MS=%d", milliseconds(pollInterval)),
			fmt.Sprintf("WEBHOOK_TIMEOUT_MS=%d", milliseconds(webhookTimeout)), "WEBHOOK_MAX_ATTEMPTS=1000",
		}, slices.Concat(s.routeSettings(name), s.tenantSettings(), s.userSettings())...),
	}, nil
}

func (s *system) startRogue(ctx context.Context) error {
	l, err := s.newLink(ctx)
	if err != nil {
		return err
	}

	log, err := newJournal(filepath.Join(s.logs(), rogueName+".log"))
	if err != nil {
		return err
	}

	s.rogue = &rogue{
		gateway: s.gateway,
		link:    l,
		history: &s.history,
		journal: log,
		log:     slog.New(slog.NewJSONHandler(log, nil)),
	}

	s.rogue.retry.BaseDelay, s.rogue.retry.MaxDelay = s.cfg.retries()
	if s.primary != nil {
		s.rogue.without = routedChannel
	}

	return s.rogue.start(ctx)
}

// processes returns the API and the workers.
func (s *system) processes() []*process { return append([]*process{s.api}, s.workers...) }

// work injects the planned faults while the callers run.
func (s *system) work(ctx context.Context) {
	var all sync.WaitGroup
	began := time.Now()
	for _, f := range s.cfg.plan() {
		all.Go(func() {
			pause(ctx, time.Until(began.Add(f.At)))
			if ctx.Err() != nil {
				return
			}

			if err := s.inflict(ctx, f); err != nil && ctx.Err() == nil {
				s.problem("%s: %v", f, err)
			}

			s.mu.Lock()
			defer s.mu.Unlock()

			s.inflicted[f.Kind]++
		})
	}

	calling, done := context.WithCancel(ctx)
	all.Go(func() {
		defer done()
		s.callers.work(ctx)
	})

	if s.cfg.Features {
		all.Go(func() { s.callers.every(calling, pollInterval, s.sendReports) })
		all.Go(func() { s.sendNotices(ctx) })
	}

	all.Wait()
	for _, l := range s.links {
		l.DropCommits(0, "")
	}
}

func (s *system) problem(format string, args ...any) {
	s.mu.Lock()
	defer s.mu.Unlock()
	s.problems = append(s.problems, fmt.Sprintf(format, args...))
}

// backlog counts the jobs that are due within an hour or claimed, and the unpublished events.
// Unanswered jobs wait, possibly for longer, until another job succeeds.
type backlog struct{ Pending, Unanswered, Processing, Events int }

func (s *system) backlog(ctx context.Context) (b backlog, err error) {
	err = s.server.admin.QueryRow(ctx, `
		select (select count(*) from notifyq.notification_queue where status = 0 and next_attempt_at < now() + interval '1 hour'),
		       (select count(*) from notifyq.notification_queue where status = 0 and resume_on <> '' and next_attempt_at > now()),
		       (select count(*) from notifyq.notification_queue where status = 1),
		       (select count(*) from notifyq.outbox_events where published_at is null and parked_at is null)`).
		Scan(&b.Pending, &b.Unanswered, &b.Processing, &b.Events)
	return b, err
}

// settle waits until there is nothing to do. It supplies the successes that bring unanswered jobs forward.
func (s *system) settle(ctx context.Context) bool {
	deadline := time.Now().Add(s.cfg.Settle)
	for ctx.Err() == nil && time.Now().Before(deadline) {
		switch left, err := s.backlog(ctx); {
		case err != nil, s.callers.scenarios > 0 && s.skipBackoff(ctx), s.cfg.Features && s.retryTenantEvents(ctx):
		case left == backlog{}:
			return true
		case left.Unanswered > 0 && left.Processing == 0:
			s.callers.oneMore(ctx)
		}
		pause(ctx, 250*time.Millisecond)
	}

	return false
}

// skipBackoff ends the retry delays that follow repeated unanswered calls, which can last a day. It reports whether any
// such job may remain.
func (s *system) skipBackoff(ctx context.Context) bool {
	tag, err := s.server.admin.Exec(ctx, `
		update notifyq.notification_queue set next_attempt_at = least(next_attempt_at, now())
		 where status = 0 and unanswered > 1 and isfinite(next_attempt_at)`)
	return err != nil || tag.RowsAffected() > 0
}

// standing describes the run's progress in one line.
func (s *system) standing(ctx context.Context) string {
	inflicted := 0
	s.mu.Lock()

	for _, n := range s.inflicted {
		inflicted += n
	}
	s.mu.Unlock()

	text := fmt.Sprintf("%d of %d jobs accepted, %d of %d faults, %d provider calls",
		s.callers.accepted.Load(), s.cfg.Jobs, inflicted, s.cfg.Faults+s.cfg.Failovers, s.gateway.count())
	ctx, cancel := context.WithTimeout(ctx, time.Second)
	defer cancel()

	left, err := s.backlog(ctx)
	if err != nil {
		return text + "; the database is unavailable"
	}

	return fmt.Sprintf("%s; %d pending, %d processing, %d events to publish", text, left.Pending, left.Processing, left.Events)
}

// progress prints a line periodically until the returned function is called.
func (s *system) progress(ctx context.Context) (finished func()) {
	ctx, cancel := context.WithCancel(ctx)
	began := time.Now()
	var done sync.WaitGroup
	done.Go(func() {
		for pause(ctx, s.cfg.Every); ctx.Err() == nil; pause(ctx, s.cfg.Every) {
			s.say("%6.0fs %s", time.Since(began).Seconds(), s.standing(ctx))
		}
	})

	return func() {
		cancel()
		done.Wait()
	}
}

// stopAll shuts down all processes gracefully.
func (s *system) stopAll() {
	var all sync.WaitGroup
	for _, p := range s.processes() {
		all.Go(p.stop)
	}
	all.Go(s.rogue.quit)
	all.Wait()
}

// close stops every component that has been started.
func (s *system) close() { s.closing.Do(s.takeDown) }

func (s *system) takeDown() {
	if s.unwatch != nil {
		s.unwatch()
	}

	var all sync.WaitGroup
	for _, p := range append(s.workers, s.api) {
		if p != nil {
			all.Go(p.abandon)
		}
	}

	all.Wait()
	if s.rogue != nil {
		s.rogue.quit()
	}

	for _, l := range s.links {
		l.Close()
	}

	if s.gateway != nil {
		s.gateway.door.close()
	}
	if s.primary != nil {
		s.primary.door.close()
	}
	if s.receiver != nil {
		_ = s.receiver.server.Close()
	}

	if s.tenancy != nil {
		for _, r := range s.tenancy.receivers {
			_ = r.server.Close()
		}
	}

	if s.server != nil {
		s.server.close()
	}
}

var errViolated = errors.New("guarantees were violated")

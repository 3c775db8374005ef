// Package health serves the health checks of both binaries.
//
//	/livez    200 while the process responds; restart it otherwise
//	/readyz   200 if the database is writable, the schema is compatible, the loops are running, the categories are
//	          stored and the process is not shutting down; otherwise 503 with the failed checks. With a replica, 200 while
//	          either server responds, with the degraded checks in the body
//	/health   the database check only, in the Terminus format
//
// Failed checks recover automatically. Concurrent requests share one database query, at most once per second. A request
// waits up to 1.5 s and then returns the previous result. A busy database counts as unavailable only after 5 s without
// a response.
package health

import (
	"context"
	"log/slog"
	"slices"
	"strings"
	"sync"
	"sync/atomic"
	"time"

	"github.com/notifyq/notifyq/internal/store/schema"
)

const (
	// Timeout is how long a probe waits for the database.
	Timeout = 1500 * time.Millisecond
	// resultTTL is how long a result is cached.
	resultTTL = time.Second
)

// Names of the checks of /readyz.
const (
	CheckDatabase = "database"
	CheckSchema   = "schema"
	CheckReplica  = "replica"
	CheckLoops    = "loops"
	CheckDraining = "draining"

	CheckCategories = "categories"
)

// Config requires Database.
type Config struct {
	Database Server

	// Replica, if set, serves reads. The process is ready if either server is available.
	Replica Server

	// Schema is the schema to check. Default "notifyq".
	Schema string

	// Beating reports whether the process's background loops are alive. Nil if it has none.
	Beating func() bool

	// Declared reports whether the categories of the process's file are stored. Nil if it has none.
	Declared func() bool

	// MigrateCommand is the command that the log suggests for a missing or outdated schema.
	MigrateCommand string

	// Note is an informational message for /readyz. It does not affect readiness.
	Note string

	// Logger records readiness changes. Nil disables logging.
	Logger *slog.Logger
}

// Checker runs the process's health checks.
type Checker struct {
	cfg      Config
	draining atomic.Bool
	primary  cachedCheck
	replica  *cachedCheck // nil without a replica

	mu            sync.Mutex
	loggedFailing string // failing checks as last logged
	hasLogged     bool
}

// New returns a Checker without querying the database.
func New(cfg Config) *Checker {
	if cfg.Schema == "" {
		cfg.Schema = schema.Default
	}
	if cfg.Logger == nil {
		cfg.Logger = slog.New(slog.DiscardHandler)
	}

	database := &server{Server: cfg.Database, schema: cfg.Schema}
	c := &Checker{cfg: cfg, primary: newCachedCheck(database.check)}
	if cfg.Replica.Pool != nil {
		replica := &server{Server: cfg.Replica, schema: cfg.Schema, isReplica: true}
		c.replica = new(newCachedCheck(replica.check))
	}
	return c
}

// Drain marks the process as permanently unready at the start of a graceful shutdown.
func (c *Checker) Drain() { c.draining.Store(true) }

// state is the result that /readyz reports.
type state struct {
	failing   []string // names of the checks that fail, none if the process is ready
	impaired  []string // failing checks that do not affect readiness
	reasons   []string
	schemaErr *schema.Error // the primary's schema error, if any
}

func (s *state) fail(check, reason string) {
	s.failing = append(s.failing, check)
	s.reasons = append(s.reasons, reason)
}

func (s *state) impair(check, reason string) {
	s.impaired = append(s.impaired, check)
	s.reasons = append(s.reasons, reason)
}

func (s *state) reason() string { return strings.Join(s.reasons, "; ") }

// runChecks runs the checks and logs any change.
func (c *Checker) runChecks(ctx context.Context) state {
	database, replica, completed := c.checkServers(ctx)

	var result state
	fail := result.fail

	// With a working replica, the process can still serve reads, so it stays in the load balancer.
	if replica.ready {
		fail = result.impair
	}

	switch {
	case !database.up:
		fail(CheckDatabase, database.reason)
	case !database.ready:
		fail(CheckSchema, database.reason)
		result.schemaErr = database.schemaErr
	}

	if c.replica != nil && !replica.ready {
		result.impair(CheckReplica, "replica: "+replica.reason)
	}
	if c.cfg.Beating != nil && !c.cfg.Beating() {
		result.fail(CheckLoops, "the worker has not polled for jobs recently")
	}
	if c.cfg.Declared != nil && !c.cfg.Declared() {
		result.fail(CheckCategories, "the entries of CATEGORIES_FILE are not stored yet")
	}
	if c.draining.Load() {
		result.fail(CheckDraining, "the process is shutting down")
	}
	if completed {
		c.logChange(result)
	}

	return result
}

// checkServers checks both servers concurrently, so that their timeouts do not add up.
func (c *Checker) checkServers(ctx context.Context) (database, replica checkResult, completed bool) {
	var wg sync.WaitGroup
	if c.replica != nil {
		wg.Go(func() { replica, _ = c.replica.get(ctx) })
	}

	database, completed = c.primary.get(ctx)
	wg.Wait()
	return database, replica, completed
}

// logChange logs a readiness change, except during shutdown, which the worker logs in more detail.
func (c *Checker) logChange(result state) {
	c.mu.Lock()
	defer c.mu.Unlock()

	current := strings.Join(slices.Concat(result.failing, result.impaired), ",")
	starting := !c.hasLogged && current == CheckLoops // expected before the worker's first poll
	unchanged := c.hasLogged && current == c.loggedFailing
	if c.draining.Load() || starting || unchanged {
		return
	}

	c.hasLogged = true
	c.loggedFailing = current

	attrs := []any{"failing", result.failing, "reason", result.reason()}
	if len(result.impaired) > 0 {
		attrs = append(attrs, "impaired", result.impaired)
	}

	switch {
	case current == "":
		c.cfg.Logger.Info("health.ready")
	case len(result.failing) == 0:
		c.cfg.Logger.Warn("health.ready", "impaired", result.impaired, "reason", result.reason())
	case result.schemaErr != nil && slices.Contains(result.failing, CheckSchema) && c.cfg.MigrateCommand != "":
		c.cfg.Logger.Error("health.not_ready", append(attrs, "run", result.schemaErr.Command(c.cfg.MigrateCommand))...)
	default:
		c.cfg.Logger.Error("health.not_ready", attrs...)
	}
}

// AwaitReady waits until the process is ready. It returns false if ctx ends first.
func (c *Checker) AwaitReady(ctx context.Context) bool {
	ticker := time.NewTicker(10 * time.Millisecond) // cheap, because the database check is cached
	defer ticker.Stop()

	for len(c.runChecks(ctx).failing) > 0 {
		select {
		case <-ctx.Done():
			return false
		case <-ticker.C:
		}
	}

	return ctx.Err() == nil
}

// watchInterval is the time between Watch's checks.
const watchInterval = 5 * time.Second

// Watch runs the checks until ctx is done, so that outages and recoveries are logged even without probes.
func (c *Checker) Watch(ctx context.Context) {
	ticker := time.NewTicker(watchInterval)
	defer ticker.Stop()

	for {
		c.runChecks(ctx)
		select {
		case <-ctx.Done():
			return
		case <-ticker.C:
		}
	}
}

// Package health serves the health checks of both binaries.
//
//	/livez    200 while the process responds; restart it otherwise
//	/readyz   200 if the database is writable, the schema is compatible, the loops are running and the process is not
//	          shutting down; otherwise 503 with the failed checks. With a replica, 200 while either server responds,
//	          with the degraded checks in the body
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
	// keptFor is how long its answer holds.
	keptFor = time.Second
)

// Names of the checks of /readyz.
const (
	CheckDatabase = "database"
	CheckSchema   = "schema"
	CheckReplica  = "replica"
	CheckLoops    = "loops"
	CheckDraining = "draining"
)

// Config needs a Database.
type Config struct {
	Database Server
	// Replica, if set, answers reads. The process is ready with either.
	Replica Server
	// Schema is the one to look for. Default "notifyq".
	Schema string
	// Beating reports whether the loops of this process work. Nil means that there are none.
	Beating func() bool
	// MigrateCommand is what the log tells to run where the schema is missing or too old.
	MigrateCommand string
	// Note is something that whoever reads /readyz should know, though it keeps nothing from being ready.
	Note string
	// Logger is told when readiness changes. Nil is silent.
	Logger *slog.Logger
}

// Checker knows how the process is.
type Checker struct {
	cfg      Config
	draining atomic.Bool
	look     look
	replica  *look // nil without

	mu      sync.Mutex
	failing string // of the last readiness that was logged
	known   bool
}

// New asks nothing yet.
func New(cfg Config) *Checker {
	if cfg.Schema == "" {
		cfg.Schema = schema.Default
	}
	if cfg.Logger == nil {
		cfg.Logger = slog.New(slog.DiscardHandler)
	}
	database := &server{Server: cfg.Database, schema: cfg.Schema}
	c := &Checker{cfg: cfg, look: newLook(database.ask)}
	if cfg.Replica.Pool != nil {
		replica := &server{Server: cfg.Replica, schema: cfg.Schema, reads: true}
		look := newLook(replica.ask)
		c.replica = &look
	}
	return c
}

// Drain makes the process unready for good: it is on its way out.
func (c *Checker) Drain() { c.draining.Store(true) }

// state is what /readyz tells.
type state struct {
	failing  []string // names of the checks that fail, none if the process is ready
	impaired []string // of those that fail and leave it something to do
	reasons  []string
	unfit    *schema.Error // of the primary's schema, if that is the matter
}

func (s *state) fail(check, reason string) {
	s.failing, s.reasons = append(s.failing, check), append(s.reasons, reason)
}

func (s *state) impair(check, reason string) {
	s.impaired, s.reasons = append(s.impaired, check), append(s.reasons, reason)
}

func (s *state) reason() string { return strings.Join(s.reasons, "; ") }

// state looks, and logs what is new.
func (c *Checker) state(ctx context.Context) (s state) {
	database, replica, answered := c.servers(ctx)
	fail := s.fail
	if replica.fit { // reads go on, and a balancer must not take them away
		fail = s.impair
	}
	switch {
	case !database.up:
		fail(CheckDatabase, database.reason)
	case !database.fit:
		fail(CheckSchema, database.reason)
		s.unfit = database.unfit
	}
	if c.replica != nil && !replica.fit {
		s.impair(CheckReplica, "replica: "+replica.reason)
	}
	if c.cfg.Beating != nil && !c.cfg.Beating() {
		s.fail(CheckLoops, "the worker has not polled for jobs recently")
	}
	if c.draining.Load() {
		s.fail(CheckDraining, "the process is shutting down")
	}
	if answered {
		c.tell(s)
	}
	return s
}

// servers looks at both at once: a probe waits no longer for two.
func (c *Checker) servers(ctx context.Context) (database, replica found, answered bool) {
	var beside sync.WaitGroup
	if c.replica != nil {
		beside.Go(func() { replica, _ = c.replica.at(ctx) })
	}
	database, answered = c.look.at(ctx)
	beside.Wait()
	return database, replica, answered
}

// tell logs a change. At a stop the worker's own lines say more.
func (c *Checker) tell(s state) {
	c.mu.Lock()
	defer c.mu.Unlock()
	now := strings.Join(append(slices.Clone(s.failing), s.impaired...), ",")
	starting := !c.known && now == CheckLoops // a worker that has not polled yet is no news
	if c.draining.Load() || starting || c.known && now == c.failing {
		return
	}
	c.known, c.failing = true, now
	attrs := []any{"failing", s.failing, "reason", s.reason()}
	if len(s.impaired) > 0 {
		attrs = append(attrs, "impaired", s.impaired)
	}
	switch {
	case now == "":
		c.cfg.Logger.Info("health.ready")
	case len(s.failing) == 0:
		c.cfg.Logger.Warn("health.ready", "impaired", s.impaired, "reason", s.reason())
	case s.unfit != nil && slices.Contains(s.failing, CheckSchema) && c.cfg.MigrateCommand != "":
		c.cfg.Logger.Error("health.not_ready", append(attrs, "run", s.unfit.Command(c.cfg.MigrateCommand))...)
	default:
		c.cfg.Logger.Error("health.not_ready", attrs...)
	}
}

// watchInterval is how often Watch looks.
const watchInterval = 5 * time.Second

// Watch looks until ctx ends, so that the log tells of an outage, and of its end, where nobody probes.
func (c *Checker) Watch(ctx context.Context) {
	tick := time.NewTicker(watchInterval)
	defer tick.Stop()
	for {
		c.state(ctx)
		select {
		case <-ctx.Done():
			return
		case <-tick.C:
		}
	}
}

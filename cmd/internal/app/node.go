package app

import (
	"context"
	"errors"
	"fmt"
	"log/slog"
	"net"
	"net/http"
	"strconv"
	"sync"
	"time"

	"github.com/jackc/pgx/v5/pgxpool"

	"github.com/notifyq/notifyq"
	"github.com/notifyq/notifyq/cmd/internal/provider"
	"github.com/notifyq/notifyq/cmd/internal/settings"
	"github.com/notifyq/notifyq/httpapi"
	"github.com/notifyq/notifyq/internal/postgres/dbpool"
	"github.com/notifyq/notifyq/internal/server/auth"
	"github.com/notifyq/notifyq/internal/server/health"
	"github.com/notifyq/notifyq/internal/server/httpserver"
	"github.com/notifyq/notifyq/internal/server/scrape"
	"github.com/notifyq/notifyq/internal/server/standalone"
	"github.com/notifyq/notifyq/metrics"
	"github.com/notifyq/notifyq/recipients"
)

// probeGrace is what requests that run get when a worker has drained: they are probes and scrapes. With 2 s to write outcomes, 1 s to
// close the worker's own connections and 1 s for the pool's it makes the 5 s that a process needs beside its timeout.
const probeGrace = time.Second

// NodeConfig is what a process does.
type NodeConfig struct {
	// Name is the binary's, as in the command to migrate by.
	Name     string
	Settings settings.Settings
	Logger   *slog.Logger
	// API serves the routes of the API, and not only those of health and metrics.
	API bool
	// Worker delivers.
	Worker bool
}

// Node is a process at work. It owns its pool.
type Node struct {
	cfg     NodeConfig
	log     *slog.Logger
	pool    *pgxpool.Pool
	pools   []*pgxpool.Pool // all that are to be closed
	client  *notifyq.Client
	keys    *auth.Ring // nil without the API
	worker  *worker    // nil without
	health  *health.Checker
	metrics *scrape.Handler
	handler http.Handler
}

// NewNode connects to nothing yet. Close ends a Node that was not run.
func NewNode(ctx context.Context, cfg NodeConfig) (*Node, error) {
	pool, err := openPool(ctx, cfg.Settings, cfg.Name)
	if err != nil {
		return nil, err
	}
	n := &Node{cfg: cfg, log: cfg.Logger, pool: pool, pools: []*pgxpool.Pool{pool}}
	if err := n.assemble(ctx); err != nil {
		n.Close()
		return nil, err
	}
	return n, nil
}

func (n *Node) assemble(ctx context.Context) (err error) {
	s := n.cfg.Settings
	replica, err := n.openReplica(ctx)
	if err != nil {
		return err
	}
	n.client, err = notifyq.NewClient(n.pool, notifyq.ClientConfig{
		Reads:  replica,
		Schema: s.DatabaseSchema, Logger: n.log, MaxAttempts: s.MaxRetries + 1, OnAmbiguous: s.AmbiguousPolicy,
		TraceContext: traceContext, Payloads: provider.Checks(s), RecipientKey: recipientKey(s),
	})
	if err != nil {
		return err
	}
	database, err := n.probed(ctx, n.pool)
	if err != nil {
		return err
	}
	checks := health.Config{
		Database: database, Schema: s.DatabaseSchema, Logger: n.log, MigrateCommand: n.cfg.Name + " migrate up",
	}
	if replica != nil {
		if checks.Replica, err = n.probed(ctx, replica); err != nil {
			return err
		}
	}
	n.metrics, err = scrape.New(metrics.Config{Client: n.client, Pool: n.pool, Binary: n.cfg.Name, Logger: n.log})
	if err != nil {
		return err
	}
	if n.cfg.Worker {
		if n.worker, err = newWorker(s, n.pool, n.client, n.metrics.Collector, n.log); err != nil {
			return err
		}
		checks.Beating = n.worker.beating
		if by := s.NamedBy(settings.ProviderMock); by != "" {
			checks.Note = by + "=mock delivers nothing"
			n.log.Warn("worker.delivers_nothing", "provider", settings.ProviderMock)
		}
	}
	n.health = health.New(checks)
	inner, err := n.routes()
	if err != nil {
		return err
	}
	n.handler = n.metrics.InstrumentHandler(withTrace(inner))
	return nil
}

// recipientKey is nil for the library's own. Workers go by the keys that are stored, and call none.
func recipientKey(s settings.Settings) func(notifyq.Channel, string) string {
	aliases := s.RecipientForms == settings.FormsAliases
	if !aliases && s.RecipientForms != settings.FormsTogether {
		return nil
	}
	return recipients.Keys(recipients.Config{Country: s.RecipientCountry, Aliases: aliases})
}

// openReplica is nil for a process that delivers: what that reads is not worth a replica, and -dev has a database of its own.
func (n *Node) openReplica(ctx context.Context) (*pgxpool.Pool, error) {
	s := n.cfg.Settings
	if s.DatabaseReadURL == "" || n.cfg.Worker {
		return nil, nil
	}
	s.DatabaseURL = s.DatabaseReadURL
	pool, err := openPool(ctx, s, n.cfg.Name)
	if err != nil {
		return nil, errors.New("DATABASE_READ_URL: can't be used for a pool")
	}
	n.pools = append(n.pools, pool)
	return pool, nil
}

// probed is how health asks the server of a pool: on one connection of its own.
func (n *Node) probed(ctx context.Context, pool *pgxpool.Pool) (health.Server, error) {
	own, err := dbpool.OwnPool(ctx, pool, 1)
	if err != nil {
		return health.Server{}, err
	}
	n.pools = append(n.pools, own)
	return health.Server{Pool: health.Pool{Pool: pool}, Own: health.Pool{Pool: own}}, nil
}

// routes are those of the API, or of probes and scrapers alone: the mux answers everything else with a 404.
func (n *Node) routes() (http.Handler, error) {
	if !n.cfg.API {
		mux := http.NewServeMux()
		for _, pattern := range []string{"GET /health", "GET /livez", "GET /readyz"} {
			mux.Handle(pattern, n.health)
		}
		mux.Handle("GET /metrics", n.metrics)
		return httpserver.Wrap(n.log, httpserver.Routes(mux)), nil
	}
	s := n.cfg.Settings
	n.keys = newRing(n.pool, s.DatabaseSchema, n.log)
	cfg := standalone.Config{
		Config: httpapi.Config{
			Client: n.client, Channels: s.Channels, RequireReason: s.APIRequireReason, Logger: n.log,
			MaxMemoryBytes: int64(s.APIMemoryMB) << 20, MaxRequests: s.APIMaxConnections / 4 * 3, PoolSize: s.DatabasePoolMax,
		},
		Keys: s.APIKeys, Stored: n.keys, Public: auth.RequireKeys(s.Host, nil) != nil,
		Docs: s.Docs, Console: n.consoleSecret(), Health: n.health, Metrics: n.metrics,
	}
	if s.Demo {
		receiver, err := newReceiver(s, n.pool, n.log)
		if err != nil {
			return nil, err
		}
		cfg.Demo = receiver
	}
	return standalone.New(cfg)
}

// Listen opens the port of the settings.
func (n *Node) Listen(ctx context.Context) (net.Listener, error) {
	s := n.cfg.Settings
	return httpserver.Listen(ctx, net.JoinHostPort(s.Host, strconv.Itoa(s.Port)))
}

// Run works until ctx ends, and then ends in good order. A worker drains while probes are still answered, /readyz with a 503;
// then, and without a worker at once, the port is closed and requests that run are answered. It returns nil after that,
// notifyq.ErrDrainTimeout or, of an API, httpserver.ErrGrace if something had to be cut off, and otherwise why it could not go
// on. It closes ln and the pool.
func (n *Node) Run(ctx context.Context, ln net.Listener) error {
	defer n.Close()
	n.log.InfoContext(ctx, "process.started", "name", n.cfg.Name, "version", Version(), "address", ln.Addr().String(),
		"settings", n.cfg.Settings)
	defer context.AfterFunc(ctx, func() {
		n.health.Drain()
		n.log.InfoContext(ctx, "process.stopping", "name", n.cfg.Name)
	})()

	// Each of the three may fail, and then the others end too.
	work, stopWork := context.WithCancel(ctx)
	defer stopWork()
	serve, stopServing := context.WithCancel(context.WithoutCancel(ctx))
	defer stopServing()
	var beside sync.WaitGroup
	beside.Go(func() { n.metrics.Run(serve) })
	beside.Go(func() { n.health.Watch(serve) })
	var served error
	beside.Go(func() {
		served = n.serve(serve, ln)
		stopWork()
	})
	worked := n.work(work)
	stopServing()
	beside.Wait()
	return errors.Join(worked, served)
}

// work runs the worker, if there is one, until ctx ends.
func (n *Node) work(ctx context.Context) error {
	if n.worker == nil {
		<-ctx.Done()
		return nil
	}
	if err := n.worker.run(ctx, n.cfg.Name+" migrate up"); err != nil {
		return fmt.Errorf("worker: %w", err)
	}
	return nil
}

// serve answers until ctx ends.
func (n *Node) serve(ctx context.Context, ln net.Listener) error {
	cfg := httpserver.Config{
		Listener: ln, Logger: n.log, Grace: httpserver.DefaultGrace, MaxConnections: n.cfg.Settings.APIMaxConnections,
	}
	if !n.cfg.API {
		cfg.Grace = probeGrace
	}
	err := httpserver.Run(ctx, n.handler, cfg)
	if errors.Is(err, httpserver.ErrGrace) && !n.cfg.API {
		// A scrape that was cut off, or a connection that never said anything, which the server takes for a request for
		// its first five seconds. The work was done, and the exit code tells of that.
		n.log.InfoContext(ctx, "process.probes_cut_off", "name", n.cfg.Name)
		return nil
	}
	return err
}

// Close gives the connections back. Run does it by itself.
func (n *Node) Close() {
	if n.worker != nil {
		n.worker.providers.Close()
	}
	closePools(n.pools...)
}

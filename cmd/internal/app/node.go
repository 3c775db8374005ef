package app

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"log/slog"
	"net"
	"net/http"
	"runtime/debug"
	"strconv"
	"sync"
	"time"

	"github.com/jackc/pgx/v5/pgxpool"

	"github.com/notifyq/notifyq"
	"github.com/notifyq/notifyq/cmd/internal/provider"
	"github.com/notifyq/notifyq/cmd/internal/settings"
	"github.com/notifyq/notifyq/httpapi"
	"github.com/notifyq/notifyq/internal/base/timing"
	"github.com/notifyq/notifyq/internal/core"
	"github.com/notifyq/notifyq/internal/postgres/dbpool"
	"github.com/notifyq/notifyq/internal/server/auth"
	"github.com/notifyq/notifyq/internal/server/health"
	"github.com/notifyq/notifyq/internal/server/httpserver"
	"github.com/notifyq/notifyq/internal/server/scrape"
	"github.com/notifyq/notifyq/internal/server/standalone"
	"github.com/notifyq/notifyq/metrics"
	"github.com/notifyq/notifyq/recipients"
	"github.com/notifyq/notifyq/templates"
	"github.com/notifyq/notifyq/users"
)

// probeGrace is how long probes and scrapes may finish after a worker has drained. With 2 s to record outcomes and 1 s
// each to close the worker's connections and the pool, a process needs 5 s beyond its shutdown timeout.
const probeGrace = time.Second

// NodeConfig selects what a process runs.
type NodeConfig struct {
	// Name is the name of the binary.
	Name string

	Settings settings.Settings
	Logger   *slog.Logger

	// API serves the API routes in addition to health and metrics.
	API bool

	// Worker delivers notifications and publishes events.
	Worker bool

	// Development marks the worker as that of -dev.
	Development bool

	// OpenBroker is required for a worker with OUTBOX_BROKER_URL.
	OpenBroker OpenBroker

	// Inbox serves the start page at /, and the messages of the mock provider at /inbox. It needs API and Worker. It also reloads
	// and previews templates.
	Inbox bool

	// BaseURL is the node's own address, for the start page.
	BaseURL string

	// TemporaryDB means that the database is deleted on exit, so the start page may store samples.
	TemporaryDB bool

	// OnReady, if set, is called once, when /readyz first succeeds.
	OnReady func()

	// Margins are zero except in tests.
	Margins timing.Margins
}

// Node is a running API, worker or both. It owns its pools.
type Node struct {
	cfg     NodeConfig
	log     *slog.Logger
	pool    *pgxpool.Pool
	pools   []*pgxpool.Pool // every pool to close
	client  *notifyq.Client
	keys    *auth.Ring // nil without the API
	worker  *worker    // nil without the worker, and if only relays run
	relays  []*relay   // those that run outside the worker
	broker  Broker     // nil without OUTBOX_BROKER_URL
	health  *health.Checker
	metrics *scrape.Handler
	handler http.Handler

	templates *templates.Set // nil without TEMPLATES_DIR
	users     *users.Client  // nil without USERS

	declarer *declarer // nil without the API or CATEGORIES_FILE
}

// NewNode creates a node without connecting to the database. Call Close if Run is never called.
func NewNode(ctx context.Context, cfg NodeConfig) (*Node, error) {
	pool, err := openPool(ctx, primaryURL(cfg.Settings), cfg.Settings.DatabasePoolMax, cfg.Name, cfg.Logger)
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

// assemble creates the node's components, in the order of their dependencies.
func (n *Node) assemble(ctx context.Context) error {
	s := n.cfg.Settings
	replica, err := n.openReplica(ctx)
	if err != nil {
		return err
	}

	if err := n.initClients(replica); err != nil {
		return err
	}

	checks, err := n.healthConfig(ctx, replica)
	if err != nil {
		return err
	}

	n.declarer, err = n.newDeclarer()
	if err != nil {
		return err
	}
	if n.declarer != nil {
		checks.Declared = n.declarer.stored.Load
	}

	n.metrics, err = scrape.New(metrics.Config{Client: n.client, Pool: n.pool, Binary: n.cfg.Name, Logger: n.log})
	if err != nil {
		return err
	}

	if n.cfg.Worker {
		if err := n.initWork(); err != nil {
			return err
		}

		checks.Beating = n.isPolling
		if setting := s.NamedBy(settings.ProviderMock); setting != "" {
			checks.Note = setting + "=mock sends nothing"
			n.log.Warn("worker.delivers_nothing", "provider", settings.ProviderMock)
		}
	}
	n.health = health.New(checks)

	routes, err := n.routes() //nolint:contextcheck // simulated reports outlive this call
	if err != nil {
		return err
	}

	n.handler = n.metrics.InstrumentHandler(withTrace(routes))
	return nil
}

// initWork creates the worker and the relays.
func (n *Node) initWork() error {
	s := n.cfg.Settings
	if !s.OutboxOnly || s.WebhooksOnly {
		attach := func(cfg *notifyq.WorkerConfig) {
			core.Of(cfg).Development = n.cfg.Development
			n.attachHooks(cfg)
		}

		worker, err := newWorker(s, n.pool, n.client, attach, n.metrics.Collector, n.log)
		if err != nil {
			return err
		}
		n.worker = worker
	}

	return n.initRelays()
}

// isPolling reports whether the worker and all relays have polled recently.
func (n *Node) isPolling() bool {
	for _, r := range n.relays {
		if !r.isPolling() {
			return false
		}
	}
	return n.worker == nil || n.worker.isPolling()
}

// initClients loads the templates, and creates the clients for the queue and for users. replica may be nil.
func (n *Node) initClients(replica *pgxpool.Pool) error {
	s := n.cfg.Settings
	webhooks, err := tenantWebhooks(s)
	if err != nil {
		return err
	}
	if webhooks != nil {
		webhooks.Headers = nil // a client with a hook accepts private keys, with which no template can sign
	}

	n.templates, err = loadTemplates(s, n.cfg.Inbox, n.log)
	if err != nil {
		return err
	}

	cfg := notifyq.ClientConfig{
		Reads:          replica,
		Schema:         s.DatabaseSchema,
		Logger:         n.log,
		MaxAttempts:    s.MaxRetries + 1,
		OnAmbiguous:    s.AmbiguousPolicy,
		Channels:       s.Channels,
		PayloadLimits:  s.ForValidation().PayloadLimits(),
		ReportEvents:   s.ReportEvents,
		RestoreEvents:  s.RestoreEvents,
		TraceContext:   traceContext,
		RecipientKey:   recipientKey(s),
		TenantWebhooks: webhooks,
	}
	timing.SetMargins(&cfg, n.cfg.Margins)

	if n.cfg.Inbox && NoSamples(s, n.cfg.TemporaryDB) == "" {
		n.client, err = n.newClientWithSamples(n.withChecks(cfg))
	} else {
		n.client, err = notifyq.NewClient(n.pool, n.withChecks(cfg))
	}
	if err != nil {
		return err
	}

	n.users, err = n.newUsers()
	return err
}

// healthConfig returns the health checks for the database and its replica, which may be nil.
func (n *Node) healthConfig(ctx context.Context, replica *pgxpool.Pool) (health.Config, error) {
	database, err := n.healthServer(ctx, n.pool)
	if err != nil {
		return health.Config{}, err
	}

	cfg := health.Config{
		Database:       database,
		Schema:         n.cfg.Settings.DatabaseSchema,
		Logger:         n.log,
		MigrateCommand: n.cfg.Name + " migrate up",
	}

	if replica != nil {
		cfg.Replica, err = n.healthServer(ctx, replica)
		if err != nil {
			return health.Config{}, err
		}
	}
	return cfg, nil
}

// recipientKey returns nil to select the library's default. Workers use the stored keys.
func recipientKey(s settings.Settings) func(notifyq.Channel, string) string {
	aliases := s.RecipientForms == settings.FormsAliases
	if !aliases && s.RecipientForms != settings.FormsTogether {
		return nil
	}
	return recipients.Keys(recipients.Config{Country: s.RecipientCountry, Aliases: aliases})
}

// openReplica returns nil for a worker, which reads too little to need a replica.
func (n *Node) openReplica(ctx context.Context) (*pgxpool.Pool, error) {
	s := n.cfg.Settings
	if s.DatabaseReadURL == "" || n.cfg.Worker {
		return nil, nil
	}

	pool, err := openPool(ctx, replicaURL(s), s.DatabasePoolMax, n.cfg.Name, n.log)
	if err != nil {
		return nil, err
	}

	n.pools = append(n.pools, pool)
	return pool, nil
}

// healthServer gives the health check a dedicated connection to the pool's server.
func (n *Node) healthServer(ctx context.Context, pool *pgxpool.Pool) (health.Server, error) {
	own, err := dbpool.OwnPool(ctx, pool, 1)
	if err != nil {
		return health.Server{}, err
	}
	n.pools = append(n.pools, own)
	return health.Server{Pool: health.Pool{Pool: pool}, Own: health.Pool{Pool: own}}, nil
}

// routes returns the API's handler, or only health checks and metrics for a worker.
func (n *Node) routes() (http.Handler, error) {
	if n.cfg.API {
		return n.apiRoutes()
	}

	mux := http.NewServeMux()
	mux.Handle("GET /health", n.health)
	mux.Handle("GET /livez", n.health)
	mux.Handle("GET /readyz", n.health)

	if n.cfg.Settings.MetricsPort == nil {
		mux.Handle("GET /metrics", n.metrics)
	}

	return httpserver.Wrap(n.log, httpserver.Routes(mux)), nil
}

func (n *Node) apiRoutes() (http.Handler, error) {
	s := n.cfg.Settings
	n.keys = newKeyRing(n.pool, s.DatabaseSchema, n.log)

	webhooks, err := n.reportsHandler()
	if err != nil {
		return nil, err
	}

	cfg := standalone.Config{
		Config: httpapi.Config{
			Client:         n.client,
			Channels:       s.Channels,
			RequireReason:  s.APIRequireReason,
			Logger:         n.log,
			MaxMemoryBytes: int64(s.APIMemoryMB) << 20,
			MaxRequests:    s.APIMaxConnections / 4 * 3,
			PoolSize:       s.DatabasePoolMax,
		},
		Keys:       s.APIKeys,
		Stored:     n.keys,
		Keyless:    s.Keyless,
		SenderName: s.SenderName,
		Docs:       s.Docs,
		Console:    n.consoleSessions(),
		Portal:     n.portalConfig(),
		Health:     n.health,
		Metrics:    n.metrics,
		Reports:    webhooks,
		Users:      n.users,
		Templates:  n.templates,
	}

	if !n.cfg.Development {
		cfg.BeforePost = n.copyRecorder()
	}

	if s.Demo {
		receiver, err := newReceiver(s, n.pool, n.log)
		if err != nil {
			return nil, err
		}
		cfg.Demo = receiver
	}

	if n.cfg.Inbox {
		preview := provider.NewInbox(s, n.worker.providers, n.client, n.log)
		preview.Users = s.Users
		cfg.Inbox = n.devPages(preview)
	}

	api, err := standalone.New(cfg)
	if err != nil {
		return nil, err
	}

	patterns, err := standalone.Patterns()
	if err != nil {
		return nil, err
	}

	return httpserver.LabelDisabled(patterns, api), nil
}

// Listen opens the configured port.
func (n *Node) Listen(ctx context.Context) (net.Listener, error) {
	s := n.cfg.Settings
	return httpserver.Listen(ctx, net.JoinHostPort(s.Host, strconv.Itoa(s.Port)))
}

// Run serves until ctx is cancelled and then shuts down gracefully. A worker drains first, while /readyz returns 503;
// then the listener closes and requests in progress finish. A timeout returns notifyq.ErrDrainTimeout or
// httpserver.ErrGrace. Run closes ln and the pools.
func (n *Node) Run(ctx context.Context, ln net.Listener) error {
	defer n.Close()

	metricsLn, err := n.listenForMetrics(ctx)
	if err != nil {
		_ = ln.Close()
		return err
	}

	// Connections wait in the listener's backlog meanwhile, so the first request finds the categories.
	if err := n.declarer.try(ctx, firstDeclareTimeout+n.cfg.Margins.Timeout); err != nil {
		closeListeners(ln, metricsLn)
		return err
	}

	debug.FreeOSMemory() // startup leaves garbage, which an idle process would keep for minutes
	n.log.InfoContext(ctx, "process.started",
		"name", n.cfg.Name,
		"version", Version(),
		"address", ln.Addr().String(),
		"metricsAddress", cmp.Or(metricsLn, ln).Addr().String(),
		"settings", n.cfg.Settings,
	)

	// The servers outlive ctx, so that they answer probes while the worker drains.
	workCtx, stopWork := context.WithCancel(ctx)
	defer stopWork()
	serveCtx, stopServing := context.WithCancel(context.WithoutCancel(ctx))
	defer stopServing()

	var wg sync.WaitGroup
	wg.Go(func() {
		<-workCtx.Done()
		if ctx.Err() != nil {
			n.health.Drain()
			n.log.InfoContext(ctx, "process.stopping", "name", n.cfg.Name)
		}
	})

	wg.Go(func() { n.metrics.Run(serveCtx) })
	wg.Go(func() { n.health.Watch(serveCtx) })
	wg.Go(func() { n.expectReports(serveCtx) })
	wg.Go(func() { n.register(workCtx) })
	wg.Go(func() { n.checkBroker(workCtx) })

	if n.cfg.OnReady != nil {
		wg.Go(func() {
			if n.health.AwaitReady(workCtx) {
				n.cfg.OnReady()
			}
		})
	}
	if n.users != nil && n.worker != nil {
		wg.Go(func() { _ = n.users.Run(workCtx) }) // fails only for a scoped client
	}

	// If the worker or a server fails, the others stop too.
	var serveErr, metricsErr, declareErr, keysErr error
	wg.Go(func() {
		keysErr = n.awaitKeys(workCtx)
		if keysErr != nil {
			stopWork()
		}
	})
	wg.Go(func() {
		declareErr = n.declarer.retry(workCtx)
		if declareErr != nil {
			stopWork()
		}
	})
	if metricsLn != nil {
		wg.Go(func() {
			metricsErr = n.serveMetrics(serveCtx, metricsLn)
			stopWork()
		})
	}
	wg.Go(func() {
		serveErr = n.serve(serveCtx, ln)
		stopWork()
	})

	workErr := n.work(workCtx)

	stopWork()
	stopServing()
	wg.Wait()
	return errors.Join(workErr, serveErr, metricsErr, declareErr, keysErr)
}

// closeListeners skips those that are nil.
func closeListeners(listeners ...net.Listener) {
	for _, ln := range listeners {
		if ln != nil {
			_ = ln.Close()
		}
	}
}

// register lets the health report compare the API's settings with the workers', until ctx ends.
func (n *Node) register(ctx context.Context) {
	if !n.cfg.API {
		return
	}
	if err := n.client.Register(ctx, n.cfg.Settings.Compared(settings.RoleAPI)...); err != nil {
		n.log.WarnContext(ctx, "process.unregistered", "error", err)
	}
}

// listenForMetrics returns nil without METRICS_PORT.
func (n *Node) listenForMetrics(ctx context.Context) (net.Listener, error) {
	address := n.cfg.Settings.MetricsAddress()
	if address == "" {
		return nil, nil
	}

	ln, err := httpserver.Listen(ctx, address)
	if err != nil {
		return nil, fmt.Errorf("METRICS_%w", err) // the error starts with HOST or PORT
	}
	return ln, nil
}

// serveMetrics serves only /metrics, without an API key, until ctx is cancelled.
func (n *Node) serveMetrics(ctx context.Context, ln net.Listener) error {
	mux := http.NewServeMux()
	mux.Handle("GET /metrics", n.metrics)

	handler := httpserver.Wrap(n.log, httpserver.Routes(mux))
	err := httpserver.Run(ctx, handler, httpserver.Config{Listener: ln, Logger: n.log, Grace: probeGrace})
	if errors.Is(err, httpserver.ErrGrace) { // an interrupted scrape is not a failure
		return nil
	}
	return err
}

// work runs the worker and the relays, if there are any, until ctx ends. When one of them fails, the others stop too.
func (n *Node) work(ctx context.Context) error {
	ctx, stop := context.WithCancel(ctx)
	defer stop()

	migrateCommand := n.cfg.Name + " migrate up"
	errs := make([]error, len(n.relays))
	var relays sync.WaitGroup
	for i, r := range n.relays {
		relays.Go(func() {
			defer stop()
			if err := r.run(ctx, n.log, migrateCommand); err != nil {
				errs[i] = fmt.Errorf("relay: %w", err)
			}
		})
	}

	err := n.runWorker(ctx, migrateCommand)
	stop()
	relays.Wait()
	return errors.Join(err, errors.Join(errs...))
}

// runWorker runs the worker, if there is one, until ctx ends.
func (n *Node) runWorker(ctx context.Context, migrateCommand string) error {
	if n.worker == nil {
		<-ctx.Done()
		return nil
	}

	defer n.worker.closeIdle()
	if err := n.worker.run(ctx, n.log, migrateCommand); err != nil {
		return fmt.Errorf("worker: %w", err)
	}
	return nil
}

// serve handles HTTP requests until ctx is cancelled.
func (n *Node) serve(ctx context.Context, ln net.Listener) error {
	cfg := httpserver.Config{
		Listener:       ln,
		Logger:         n.log,
		Grace:          httpserver.DefaultGrace,
		MaxConnections: n.cfg.Settings.APIMaxConnections,
	}

	if !n.cfg.API {
		cfg.Grace = probeGrace
	}

	err := httpserver.Run(ctx, n.handler, cfg)
	if errors.Is(err, httpserver.ErrGrace) && !n.cfg.API {
		// An interrupted scrape or an unused connection, which net/http treats as active for five seconds, must not turn a
		// clean drain into a failure.
		n.log.InfoContext(ctx, "process.probes_cut_off", "name", n.cfg.Name)
		return nil
	}
	return err
}

// Close closes the providers, the broker and the pools. Run calls it.
func (n *Node) Close() {
	if n.worker != nil {
		n.worker.providers.Close()
	}

	var closing sync.WaitGroup
	if n.broker != nil {
		closing.Go(func() { dbpool.Within(closeTimeout, n.broker.Close) })
	}

	closePools(n.pools...)
	closing.Wait()
}

package httpapi

import (
	"cmp"
	"context"
	"errors"
	"log/slog"
	"net/http"
	"reflect"
	"slices"
	"sync/atomic"
	"time"

	"github.com/danielgtaylor/huma/v2"
	"github.com/danielgtaylor/huma/v2/adapters/humago"

	"github.com/notifyq/notifyq"
	"github.com/notifyq/notifyq/internal/action"
	"github.com/notifyq/notifyq/internal/core"
	"github.com/notifyq/notifyq/internal/intake/probe"
	"github.com/notifyq/notifyq/internal/server/httpserver"
	"github.com/notifyq/notifyq/internal/server/route"
)

const (
	defaultTimeout        = 5 * time.Second
	defaultMaxMemoryBytes = 128 << 20
	defaultMaxRequests    = 4096
	defaultPoolSize       = 10
)

// Config configures the handler. Client and Authenticate are required. A zero limit selects the default, and a negative
// limit is an error.
type Config struct {
	// Client accesses the queue. The handler restricts it to the caller's tenant for each request.
	Client *notifyq.Client

	// Authenticate identifies the caller. It is called concurrently, before the request body is read, and must not
	// read the body. Return [ErrUnauthenticated] to respond with 401. Any other error means that the credentials could
	// not be checked: the handler logs the error and responds with 503. The error text is never sent to the caller.
	//
	// Browsers attach cookies automatically, so the handler rejects cross-origin POST and DELETE requests from browsers
	// with 403 unless they carry a bearer token. If Authenticate accepts both tokens and cookies, it must reject an invalid
	// token instead of falling back to the cookie. Keep credentials out of its errors, because they are logged.
	Authenticate func(r *http.Request) (Identity, error)

	// Channels lists the channels that callers may use. If it is empty, any channel is accepted.
	Channels []notifyq.Channel

	// RequireReason rejects operator actions, such as cancelling a job, that do not include a reason for the audit log.
	RequireReason bool

	// Logger receives one http.request event per request. If it is nil, nothing is logged.
	Logger *slog.Logger

	// Timeout limits how long a request waits for a connection and for the database. After that the response is 503, or
	// 429 if the same actor's other requests caused the wait. The default is 5 seconds. It is extended by a
	// tenth for each MiB of the request body.
	Timeout time.Duration

	// MaxRequests limits the number of concurrent requests. An actor may use as many as it leaves free for others, so
	// at most half, and receives 429 beyond that. The default is 4096.
	MaxRequests int

	// MaxMemoryBytes limits the memory held by request and response bodies. Actors share it like MaxRequests. A
	// body must be smaller than half of it. In package users/api, all end users count as one actor, and one user gets at
	// most an eighth. The default is 128 MiB.
	MaxMemoryBytes int64

	// PoolSize is the size of Client's connection pool. The handler divides that many connections fairly among actors.
	// The default is 10.
	PoolSize int
}

// apiHandler holds the state shared by all routes.
type apiHandler struct {
	http.Handler // mux, wrapped in middleware

	cfg         Config
	base        *action.Client
	mux         *http.ServeMux
	huma        huma.API
	patterns    []string // registered in mux
	quotas      quotas
	servedCount atomic.Int64 // requests that the database responded to
	probe       probe.Shared

	keysChanged func(ctx context.Context) // may be nil
	tenantKeys  bool                      // see route.Call.TenantKeys

	problemSchema *huma.Schema // shared like headerSchema
}

// New returns a handler that serves the API at the root path; use [http.StripPrefix] to mount it under a prefix. New
// does not connect to the database, and the handler does not need to be closed.
func New(cfg Config) (http.Handler, error) {
	switch {
	case cfg.Client == nil:
		return nil, errors.New("httpapi: Client is required")
	case cfg.Authenticate == nil:
		return nil, errors.New("httpapi: Authenticate is required")
	case cfg.Timeout < 0 || cfg.MaxRequests < 0 || cfg.MaxMemoryBytes < 0 || cfg.PoolSize < 0:
		return nil, errors.New("httpapi: Timeout, MaxRequests, MaxMemoryBytes and PoolSize must not be negative")
	}
	return newAPI(cfg), nil
}

func newAPI(cfg Config) *apiHandler {
	internals := core.Of(cfg.Client)

	cfg.Channels = slices.Clone(cfg.Channels)
	cfg.Timeout = cmp.Or(cfg.Timeout, defaultTimeout+internals.Margins.Timeout)
	cfg.MaxMemoryBytes = cmp.Or(cfg.MaxMemoryBytes, defaultMaxMemoryBytes)
	cfg.MaxRequests = cmp.Or(cfg.MaxRequests, defaultMaxRequests)
	cfg.PoolSize = cmp.Or(cfg.PoolSize, defaultPoolSize)

	a := &apiHandler{
		cfg:    cfg,
		base:   internals,
		mux:    http.NewServeMux(),
		quotas: newQuotas(&cfg),
	}
	a.Handler = httpserver.Wrap(cfg.Logger, httpserver.Routes(a.mux))
	a.huma = humago.New(a.mux, huma.Config{OpenAPI: newDocument()})
	a.problemSchema = a.schemaOf(reflect.TypeFor[httpserver.Problem]())

	a.Add(a.routes()...)
	a.documentNotification()
	a.documentCodes()
	a.documentCustomPayloads()
	a.documentWebhooks()
	return a
}

// routes joins the lists that stand beside their handlers.
func (a *apiHandler) routes() []route.Route {
	return slices.Concat(
		a.scheduleRoutes(),
		a.jobRoutes(),
		a.operatorRoutes(),
		groupRoutes(),
		noticeRequestRoutes(),
		a.channelRoutes(),
		a.redriveRoutes(),
		eventRoutes(),
		a.statusRoutes(),
		a.deliverabilityRoutes(),
		a.replayRoutes(),
		copyRoutes(),
		a.tenantRoutes(),
		webhookRoutes(),
		tenantWebhookRoutes(),
		a.backendRoutes(),
		policyRoutes(),
		a.suppressionRoutes(),
		limitRoutes(),
		defaultLimitRoutes(),
		a.purgeRoutes(),
	)
}

// withMemory lets serve find the memory budget with httpserver.Memory.
func (a *apiHandler) withMemory(serve http.HandlerFunc) http.HandlerFunc {
	return func(w http.ResponseWriter, r *http.Request) {
		serve(w, r.WithContext(httpserver.WithMemory(r.Context(), a.quotas.memory)))
	}
}

// register adds an operation to both the mux and the OpenAPI document, so that the two always agree.
func (a *apiHandler) register(op *huma.Operation, serve http.HandlerFunc) {
	a.patterns = append(a.patterns, op.Method+" "+op.Path)
	a.huma.Adapter().Handle(op, func(ctx huma.Context) {
		r, w := humago.Unwrap(ctx)
		serve(w, r)
	})

	if !op.Hidden {
		a.huma.OpenAPI().AddOperation(op)
	}
}

// The exported methods of apiHandler let internal/server/standalone add notifyq-api's own routes to the handler that New
// returns. They are not part of the public API.

// OpenAPI returns the document that describes the registered routes.
func (a *apiHandler) OpenAPI() *huma.OpenAPI { return a.huma.OpenAPI() }

// OnKeysChanged sets a function to call after a request has changed an API key, before the response. Call it before serving.
func (a *apiHandler) OnKeysChanged(reload func(ctx context.Context)) { a.keysChanged = reload }

// NoteTenantKey tells the API that a tenant has a key that is not stored in the database.
func (a *apiHandler) NoteTenantKey() { a.tenantKeys = true }

// Patterns returns the http.ServeMux patterns of the registered routes.
func (a *apiHandler) Patterns() []string { return a.patterns }

const (
	// pageConnections is how many queries a console page runs concurrently.
	pageConnections = 3
	// pageMemory is an upper bound on the memory needed to render a page.
	pageMemory = 2 << 20
)

// ServePage serves a console page within the same quota as the actor's API requests. An empty actor has not signed in
// yet and takes only a request slot.
func (a *apiHandler) ServePage(w http.ResponseWriter, r *http.Request, actor string, next http.Handler) error {
	held := a.quotas.forRequest(actor)
	defer held.releaseAll()

	if err := held.request.Take(1); err != nil {
		return err
	}

	if actor != "" {
		if err := held.memory.Take(pageMemory); err != nil {
			return err
		}

		ctx, cancel := context.WithTimeout(r.Context(), a.cfg.Timeout)
		defer cancel()

		servedBefore := a.servedCount.Load()
		connections := min(pageConnections, max(1, a.cfg.PoolSize/2))
		if err := held.database.Wait(ctx, int64(connections)); err != nil {
			return a.waitError(ctx, servedBefore, false, err)
		}
	}

	next.ServeHTTP(&pageWriter{ResponseWriter: w, api: a, held: held}, r)
	return nil
}

// pageWriter releases the connection slots when the response starts: the queries are done, and the client may read
// slowly.
type pageWriter struct {
	http.ResponseWriter
	api  *apiHandler
	held *requestQuota
}

func (w *pageWriter) WriteHeader(status int) {
	if status < http.StatusInternalServerError {
		w.api.servedCount.Add(1)
	}
	w.held.releaseSlot()
	w.ResponseWriter.WriteHeader(status)
}

// Unwrap is for http.ResponseController.
func (w *pageWriter) Unwrap() http.ResponseWriter { return w.ResponseWriter }

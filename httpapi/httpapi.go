package httpapi

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"log/slog"
	"net/http"
	"sync/atomic"
	"time"

	"github.com/danielgtaylor/huma/v2"
	"github.com/danielgtaylor/huma/v2/adapters/humago"

	"github.com/notifyq/notifyq"
	"github.com/notifyq/notifyq/internal/server/auth"
	"github.com/notifyq/notifyq/internal/server/httpserver"
)

// DefaultTimeout is how long a request may wait for the database.
const DefaultTimeout = 5 * time.Second

// Config is what New needs. Client is required.
type Config struct {
	// Client is the plain client; a key's calls go through its tenant's.
	Client *notifyq.Client
	// Keys are who may call. Without any, and without stored ones, everybody may do everything: see auth.RequireKeys.
	Keys []auth.Key
	// Stored are the keys of the database, which hold beside them. Nil: there are none.
	Stored *auth.Ring
	// Public says that others than the own machine reach the server: nobody gets in without a key, also while there is none.
	Public bool
	// RequireReason refuses changes by operators that do not say why.
	RequireReason bool
	// Channels are those that notifications may name. None means that every channel may be named.
	Channels []notifyq.Channel
	// Docs serves /openapi.json and /docs.
	Docs bool
	// Console reads what the cookies of /console are sealed by. Nil: the console is absent.
	Console func(ctx context.Context) ([]byte, error)
	// Logger gets a line a request. Nil is silent.
	Logger *slog.Logger
	// Health serves /health, /livez and /readyz. Nil: they are absent.
	Health http.Handler
	// Metrics serves /metrics. Nil: it is absent.
	Metrics http.Handler
	// Demo serves POST /webhooks/mock. Nil: it is absent.
	Demo http.Handler
	// Timeout bounds a request's wait for its turn and for the database, after which it is answered with a 503, or with a 429 if it is the
	// key's other requests that took the time. Default 5 s.
	Timeout time.Duration

	// The API keys share the following. Each may have as much as it leaves free: half, if no other has any. Who wants more
	// gets a 429, or waits where it is soon over.

	// Memory bounds, in bytes, what bodies and answers take together. Default 128 MiB. Below 16 MiB a batch of the largest
	// size is refused.
	Memory int64
	// Requests bounds how many are under way at once. Default 4096.
	Requests int
	// Connections is how many the client's pool has. Default 10.
	Connections int
}

// api is what the endpoints share.
type api struct {
	cfg      Config
	mux      *http.ServeMux
	huma     huma.API
	patterns []string // that the mux has
	door     auth.Door
	shares   shares
	served   atomic.Int64 // requests that the database had an answer to
}

// New is the whole API in its layers, for httpserver.Run.
func New(cfg Config) (http.Handler, error) {
	a, err := newAPI(cfg)
	if err != nil {
		return nil, err
	}
	return httpserver.Wrap(cfg.Logger, httpserver.Routes(a.mux)), nil
}

func newAPI(cfg Config) (*api, error) {
	if cfg.Client == nil {
		return nil, errors.New("api: Client must not be nil")
	}
	if cfg.Timeout < 0 {
		return nil, errors.New("api: Timeout must not be negative")
	}
	if cfg.Memory < 0 || cfg.Requests < 0 || cfg.Connections < 0 {
		return nil, errors.New("api: Memory, Requests and Connections must not be negative")
	}
	cfg.Timeout = cmp.Or(cfg.Timeout, DefaultTimeout)
	cfg.Memory = cmp.Or(cfg.Memory, DefaultMemory)
	cfg.Requests = cmp.Or(cfg.Requests, DefaultRequests)
	cfg.Connections = cmp.Or(cfg.Connections, DefaultConnections)
	a := &api{cfg: cfg, mux: http.NewServeMux(), shares: newShares(&cfg)}
	a.door = auth.Door{Keys: cfg.Keys, Stored: cfg.Stored, Public: cfg.Public}
	a.huma = humago.New(a.mux, huma.Config{OpenAPI: newDocument()})
	for _, e := range a.endpoints() {
		a.add(e)
	}
	a.mount()
	if cfg.Console != nil {
		a.addConsole()
	}
	if cfg.Docs {
		if err := a.addDocs(); err != nil {
			return nil, fmt.Errorf("api: %w", err)
		}
	}
	return a, nil
}

// endpoints are the routes that are this package's own.
func (a *api) endpoints() []endpoint {
	return append([]endpoint{
		a.scheduleEndpoint(), a.batchEndpoint(),
		a.listEndpoint(), a.getEndpoint(), a.attemptsEndpoint(), a.explainEndpoint(), a.searchEndpoint(),
		a.cancelEndpoint(), a.retryEndpoint(), a.bulkRetryEndpoint(),
		a.channelStatesEndpoint(), a.pauseEndpoint(), a.resumeEndpoint(), a.workersEndpoint(),
		a.receiversEndpoint(), a.enableEndpoint(),
		a.failuresEndpoint(), a.startRedriveEndpoint(), a.redrivesEndpoint(), a.redriveEndpoint(),
	}, a.changeRedriveEndpoints()...)
}

// handle puts an operation into the mux and into the document, so that neither has what the other has not.
func (a *api) handle(op *huma.Operation, serve http.HandlerFunc) {
	a.patterns = append(a.patterns, op.Method+" "+op.Path)
	a.huma.Adapter().Handle(op, func(ctx huma.Context) {
		r, w := humago.Unwrap(ctx)
		serve(w, r)
	})
	if !op.Hidden {
		a.huma.OpenAPI().AddOperation(op)
	}
}

// Package standalone builds notifyq-api's handler: packages httpapi and users/api plus API keys, the console with its sign-in page,
// the portal with its links, the API documentation, health checks and metrics.
package standalone

import (
	"context"
	"net/http"

	"github.com/danielgtaylor/huma/v2"

	"github.com/notifyq/notifyq"
	"github.com/notifyq/notifyq/httpapi"
	"github.com/notifyq/notifyq/internal/server/auth"
	"github.com/notifyq/notifyq/internal/server/portallink"
	"github.com/notifyq/notifyq/internal/server/route"
	"github.com/notifyq/notifyq/internal/store"
	"github.com/notifyq/notifyq/templates"
	"github.com/notifyq/notifyq/users"
	usersapi "github.com/notifyq/notifyq/users/api"
)

// Config configures the handler. Only Client is required. New sets Authenticate.
type Config struct {
	httpapi.Config

	// BeforePost, if set, is called for each authenticated POST.
	BeforePost func(ctx context.Context)

	// Keys are the keys from API_KEYS.
	Keys []auth.Key

	// Stored holds the keys from the database. It may be nil.
	Stored *auth.Ring

	// Keyless gives local callers full access while there are no keys in Keys or Stored.
	Keyless bool

	// Docs enables /openapi.json and /docs.
	Docs bool

	// Console stores the console's sessions. Nil disables /console.
	Console *store.ConsoleSessions

	// Portal serves /portal and its links. Nil disables them. New sets its Client, Keys and Share.
	Portal *portallink.Config

	// Health serves /health, /livez and /readyz. Nil disables them.
	Health http.Handler

	// Metrics serves /metrics, to callers that may read all tenants. Nil disables it.
	Metrics http.Handler

	// Demo serves POST /webhooks/mock. Nil disables it.
	Demo http.Handler

	// Inbox serves / and /inbox in -dev mode. It may be nil.
	Inbox http.Handler

	// Reports serves /reports/{provider}. It may be nil.
	Reports http.Handler

	// Users serves the routes of package users/api. If it is nil, they say how to enable them.
	Users *users.Client

	// Templates has the words and brands of the unsubscribe page. It may be nil.
	Templates *templates.Set

	// SenderName returns the name on the unsubscribe page. It may be nil.
	SenderName func(ctx context.Context, tenant string) string
}

// extensible is implemented by the handler that httpapi.New returns. Routes added through it share the API's
// middleware, OpenAPI document and quotas, without adding to httpapi's public surface.
type extensible interface {
	http.Handler
	route.Table
	OnKeysChanged(reload func(ctx context.Context))
	NoteTenantKey()
	OpenAPI() *huma.OpenAPI
	Patterns() []string
	ServePage(w http.ResponseWriter, r *http.Request, actor string, next http.Handler) error
}

// Handler serves all of notifyq-api's routes.
type Handler struct {
	extensible
	cfg Config
}

// New returns the handler, including its middleware.
func New(cfg Config) (*Handler, error) {
	keys := &auth.Door{Keys: cfg.Keys, Stored: cfg.Stored, Keyless: cfg.Keyless}
	cfg.Authenticate = func(r *http.Request) (httpapi.Identity, error) {
		identity, err := authenticate(keys, r)
		if err == nil && cfg.BeforePost != nil && r.Method == http.MethodPost {
			cfg.BeforePost(r.Context())
		}
		return identity, err
	}
	api, err := usersapi.New(usersapi.Config{Config: cfg.Config, Users: cfg.Users})
	if err != nil {
		return nil, err
	}

	h := &Handler{extensible: api.(extensible), cfg: cfg}
	h.OnKeysChanged(cfg.Stored.Reload)
	for _, key := range cfg.Keys {
		if tenant := key.Tenant(); tenant != nil && *tenant != "" {
			h.NoteTenantKey()
		}
	}

	h.addMountedRoutes()
	h.addUnsubscribe()

	if err := h.addPortal(keys); err != nil {
		return nil, err
	}

	if cfg.Reports != nil {
		h.addReports()
	}
	if cfg.Console != nil {
		h.addConsole(keys)
	}
	if cfg.Inbox != nil {
		h.addInbox(keys)
	}
	if cfg.Docs {
		h.addDocs()
	}

	return h, nil
}

// Patterns returns the http.ServeMux patterns of every production route, including the optional ones.
func Patterns() ([]string, error) {
	unused := http.NotFoundHandler()
	h, err := New(Config{
		Config:  httpapi.Config{Client: new(notifyq.Client)}, // never called
		Docs:    true,
		Health:  unused,
		Metrics: unused,
		Demo:    unused,
		Reports: unused,
		Console: new(store.ConsoleSessions),
	})
	if err != nil {
		return nil, err
	}

	h.addPortalPages(unused) // a real portal needs a client
	return h.Patterns(), nil
}

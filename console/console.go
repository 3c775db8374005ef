// Package console provides a web UI for a notifyq queue. Operators use it to see current problems, find out why a
// notification has not arrived, pause channels, redrive or cancel jobs, and erase recipients.
//
// Mount [Handler] on your own mux, behind your authentication middleware:
//
//	mux.Handle("/queue/", http.StripPrefix("/queue", console.Handler(client, console.Options{
//		Viewer: func(r *http.Request) (console.Viewer, error) {
//			user, err := signedIn(r) // your service's authentication; an error denies access
//			if err != nil {
//				return console.Viewer{}, err
//			}
//			return console.Viewer{Actor: user.Name, Tenant: &user.Tenant, NoReveal: true}, nil
//		},
//	})))
//
// Give every [Viewer] either a Tenant or AllTenants. One without NoReveal can reveal personal data.
//
// All links are relative, so the console works under any path prefix. Recipients, errors and payloads are masked. A
// user can reveal them for one job at a time; the user and their reason are recorded in the audit log.
//
// [Portal] serves only the pages of webhook endpoints, to your customers and in your brand.
package console

import (
	"context"
	"errors"
	"log/slog"
	"maps"
	"net/http"
	"strings"

	"github.com/notifyq/notifyq"
	"github.com/notifyq/notifyq/internal/base/brand"
	"github.com/notifyq/notifyq/internal/base/guard"
	"github.com/notifyq/notifyq/internal/base/warn"
	"github.com/notifyq/notifyq/internal/server/form"
)

// Options configures a [Handler].
type Options struct {
	// Viewer authenticates a request. Returning an error denies access. It is required: if it is nil, access to every page
	// is denied.
	Viewer func(r *http.Request) (Viewer, error)

	// Refused writes the response when access is denied, for example a redirect to your sign-in page. The default is a 403
	// page.
	Refused func(w http.ResponseWriter, r *http.Request, err error)

	// SignOut is the URL that the "Sign out" button posts to, relative to the console's root. If it is empty, the button
	// is hidden.
	SignOut string

	// Name identifies the installation, such as "production". It appears in every page's title and header.
	Name string

	// RequireReason rejects changes that have no reason. Revealing personal data always requires one.
	RequireReason bool

	// Origins lists the console's public origins, such as "https://ops.example.com". Set it if a reverse proxy rewrites
	// the Host header; otherwise cross-origin (CSRF) protection may reject form submissions.
	Origins []string

	// Logger receives errors. The default is slog.Default().
	Logger *slog.Logger
}

// Viewer is an authenticated user of the console. Set either Tenant or AllTenants. With neither, access is denied, and
// the console logs the error console.viewer_unrestricted.
type Viewer struct {
	// Actor identifies the user in the audit log. It is required.
	Actor string

	// MayOperate allows the user to make changes, such as redriving jobs, pausing channels and erasing recipients.
	MayOperate bool

	// Tenant, if set, limits the user to that tenant's jobs and hides details of operators and workers.
	Tenant *string

	// NoReveal prevents the user from revealing recipients, payloads, unmasked errors and the bodies of webhooks.
	NoReveal bool

	// MayViewUsers shows the people that package users stores, with their contacts, preferences and notices. The console's
	// client must be the one that was given to users.New, or App.Queue.
	MayViewUsers bool

	// AllTenants lets the user see every tenant. It is ignored if Tenant is set.
	AllTenants bool
}

// errNoActor denies access if Options.Viewer is nil or returns an empty Actor.
var errNoActor = errors.New("console: Options.Viewer must be set and return a non-empty Actor")

// errNoTenant denies access, because a lookup that found no tenant must not show those of all customers.
var errNoTenant = errors.New("console: access denied; set Viewer.Tenant or Viewer.AllTenants")

// Handler returns a handler that serves the console at "/". Use [http.StripPrefix] to mount it under a prefix.
func Handler(client *notifyq.Client, o Options) http.Handler {
	s := newSite(client, o)
	for _, origin := range o.Origins {
		if err := s.crossOrigin.AddTrustedOrigin(origin); err != nil {
			s.options.Logger.Error("console.origin_unusable", "error", err)
		}
	}

	s.handle(s.routes())
	return withSecurityHeaders(contentSecurityPolicy("'self'", "'none'"), s.crossOrigin.Handler(s.mux))
}

func newSite(client *notifyq.Client, o Options) *site {
	if o.Logger == nil {
		o.Logger = slog.Default()
	}

	o.Logger = guard.Logger(o.Logger)
	b := newBackend(client, o.Logger)
	s := &site{
		backend: b,
		options: o,
		pages:   parsePages(),
		mux:     http.NewServeMux(),
		shared:  newSharedCache(b),
	}

	s.crossOrigin.SetDenyHandler(http.HandlerFunc(s.rejectCrossOrigin))
	return s
}

// handle registers the routes, the assets and the page for all other paths.
func (s *site) handle(routes map[string]func(*request) error) {
	for pattern, serve := range routes {
		s.mux.HandleFunc(pattern, s.authenticated(serve))
	}

	s.mux.HandleFunc("GET /assets/{file}", s.serveAsset)
	s.mux.HandleFunc("/", s.authenticated(func(*request) error { return errNoPage }))
}

// site holds the state shared by all requests.
type site struct {
	backend

	options     Options
	pages       pages
	mux         *http.ServeMux
	crossOrigin http.CrossOriginProtection
	shared      *sharedCache // use request.cache to read it
	brand       *brand.Brand // nil unless the site is a portal
}

// routes maps patterns to handlers. GET requests never change anything.
func (s *site) routes() map[string]func(*request) error {
	routes := s.jobRoutes()
	maps.Copy(routes, s.controlRoutes())
	maps.Copy(routes, s.webhookRoutes())
	maps.Copy(routes, s.receiverRoutes())
	maps.Copy(routes, userRoutes())

	// The portal lacks these.
	maps.Copy(routes, map[string]func(*request) error{
		"POST /webhooks/{name}/deliveries/{event}/reveal": withPage(serveDelivery, revealDelivery),
		"GET /webhooks/{name}/deliveries/{event}/reveal":  redirectToDelivery,
	})
	return routes
}

// jobRoutes find jobs and act on them.
func (s *site) jobRoutes() map[string]func(*request) error {
	return map[string]func(*request) error{
		"GET /{$}": s.serveHome,

		"GET /activity":         s.serveActivity,
		"POST /activity":        s.applyFilter,
		"GET /activity/cancel":  requireOperator(s.previewCancel),
		"POST /activity/cancel": requireOperator(s.cancelMany),
		"GET /erase":            requireOperator(s.eraseForm),
		"POST /erase":           requireOperator(s.eraseRecipient),

		"GET /find":                s.searchForm,
		"POST /find":               s.serveSearch,
		"GET /jobs/{id}":           s.serveJob,
		"POST /jobs/{id}/reveal":   withPage(s.serveJob, s.revealJob),
		"POST /jobs/{id}/redrive":  formAction(s.serveJob, s.redriveJob),
		"POST /jobs/{id}/cancel":   formAction(s.serveJob, s.cancelJob),
		"POST /jobs/{id}/send-now": formAction(s.serveJob, s.sendJobNow),
		"POST /jobs/{id}/erase":    requireOperator(s.eraseJobRecipient),
		"GET /jobs/{id}/{action}":  redirectUp(1),

		"GET /audit": s.serveAudit,

		"GET /deliverability":         s.serveDeliverability,
		"GET /failures":               s.serveFailures,
		"GET /redrives":               s.serveRedrives,
		"GET /redrives/{id}":          s.serveRedrive,
		"GET /redrives/new":           requireOperator(s.newRedrive),
		"POST /redrives/new":          requireOperator(s.countRedrive),
		"POST /redrives":              requireOperator(s.startRedrive),
		"POST /redrives/{id}/pause":   formAction(s.serveRedrive, s.pauseRedrive),
		"POST /redrives/{id}/resume":  formAction(s.serveRedrive, s.resumeRedrive),
		"POST /redrives/{id}/cancel":  formAction(s.serveRedrive, s.cancelRedrive),
		"GET /redrives/{id}/{action}": redirectUp(1),
	}
}

// controlRoutes control what may be sent.
func (s *site) controlRoutes() map[string]func(*request) error {
	return map[string]func(*request) error{
		"GET /groups":          s.serveGroup,
		"POST /groups/pause":   formAction(s.serveGroup, s.pauseGroup),
		"POST /groups/resume":  formAction(s.serveGroup, s.resumeGroup),
		"POST /groups/cancel":  formAction(s.serveGroup, s.cancelGroup),
		"GET /groups/{action}": redirectToGroup,
		"GET /policies":        s.servePolicies,

		"GET /tenants":          s.serveTenants,
		"POST /tenants/limits":  requireAllTenants(formAction(s.serveTenants, s.saveLimits)),
		"POST /tenants/pause":   requireAllTenants(formAction(s.serveTenants, s.pauseTenant)),
		"POST /tenants/resume":  requireAllTenants(formAction(s.serveTenants, s.resumeTenant)),
		"GET /tenants/{action}": redirectToTenant,

		"GET /suppressions":              s.serveSuppressions,
		"POST /suppressions":             s.serveSuppressions,
		"GET /suppressions/new":          requireOperator(s.suppressionForm),
		"POST /suppressions/new":         formAction(s.suppressionForm, s.addSuppression),
		"POST /suppressions/{id}/remove": formAction(s.serveSuppressions, s.removeSuppression),
		"GET /suppressions/{id}/remove":  redirectUp(2),

		"GET /channels":                    requireAllTenants(s.serveChannels),
		"POST /channels/{channel}/pause":   requireAllTenants(formAction(s.serveChannels, s.pauseChannel)),
		"POST /channels/{channel}/resume":  requireAllTenants(formAction(s.serveChannels, s.resumeChannel)),
		"GET /channels/{channel}/{action}": redirectUp(2),
	}
}

// userRoutes name a user by a random reference, because an application may use addresses as IDs.
func userRoutes() map[string]func(*request) error {
	return map[string]func(*request) error{
		"GET /users":                listUsers,
		"POST /users":               listUsers,
		"GET /users/{ref}":          showUser,
		"POST /users/{ref}/reveal":  withPage(showUser, onUser((*userRequest).reveal)),
		"POST /users/{ref}/export":  withPage(showUser, onUser((*userRequest).export)),
		"POST /users/{ref}/erase":   formAction(showUser, onUser((*userRequest).eraseUser)),
		"GET /users/{ref}/{action}": redirectUp(1),
		"GET /jobs/{id}/user":       userOfJob,
	}
}

// webhookRoutes manage the endpoints of tenants. The portal serves them too.
func (s *site) webhookRoutes() map[string]func(*request) error {
	return map[string]func(*request) error{
		"GET /webhooks":                 s.serveWebhooks,
		"POST /webhooks":                formAction(s.serveWebhooks, s.createWebhook),
		"GET /webhooks/{name}":          serveWebhook,
		"POST /webhooks/{name}":         formAction(serveWebhook, onWebhook(updateWebhook)),
		"POST /webhooks/{name}/enable":  formAction(serveWebhook, onWebhook(enableWebhook)),
		"POST /webhooks/{name}/disable": formAction(serveWebhook, onWebhook(disableWebhook)),
		"POST /webhooks/{name}/rotate":  formAction(serveWebhook, onWebhook(rotateWebhookSecret)),
		"POST /webhooks/{name}/test":    formAction(serveWebhook, onWebhook(testWebhook)),
		"POST /webhooks/{name}/replay":  formAction(serveWebhook, onWebhook(replayWebhook)),
		"POST /webhooks/{name}/delete":  formAction(serveWebhook, deleteWebhook),
		"GET /webhooks/{name}/{action}": redirectToWebhook,

		"GET /webhooks/{name}/deliveries/{event}": serveDelivery,
	}
}

// receiverRoutes manage the operator's endpoints and events.
func (s *site) receiverRoutes() map[string]func(*request) error {
	return map[string]func(*request) error{
		"GET /receivers":                     requireAllTenants(s.serveEndpoints),
		"GET /receivers/events":              requireAllTenants(s.serveParkedEvents),
		"POST /receivers/enable":             requireAllTenants(formAction(s.serveParkedEvents, s.enableEndpoint)),
		"POST /receivers/events/resend":      requireAllTenants(formAction(s.serveParkedEvents, s.redriveEvents)),
		"POST /receivers/events/{id}/resend": requireAllTenants(formAction(s.serveParkedEvents, s.redriveEvent)),

		"GET /receivers/blocked":               requireAllTenants(s.serveBlockedKeys),
		"POST /receivers/blocked/{id}/resend":  requireAllTenants(formAction(s.serveBlockedKeys, s.redriveBlockingEvent)),
		"POST /receivers/blocked/{id}/discard": requireAllTenants(formAction(s.serveBlockedKeys, s.discardBlockingEvent)),
		"GET /receivers/blocked/{id}/{action}": redirectUp(2),

		"GET /receivers/topic":          requireAllTenants(s.serveTopic),
		"POST /receivers/topic/resend":  requireAllTenants(formAction(s.serveTopic, onTopic(redriveTopic))),
		"POST /receivers/topic/count":   requireAllTenants(formAction(s.serveTopic, onTopic(countTopic))),
		"POST /receivers/topic/discard": requireAllTenants(formAction(s.serveTopic, onTopic(discardTopic))),
		"GET /receivers/topic/{action}": redirectToTopic,

		"GET /receivers/enable":             redirectUp(1),
		"GET /receivers/events/resend":      redirectUp(1),
		"GET /receivers/events/{id}/resend": redirectUp(2),
	}
}

// redirectUp redirects a GET of a form's action URL to the form's page. Such requests come from reloads, shared links
// and redirects after sign-in.
func redirectUp(steps int) func(*request) error {
	return func(req *request) error {
		segments := strings.Split(strings.TrimPrefix(req.r.URL.EscapedPath(), "/"), "/")
		return req.redirect(strings.Join(segments[:len(segments)-steps], "/"))
	}
}

// requireAllTenants rejects viewers who are limited to one tenant.
func requireAllTenants(serve func(*request) error) func(*request) error {
	return func(req *request) error {
		if req.viewer.Tenant != nil {
			return errTenantScoped
		}
		return serve(req)
	}
}

// requireOperator rejects read-only viewers.
func requireOperator(serve func(*request) error) func(*request) error {
	return func(req *request) error {
		if !req.viewer.MayOperate {
			return errReadOnly
		}
		return serve(req)
	}
}

// authenticated identifies the viewer, calls serve and renders any error.
func (s *site) authenticated(serve func(*request) error) http.HandlerFunc {
	return func(w http.ResponseWriter, r *http.Request) {
		viewer, err := s.viewer(r)
		if err != nil {
			if s.options.Refused != nil {
				s.options.Refused(w, r, err)
				return
			}
			s.renderError(&request{site: s, w: w, r: r}, errRefused)
			return
		}

		ctx, cancel := context.WithTimeout(r.Context(), pageTimeout+s.parts.margin)
		defer cancel()

		req := &request{site: s, w: w, viewer: viewer, backend: s.backendOf(viewer)}
		ctx, req.warnings = req.client.WithWarnings(ctx)
		warn.CollectorOf(ctx).Console = true
		if s.isPortal() { // warnings are written for operators
			req.warnings = func() string { return "" }
		}
		req.r = r.WithContext(ctx)

		if form.FollowsRedirect(r) { // another process may have made the change
			s.shared.invalidate()
		}

		if err := req.trimQuery(); err != nil {
			s.renderError(req, err)
			return
		}
		if err := serve(req); err != nil {
			s.renderError(req, err)
		}
	}
}

func (s *site) backendOf(viewer Viewer) backend {
	switch {
	case s.isPortal():
		return s.forCustomer(*viewer.Tenant)
	case viewer.Tenant != nil:
		return s.forTenant(*viewer.Tenant)
	}
	return s.backend
}

func (s *site) viewer(r *http.Request) (Viewer, error) {
	if s.options.Viewer == nil {
		return Viewer{}, errNoActor
	}

	viewer, err := s.options.Viewer(r)
	if err != nil {
		return Viewer{}, err
	}
	if viewer.Actor == "" {
		return Viewer{}, errNoActor
	}
	if viewer.Tenant == nil && !viewer.AllTenants {
		s.options.Logger.ErrorContext(r.Context(), "console.viewer_unrestricted", "error", errNoTenant)
		return Viewer{}, errNoTenant
	}
	return viewer, nil
}

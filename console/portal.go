package console

import (
	"cmp"
	"errors"
	"fmt"
	"log/slog"
	"net/http"
	"net/url"
	"strings"

	"github.com/notifyq/notifyq"
	"github.com/notifyq/notifyq/internal/action"
	"github.com/notifyq/notifyq/internal/base/brand"
	"github.com/notifyq/notifyq/internal/core"
)

// PortalOptions configures a [Portal]. Customer and Name are required.
type PortalOptions struct {
	// Customer authenticates a request. Returning an error denies access, and so does an empty Tenant or Actor.
	Customer func(r *http.Request) (Customer, error)

	// Refused writes the response when access is denied, for example a redirect to your sign-in page. The default is a 403
	// page.
	Refused func(w http.ResponseWriter, r *http.Request, err error)

	// Name is your application's name, in one line of at most 200 bytes. It appears in every page's title and header.
	Name string

	// URL is the page of your application to which the portal links back. Only pages with its origin may frame the portal, and
	// none may if it is empty. It has at most 2,000 bytes and no credentials, and uses HTTPS, or HTTP on loopback.
	URL string

	// LogoURL is the address of an image for the header, with the same rules.
	LogoURL string

	// Color fills the buttons, as in "#1a56db" or "#f60". Links take a shade of it that is readable in light and dark mode.
	Color string

	// Origins lists the portal's public origins; see Options.Origins.
	Origins []string

	// Logger receives errors. The default is slog.Default().
	Logger *slog.Logger
}

// Customer is an authenticated user of a [Portal], who may change all of one tenant's webhook endpoints.
type Customer struct {
	// Tenant owns the endpoints. It appears in the portal's URLs.
	Tenant string

	// Actor identifies the user in the audit log, in at most 255 bytes. Use an ID, because erasure does not reach that log.
	Actor string
}

// Portal returns a handler in which your customers manage their webhook endpoints, read their deliveries and resend them. It
// serves nothing else, and shows your brand. Mount it behind your own login, with [http.StripPrefix]. See the [guide].
//
// The client needs TenantWebhooks with at least one topic. Endpoints that take notifyq's own events are hidden, unless the topics
// list "@notifyq". Portal returns a [notifyq.InvalidError] for an invalid option.
//
// [guide]: https://github.com/notifyq/notifyq/blob/main/docs/guides/portal.md
func Portal(client *notifyq.Client, o PortalOptions) (http.Handler, error) {
	look, field, rule := brand.Brand{Name: o.Name, URL: o.URL, LogoURL: o.LogoURL, Color: o.Color}.Check()
	switch {
	case rule != "":
		return nil, action.Invalid(field, rule)
	case look.Name == "":
		return nil, action.Invalid("Name", "is required")
	case o.Customer == nil:
		return nil, action.Invalid("Customer", "is required")
	case client == nil || len(core.Of(client).WebhookTopics) == 0:
		return nil, action.Invalid("TenantWebhooks.Topics", "must list the topics that customers can select")
	}

	s := newSite(client, Options{Viewer: o.viewer, Refused: o.Refused, Logger: o.Logger})
	s.brand = &look
	for i, origin := range o.Origins {
		if err := s.crossOrigin.AddTrustedOrigin(origin); err != nil {
			return nil, action.Invalid(fmt.Sprintf("Origins[%d]", i), "must be an origin such as https://app.example.com")
		}
	}

	s.handle(s.portalRoutes())
	s.mux.HandleFunc("GET /assets/brand.css", s.serveBrand)

	images := strings.TrimSpace("data: " + look.LogoOrigin())
	return &portal{site: s, policy: contentSecurityPolicy(images, cmp.Or(look.Origin(), "'none'"))}, nil
}

var errNoCustomer = errors.New("console: access denied; Customer.Tenant must name one tenant, and Customer.Actor must be set")

func (o PortalOptions) viewer(r *http.Request) (Viewer, error) {
	c, err := o.Customer(r)
	if err != nil {
		return Viewer{}, err
	}

	// The default tenant is refused, because it is also what a failed lookup returns.
	if c.Tenant == "" || c.Tenant == "*" || c.Actor == "" {
		return Viewer{}, errNoCustomer
	}
	if err := cmp.Or(action.CheckLimitedTenant(c.Tenant), action.CheckOperation(notifyq.Operation{Actor: c.Actor})); err != nil {
		return Viewer{}, err
	}
	return Viewer{Actor: c.Actor, Tenant: &c.Tenant, MayOperate: true}, nil
}

// portal is the result of Portal. Its other methods render the pages of internal/server/portallink.
type portal struct {
	site   *site
	policy string
}

func (p *portal) ServeHTTP(w http.ResponseWriter, r *http.Request) {
	p.Protect(p.site.mux).ServeHTTP(w, r)
}

// Protect adds the portal's security headers and its cross-origin check to next.
func (p *portal) Protect(next http.Handler) http.Handler {
	return withSecurityHeaders(p.policy, p.site.crossOrigin.Handler(next))
}

// ServeMessage renders a page that has only a message, and a link to the application.
func (p *portal) ServeMessage(w http.ResponseWriter, r *http.Request, status int, title, text string) {
	req := &request{site: p.site, w: w, r: r}
	req.render(status, "failure", title, &pageError{status: status, title: title, Do: text})
}

// ServeLinkForm renders the page that posts its URL's fragment to "session", as the field token.
func (p *portal) ServeLinkForm(w http.ResponseWriter, r *http.Request) {
	req := &request{site: p.site, w: w, r: r}
	req.render(http.StatusOK, "portallink", "Webhooks", nil)
}

func (s *site) isPortal() bool { return s.brand != nil }

func (s *site) portalRoutes() map[string]func(*request) error {
	routes := s.webhookRoutes()
	routes["GET /{$}"] = func(req *request) error { return req.redirect(req.webhooksPath()) }
	for pattern, serve := range routes {
		routes[pattern] = requireAccount(serve)
	}
	return routes
}

// accountParam names the tenant in each of the portal's links and forms.
const accountParam = "account"

func (req *request) accountQuery() string {
	return url.Values{accountParam: {*req.viewer.Tenant}}.Encode()
}

// requireAccount refuses the links, forms and refreshes of a page that was shown for another tenant. A second tab can replace the
// cookie of the first.
func requireAccount(serve func(*request) error) func(*request) error {
	return func(req *request) error {
		query := req.r.URL.Query()
		switch {
		case query.Get(accountParam) == *req.viewer.Tenant:
			return serve(req)
		case query.Has(accountParam):
			return errOtherAccount
		case req.r.Method == http.MethodPost:
			return errNotShown
		}

		query.Set(accountParam, *req.viewer.Tenant)
		return req.redirect(strings.TrimPrefix(req.r.URL.EscapedPath(), "/") + "?" + query.Encode())
	}
}

// brandStyle takes the color, the color of text on it, and the links' colors in light and dark mode. The color can be as light or
// as dark as the page, so a button gets a border in that of the links.
const brandStyle = `:root { --strong: %s; --link: %[3]s; }
@media (prefers-color-scheme: dark) { :root { --link: %[4]s; } }
:is(button, .button):not(.secondary, .plain, .danger) { color: %[2]s; border-color: var(--link); }
`

func (s *site) serveBrand(w http.ResponseWriter, r *http.Request) {
	if s.brand.Color == "" {
		http.NotFound(w, r)
		return
	}

	// These are --off-back in style.css, on which text has the least contrast.
	const light, dark = "#eceef2", "#272e39"

	w.Header().Set("Content-Type", "text/css; charset=utf-8")
	w.Header().Set("Cache-Control", "max-age=300")
	_, _ = fmt.Fprintf(w, brandStyle, s.brand.Color, s.brand.TextColor(), s.brand.ReadableOn(light), s.brand.ReadableOn(dark))
}

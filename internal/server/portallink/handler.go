package portallink

import (
	"context"
	"errors"
	"net/http"
	"net/url"
	"strings"
	"time"

	"github.com/notifyq/notifyq"
	"github.com/notifyq/notifyq/console"
	"github.com/notifyq/notifyq/internal/action"
	"github.com/notifyq/notifyq/internal/core"
	"github.com/notifyq/notifyq/internal/server/auth"
	"github.com/notifyq/notifyq/internal/server/httpserver"
	"github.com/notifyq/notifyq/internal/server/quota"
	"github.com/notifyq/notifyq/internal/server/scheme"
	"github.com/notifyq/notifyq/internal/store"
)

const (
	cookieName = "portal_session"

	// storeTimeout limits each call to the database.
	storeTimeout = 5 * time.Second

	maxFormBytes = 64 << 10
)

// Config configures New.
type Config struct {
	Client *notifyq.Client

	// URL is the portal's public address, without a trailing slash.
	URL string

	// Portal has the brand and the logger. New sets Customer and Origins.
	Portal console.PortalOptions

	// Keys has the API keys that are still valid.
	Keys *auth.Door

	// Used records the links that were opened.
	Used *store.ConsoleSessions

	// Share serves a request within a key's concurrency quota, or returns an error.
	Share func(w http.ResponseWriter, r *http.Request, key string, next http.Handler) error
}

// pages is implemented by the handler that console.Portal returns.
type pages interface {
	http.Handler
	Protect(next http.Handler) http.Handler
	ServeMessage(w http.ResponseWriter, r *http.Request, status int, title, text string)
	ServeLinkForm(w http.ResponseWriter, r *http.Request)
}

// Handler serves the portal at "/", and makes its links.
type Handler struct {
	http.Handler

	cfg    Config
	client *action.Client
	portal pages
	memory *quota.Total // for forms, unless the API has a budget
}

// New returns the handler. Its redirects are relative, because a proxy may strip a path prefix.
func New(cfg Config) (*Handler, error) {
	public, err := url.Parse(cfg.URL)
	if err != nil {
		return nil, err
	}

	cfg.Portal.Customer = customerOf
	cfg.Portal.Origins = []string{public.Scheme + "://" + public.Host}
	portal, err := console.Portal(cfg.Client, cfg.Portal)
	if err != nil {
		return nil, err
	}

	h := &Handler{cfg: cfg, client: core.Of(cfg.Client), portal: portal.(pages), memory: quota.New(httpserver.OwnMemoryBytes)}
	mux := http.NewServeMux()
	mux.Handle("GET /assets/{file}", portal)
	mux.HandleFunc("GET /open", h.portal.ServeLinkForm)
	mux.HandleFunc("GET /open/{$}", func(w http.ResponseWriter, _ *http.Request) { redirect(w, "../open") }) // browsers keep the fragment
	mux.HandleFunc("POST /session", h.startSession)
	mux.HandleFunc("GET /session", h.confirmSession)
	mux.HandleFunc("/", h.servePortal)
	h.Handler = h.portal.Protect(mux)
	return h, nil
}

type customerKey struct{}

func customerOf(r *http.Request) (console.Customer, error) {
	customer, _ := r.Context().Value(customerKey{}).(console.Customer) // the portal refuses the zero value
	return customer, nil
}

// parseForm sets r.PostForm from the result of reading the body. It answers the request and returns false if that has failed.
func (h *Handler) parseForm(w http.ResponseWriter, r *http.Request, body []byte, err error) bool {
	if errors.Is(err, quota.ErrShare) || errors.Is(err, quota.ErrFull) {
		h.serveFailure(w, r, err)
		return false
	}

	if err == nil {
		r.PostForm, err = url.ParseQuery(string(body))
	}
	if err != nil {
		h.portal.ServeMessage(w, r, http.StatusBadRequest, "Invalid form data", "Go back and submit the form again.")
		return false
	}
	return true
}

// quotaKey names a tenant's share of the quotas. No API key has a control character in its name.
func quotaKey(tenant string) string { return "\x01portal " + tenant }

// withinQuota calls serve within the tenant's share.
func (h *Handler) withinQuota(w http.ResponseWriter, r *http.Request, tenant string, serve func(http.ResponseWriter, *http.Request) error) error {
	var serveErr error
	quotaErr := h.cfg.Share(w, r, quotaKey(tenant), http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		serveErr = serve(w, r)
	}))
	return errors.Join(quotaErr, serveErr)
}

func (h *Handler) startSession(w http.ResponseWriter, r *http.Request) {
	body, err := httpserver.ReadSmallBody(w, r)
	if !h.parseForm(w, r, body, err) {
		return
	}

	err = h.openLink(w, r)
	if errors.Is(err, errInvalidGrant) {
		httpserver.Explain(r.Context(), "portal link refused")
		h.portal.ServeMessage(w, r, http.StatusForbidden, "This link has expired",
			"A link works once, for five minutes. Open your webhook settings again to get a new one.")
		return
	}
	if err != nil {
		h.serveFailure(w, r, err)
	}
}

func (h *Handler) openLink(w http.ResponseWriter, r *http.Request) error {
	link, ok := h.open(r.PostForm.Get("token"), purposeLink)
	if !ok {
		return errInvalidGrant
	}

	// The query names the tenant, because another tab may replace the cookie before the next request.
	next := "session?" + url.Values{"account": {link.Tenant}}.Encode()
	if current, ok := h.session(r); ok && current.ID == link.ID { // this browser has used the link, and has reloaded its frame
		redirect(w, next)
		return nil
	}

	return h.withinQuota(w, r, link.Tenant, func(w http.ResponseWriter, r *http.Request) error {
		session, err := h.use(r.Context(), link)
		if err != nil {
			return err
		}

		// Without a Path, the cookie applies to this page's directory, whatever prefix a proxy adds.
		http.SetCookie(w, &http.Cookie{
			Name:     cookieName,
			Value:    h.seal(session, purposeSession),
			MaxAge:   int(sessionLifetime / time.Second),
			HttpOnly: true,
			SameSite: http.SameSiteStrictMode,
			Secure:   strings.HasPrefix(h.cfg.URL, "https:") || scheme.IsHTTPS(r),
		})
		redirect(w, next)
		return nil
	})
}

// confirmSession tells a refused cookie from an expired one. A frame in another site cannot have a Strict cookie.
func (h *Handler) confirmSession(w http.ResponseWriter, r *http.Request) {
	if _, ok := h.session(r); !ok {
		h.portal.ServeMessage(w, r, http.StatusForbidden, "Your browser blocked a cookie",
			"This page needs it to keep you signed in. Allow cookies, or open your webhook settings in a tab of their own.")
		return
	}
	redirect(w, "webhooks?"+r.URL.Query().Encode())
}

func redirect(w http.ResponseWriter, to string) {
	w.Header().Set("Location", to) // http.Redirect would lose the prefix
	w.WriteHeader(http.StatusSeeOther)
}

// session returns the cookie's grant. It tries every cookie with the name, because a portal on a parent path sets its own.
func (h *Handler) session(r *http.Request) (grant, bool) {
	for _, cookie := range r.CookiesNamed(cookieName) {
		if g, ok := h.open(cookie.Value, purposeSession); ok {
			return g, true
		}
	}
	return grant{}, false
}

func (h *Handler) servePortal(w http.ResponseWriter, r *http.Request) {
	session, ok := h.session(r)
	if !ok {
		h.serveEnded(w, r)
		return
	}

	// A form is read before the request takes a share of the database, so a slow sender holds none.
	if r.Method == http.MethodPost {
		memory := httpserver.Memory(r.Context(), h.memory).Part(quotaKey(session.Tenant))
		defer memory.Release()

		body, err := httpserver.ReadBody(w, r, maxFormBytes, memory)
		if !h.parseForm(w, r, body, err) {
			return
		}
	}

	err := h.withinQuota(w, r, session.Tenant, func(w http.ResponseWriter, r *http.Request) error {
		if _, err := h.check(r.Context(), session); err != nil {
			return err
		}

		customer := console.Customer{Tenant: session.Tenant, Actor: session.Actor}
		h.portal.ServeHTTP(w, r.WithContext(context.WithValue(r.Context(), customerKey{}, customer)))
		return nil
	})
	if errors.Is(err, errInvalidGrant) {
		h.serveEnded(w, r)
		return
	}
	if err != nil {
		h.serveFailure(w, r, err)
	}
}

func (h *Handler) serveEnded(w http.ResponseWriter, r *http.Request) {
	text := "Open your webhook settings again to continue."
	if r.Method == http.MethodPost {
		text = "Nothing was changed. " + text
	} else if r.Header.Get("Sec-Fetch-Site") == "cross-site" && !r.URL.Query().Has("again") {
		// Browsers omit a Strict cookie after a link from another site. They send it when this page leads to itself.
		query := r.URL.Query()
		query.Set("again", "1")
		w.Header().Set("Refresh", "0; url=?"+query.Encode())
	}

	h.portal.ServeMessage(w, r, http.StatusForbidden, "Your session has ended", text)
}

func (h *Handler) serveFailure(w http.ResponseWriter, r *http.Request, err error) {
	if r.Context().Err() != nil {
		w.WriteHeader(httpserver.StatusClientGone)
		return
	}

	const text = "Nothing was changed. Reload this page in a moment."
	w.Header().Set("Retry-After", "5")
	if errors.Is(err, quota.ErrShare) {
		h.portal.ServeMessage(w, r, http.StatusTooManyRequests, "Too many requests", text)
		return
	}

	httpserver.Explain(r.Context(), store.Describe(err))
	h.portal.ServeMessage(w, r, http.StatusServiceUnavailable, "Something went wrong on our side", text)
}

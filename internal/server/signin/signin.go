// Package signin authenticates console users. The sign-in form stores an API key in an encrypted cookie. The key and
// the session are checked on every request, so revoking the key or signing out invalidates every copy of the cookie.
package signin

import (
	"context"
	"errors"
	"fmt"
	"log/slog"
	"net/http"
	"strings"
	"time"

	"github.com/notifyq/notifyq"
	"github.com/notifyq/notifyq/console"
	"github.com/notifyq/notifyq/internal/action"
	"github.com/notifyq/notifyq/internal/server/auth"
	"github.com/notifyq/notifyq/internal/server/errormap"
	"github.com/notifyq/notifyq/internal/server/httpserver"
	"github.com/notifyq/notifyq/internal/server/person"
	"github.com/notifyq/notifyq/internal/server/quota"
	"github.com/notifyq/notifyq/internal/server/scheme"
	"github.com/notifyq/notifyq/internal/store"
)

// Config configures New.
type Config struct {
	Client *notifyq.Client

	// Door looks up API keys.
	Door *auth.Door

	// Sessions stores the cookie encryption key and the sign-outs.
	Sessions *store.ConsoleSessions

	// Share serves a request within the key's concurrency quota, or returns an error.
	Share func(w http.ResponseWriter, r *http.Request, key string, next http.Handler) error

	// RequireReason rejects changes that have no reason.
	RequireReason bool

	Logger *slog.Logger
}

// AnonymousKey is the quota key for sign-in requests. No API key has this name.
const AnonymousKey = ""

type handler struct {
	cfg         Config
	sealer      cookieSealer
	originCheck http.CrossOriginProtection
	mux         *http.ServeMux

	signedIn  http.Handler // the console with a sign-out button
	anonymous http.Handler // the console without one
}

// New returns a handler for the console, /signin and /signout. All links are relative, because a proxy may strip a
// path prefix.
func New(cfg Config) http.Handler {
	h := &handler{cfg: cfg, sealer: newCookieSealer(cfg.Sessions.Secret), mux: http.NewServeMux()}

	opts := console.Options{Viewer: viewerOf, RequireReason: cfg.RequireReason, Logger: cfg.Logger}
	h.anonymous = console.Handler(cfg.Client, opts)
	opts.SignOut = "signout"
	h.signedIn = console.Handler(cfg.Client, opts)

	// Assets need no session, because the sign-in form uses them too.
	h.mux.Handle("GET /assets/{file}", h.anonymous)
	h.mux.HandleFunc("GET /signin", h.serveForm)
	h.mux.HandleFunc("POST /signin", h.serveSignIn)
	h.mux.HandleFunc("POST /signout", h.signOut)
	h.mux.HandleFunc("/", h.serveConsole)
	return h
}

func (h *handler) ServeHTTP(w http.ResponseWriter, r *http.Request) {
	if h.originCheck.Check(r) != nil {
		h.renderPage(w, r, crossOriginPage)
		return
	}
	h.mux.ServeHTTP(w, r)
}

// user is the authenticated sender of a request.
type user struct {
	console.Viewer
	session *session // nil where no key is needed

	// onlyDefaultUsers mirrors the API, in which a key for all tenants needs the scope tenants to name one.
	onlyDefaultUsers bool
}

type viewerKey struct{}

func viewerOf(r *http.Request) (console.Viewer, error) {
	viewer, known := r.Context().Value(viewerKey{}).(console.Viewer)
	if !known {
		return viewer, auth.ErrUnknownKey
	}
	return viewer, nil
}

var errNoRead = errors.New("the key lacks the read scope")

// authenticate identifies the user from the session cookie.
func (h *handler) authenticate(w http.ResponseWriter, r *http.Request) (user, error) {
	s, err := h.sealer.decrypt(r)
	if err != nil {
		return user{}, err
	}
	if s == nil {
		return h.userForKey(r, nil, "")
	}

	u, err := h.userForKey(r, s, s.key)
	if err != nil {
		return user{}, err
	}
	if u.session == nil {
		return u, nil
	}

	// A copy of the cookie still decrypts after a sign-out, so ask the store whether the session has ended.
	err = h.querySessions(w, r, u.Actor, func(ctx context.Context) error {
		ended, err := h.cfg.Sessions.Ended(ctx, s.id)
		if ended {
			return auth.ErrUnknownKey
		}
		return err
	})
	if err != nil {
		return user{}, err
	}

	return u, nil
}

// querySessions calls the session store within the key's quota.
func (h *handler) querySessions(w http.ResponseWriter, r *http.Request, key string, call func(ctx context.Context) error) error {
	var callErr error
	quotaErr := h.cfg.Share(w, r, key, http.HandlerFunc(func(_ http.ResponseWriter, r *http.Request) {
		ctx, cancel := context.WithTimeout(r.Context(), storeTimeout)
		defer cancel()
		callErr = call(ctx)
	}))
	return errors.Join(quotaErr, callErr)
}

// userForKey returns the key's user. If no keys exist, local requests get an anonymous operator.
func (h *handler) userForKey(r *http.Request, s *session, presented string) (user, error) {
	key, err := h.cfg.Door.Find(r.Context(), presented)
	if errors.Is(err, auth.ErrNoKeys) {
		return anonymousUser(r)
	}
	if errors.Is(err, auth.ErrUnknownKey) {
		return user{}, err
	}
	if err != nil {
		return user{}, fmt.Errorf("%w: %w", auth.ErrKeysUnavailable, err)
	}
	if !key.Allows(auth.ScopeRead) {
		return user{}, errNoRead
	}

	return user{
		Viewer: console.Viewer{
			Actor:        key.Name(),
			Tenant:       key.Tenant(),
			AllTenants:   key.WholeSystem(),
			MayOperate:   key.Allows(auth.ScopeOperate),
			MayViewUsers: key.Allows(auth.ScopeUsers),
			NoReveal:     !key.MayReveal(),
		},
		session:          s,
		onlyDefaultUsers: key.WholeSystem() && !key.Allows(auth.ScopeTenants),
	}, nil
}

func anonymousUser(r *http.Request) (user, error) {
	if err := auth.RequireLoopback(r); err != nil {
		return user{}, err
	}

	return user{Viewer: console.Viewer{
		Actor:        auth.Anonymous,
		AllTenants:   true,
		MayOperate:   true,
		MayViewUsers: true,
	}}, nil
}

// serveConsole serves authenticated users and redirects others to the sign-in form.
func (h *handler) serveConsole(w http.ResponseWriter, r *http.Request) {
	u, err := h.authenticate(w, r)
	if isKeyRefused(err) {
		redirectToForm(w, r)
		return
	}
	if err != nil {
		h.renderError(w, r, err)
		return
	}

	if u.session == nil {
		h.serveWithinQuota(w, r, u, h.anonymous)
		return
	}

	// Only a page at the console's root may set the cookie.
	if u.session.renewable(time.Now()) {
		if atRoot(r) {
			_ = h.setCookie(w, r, u.session.renewed(time.Now())) // the old cookie stays valid
		} else if r.Method == http.MethodGet {
			redirect(w, r, formURLFor(r)) // renews the cookie and redirects back
			return
		}
	}

	h.serveWithinQuota(w, r, u, h.signedIn)
}

// redirectToForm asks the user to sign in. If the request was a change, the form says that it was not made.
func redirectToForm(w http.ResponseWriter, r *http.Request) {
	if r.Method == http.MethodGet || r.Method == http.MethodHead {
		redirect(w, r, formURLFor(r))
		return
	}
	redirect(w, r, formURL(requestedPage(r))+"&undone=1")
}

func (h *handler) serveWithinQuota(w http.ResponseWriter, r *http.Request, u user, next http.Handler) {
	ctx := context.WithValue(r.Context(), viewerKey{}, u.Viewer)
	if u.onlyDefaultUsers {
		ctx = person.WithDefaultTenant(ctx)
	}

	r = r.WithContext(ctx)
	if err := h.cfg.Share(w, r, u.Actor, next); err != nil {
		h.renderError(w, r, err)
	}
}

// serveForm shows the sign-in form. If the user is already signed in, it renews the cookie and redirects.
func (h *handler) serveForm(w http.ResponseWriter, r *http.Request) {
	to := safeReturnURL(r.URL.Query().Get("to"))

	u, err := h.authenticate(w, r)
	if isKeyRefused(err) {
		h.showForm(w, r, to)
		return
	}
	if err != nil {
		h.renderError(w, r, err)
		return
	}

	if u.session != nil {
		_ = h.setCookie(w, r, u.session.renewed(time.Now())) // the old cookie stays valid
	}
	redirect(w, r, to)
}

func (h *handler) showForm(w http.ResponseWriter, r *http.Request, to string) {
	query := r.URL.Query()

	// Browsers omit a SameSite=Strict cookie after a cross-site link. Reloading from this page makes them send it.
	if r.Header.Get("Sec-Fetch-Site") == "cross-site" && !query.Has("again") {
		w.Header().Set("Refresh", "0; url="+formURL(to)+"&again=1")
	}

	prompt := page{Status: http.StatusOK, Title: "Sign in", Form: true, To: to}
	if query.Has("undone") {
		prompt.Text = "Your session has ended. Nothing was changed."
	}
	h.renderPage(w, r, prompt)
}

// The form is unauthenticated, so its size and read time are tightly limited.
const (
	maxFormBytes = 8 << 10
	formTimeout  = 5 * time.Second
)

// serveSignIn handles the submitted form, within the quota of anonymous requests.
func (h *handler) serveSignIn(w http.ResponseWriter, r *http.Request) {
	if err := h.cfg.Share(w, r, AnonymousKey, http.HandlerFunc(h.signIn)); err != nil {
		h.renderError(w, r, err)
	}
}

func (h *handler) signIn(w http.ResponseWriter, r *http.Request) {
	control := http.NewResponseController(w)
	_ = control.SetReadDeadline(time.Now().Add(formTimeout)) // on failure, the server's timeout applies
	r.Body = http.MaxBytesReader(w, r.Body, maxFormBytes)
	if err := r.ParseForm(); err != nil {
		w.Header().Set("Connection", "close")
		h.renderPage(w, r, invalidFormPage)
		return
	}
	_ = control.SetReadDeadline(time.Time{})

	key := strings.TrimSpace(r.PostForm.Get("key"))
	to := safeReturnURL(r.PostForm.Get("to"))
	h.startSession(w, r, key, to)
}

// startSession signs in a user with a valid key.
func (h *handler) startSession(w http.ResponseWriter, r *http.Request, key, to string) {
	s := newSession(key, time.Now())
	s.secure = scheme.IsHTTPS(r)

	u, err := h.userForKey(r, &s, key)
	if isKeyRefused(err) {
		h.refuseKey(w, r, to, err)
		return
	}
	if err != nil {
		h.renderError(w, r, err)
		return
	}

	if u.session != nil {
		if err := h.setCookie(w, r, s); err != nil {
			h.renderPage(w, r, h.failurePage(err))
			return
		}
	}

	redirect(w, r, to)
}

// refuseKey shows the form again. The rejection is logged without the key.
func (h *handler) refuseKey(w http.ResponseWriter, r *http.Request, to string, err error) {
	httpserver.Explain(r.Context(), "sign-in refused")

	prompt := page{Title: "Sign in", Form: true, To: to, Invalid: true}
	if errors.Is(err, errNoRead) {
		prompt.Status = http.StatusForbidden
		prompt.Text = "This API key does not have the read scope."
	} else {
		prompt.Status = http.StatusUnauthorized
		prompt.Text = "This API key is invalid, expired or revoked."
		w.Header().Set("WWW-Authenticate", auth.Challenge)
	}

	h.renderPage(w, r, prompt)
}

// signOut ends the session. If that fails, the browser keeps its cookie so that the user can try again.
func (h *handler) signOut(w http.ResponseWriter, r *http.Request) {
	if err := h.endSession(w, r); err != nil && !isKeyRefused(err) {
		httpserver.Explain(r.Context(), store.Describe(err))
		h.renderPage(w, r, stillSignedInPage)
		return
	}

	http.SetCookie(w, newCookie("", -1, scheme.IsHTTPS(r)))
	w.Header().Set("Clear-Site-Data", `"cache"`) // the browser cache may hold search results
	redirect(w, r, "signin")
}

func (h *handler) endSession(w http.ResponseWriter, r *http.Request) error {
	u, err := h.authenticate(w, r)
	if err != nil {
		return err
	}
	if u.session == nil {
		return nil
	}

	return h.querySessions(w, r, u.Actor, func(ctx context.Context) error {
		return h.cfg.Sessions.End(ctx, u.session.id, u.session.absoluteExpiry)
	})
}

// setCookie sends the session cookie. It logs its error.
func (h *handler) setCookie(w http.ResponseWriter, r *http.Request, s session) error {
	sealed, err := h.sealer.encrypt(r.Context(), s)
	if err != nil {
		httpserver.Explain(r.Context(), store.Describe(err))
		return err
	}

	maxAge := int(time.Until(s.idleExpiry) / time.Second)
	http.SetCookie(w, newCookie(sealed, maxAge, s.secure || scheme.IsHTTPS(r)))
	return nil
}

// isKeyRefused reports whether err means that the user needs a different key.
func isKeyRefused(err error) bool {
	return errors.Is(err, auth.ErrUnknownKey) || errors.Is(err, errNoRead)
}

// renderError renders the page for an error that signing in cannot fix.
func (h *handler) renderError(w http.ResponseWriter, r *http.Request, err error) {
	// The user must know that the action was not performed.
	refuse := func(p page) {
		if r.Method == http.MethodPost {
			p.Text = "Nothing was changed. " + p.Text
		}
		h.renderPage(w, r, p)
	}

	switch {
	case errors.Is(err, auth.ErrUnknownHost):
		h.renderPage(w, r, unknownHostPage)
	case errors.Is(err, auth.ErrCrossOrigin):
		h.renderPage(w, r, crossOriginPage)
	case errors.Is(err, quota.ErrShare):
		refuse(overQuotaPage)
	case errors.Is(err, quota.ErrFull):
		refuse(busyPage)
	case r.Context().Err() != nil:
		w.WriteHeader(httpserver.StatusClientGone)
	default:
		httpserver.Explain(r.Context(), store.Describe(err))
		refuse(h.failurePage(err))
	}
}

// failurePage explains why a key or a session could not be checked.
func (h *handler) failurePage(err error) page {
	if errors.Is(err, auth.ErrKeysUnavailable) {
		return unavailablePage
	}

	m := errormap.Of(action.DatabaseError("sign in", err))
	return page{Status: m.Status, Title: m.Title, Text: "Your access could not be verified. " + m.Detail}
}

// Package signin lets people into the console: a form takes an API key once, and a sealed cookie has it from then on. Each request asks for the
// key again, so that a session ends with it.
package signin

import (
	"context"
	"errors"
	"log/slog"
	"net/http"
	"strings"
	"time"

	"github.com/notifyq/notifyq"
	"github.com/notifyq/notifyq/console"
	"github.com/notifyq/notifyq/internal/server/auth"
	"github.com/notifyq/notifyq/internal/server/httpserver"
	"github.com/notifyq/notifyq/internal/server/quota"
	"github.com/notifyq/notifyq/internal/store"
)

// Config is what New needs.
type Config struct {
	Client *notifyq.Client
	// Door knows the keys.
	Door *auth.Door
	// Secret reads what cookies are sealed by. It is asked until it has once answered.
	Secret func(ctx context.Context) ([]byte, error)
	// Share serves a request within what its key may have at once, or returns an error instead. Nobody's is that of who has no key yet.
	Share func(w http.ResponseWriter, r *http.Request, key string, next http.Handler) error
	// RequireReason refuses changes that do not say why.
	RequireReason bool
	Logger        *slog.Logger
}

// Nobody is the key of who is about to sign in. No key has this name.
const Nobody = ""

type handler struct {
	cfg   Config
	seal  seal
	cross http.CrossOriginProtection
	mux   *http.ServeMux
	// With keys the console has a button to sign out by, and without them nobody could.
	signedIn, anonymous http.Handler
}

// New serves the console at the root of its paths, and /signin and /signout beside it. It never learns under which path browsers see it, since
// proxies may strip a part: all links are relative.
func New(cfg Config) http.Handler {
	h := &handler{cfg: cfg, seal: newSeal(cfg.Secret), mux: http.NewServeMux()}
	o := console.Options{Viewer: viewerOf, RequireReason: cfg.RequireReason, Logger: cfg.Logger}
	h.anonymous = console.Handler(cfg.Client, o)
	o.SignOut = "signout"
	h.signedIn = console.Handler(cfg.Client, o)
	h.mux.Handle("GET /assets/{file}", h.anonymous) // for the form, too
	h.mux.HandleFunc("GET /signin", h.ask)
	h.mux.HandleFunc("POST /signin", h.signIn)
	h.mux.HandleFunc("POST /signout", h.signOut)
	h.mux.HandleFunc("/", h.visit)
	return h
}

func (h *handler) ServeHTTP(w http.ResponseWriter, r *http.Request) {
	if h.cross.Check(r) != nil {
		h.show(w, r, foreign)
		return
	}
	h.mux.ServeHTTP(w, r)
}

// visitor is who sends a request.
type visitor struct {
	console.Viewer
	session *session // nil where no key is needed
}

type viewerKey struct{}

func viewerOf(r *http.Request) (console.Viewer, error) {
	viewer, known := r.Context().Value(viewerKey{}).(console.Viewer)
	if !known {
		return viewer, auth.ErrUnknownKey
	}
	return viewer, nil
}

// errNoRead refuses a key that may not read.
var errNoRead = errors.New("the key lacks the scope read")

// who finds out who sends a request, by its cookie.
func (h *handler) who(r *http.Request) (visitor, error) {
	s, err := h.seal.opened(r)
	if err != nil {
		return visitor{}, err
	}
	if s == nil {
		return h.holder(r, nil, "")
	}
	return h.holder(r, s, s.key)
}

// holder is who has a key, or anybody on the own machine while there is none.
func (h *handler) holder(r *http.Request, s *session, presented string) (visitor, error) {
	key, err := h.cfg.Door.Find(r.Context(), presented)
	switch {
	case errors.Is(err, auth.ErrNoKeys):
		return visitor{Viewer: console.Viewer{Actor: auth.Anonymous, MayOperate: true}}, auth.RequireLoopback(r)
	case err != nil:
		return visitor{}, err
	case !key.Allows(auth.ScopeRead):
		return visitor{}, errNoRead
	}
	return visitor{console.Viewer{Actor: key.Name(), MayOperate: key.Allows(auth.ScopeOperate), Tenant: key.Tenant()}, s}, nil
}

// visit shows the console to who may see it, and leads others to the form.
func (h *handler) visit(w http.ResponseWriter, r *http.Request) {
	v, err := h.who(r)
	switch {
	case err != nil && !refused(err):
		h.fail(w, r, err)
	case err != nil && r.Method != http.MethodGet && r.Method != http.MethodHead:
		lead(w, r, form(asked(r))+"&undone=1")
	case err != nil:
		lead(w, r, formFor(r))
	case v.session == nil:
		h.share(w, r, v, h.anonymous)
	case !v.session.renewable(time.Now()):
		h.share(w, r, v, h.signedIn)
	case atRoot(r):
		h.keep(w, r, v.session.renewed(time.Now()))
		h.share(w, r, v, h.signedIn)
	case r.Method == http.MethodGet:
		lead(w, r, formFor(r)) // which renews it and leads back
	default:
		h.share(w, r, v, h.signedIn)
	}
}

func (h *handler) share(w http.ResponseWriter, r *http.Request, v visitor, next http.Handler) {
	r = r.WithContext(context.WithValue(r.Context(), viewerKey{}, v.Viewer))
	if err := h.cfg.Share(w, r, v.Actor, next); err != nil {
		h.fail(w, r, err)
	}
}

// ask shows the form to who needs it. Others go on to where they wanted, with a new cookie if they have one.
func (h *handler) ask(w http.ResponseWriter, r *http.Request) {
	query := r.URL.Query()
	to := within(query.Get("to"))
	v, err := h.who(r)
	switch {
	case err == nil:
		if v.session != nil {
			h.keep(w, r, v.session.renewed(time.Now()))
		}
		lead(w, r, to)
	case !refused(err):
		h.fail(w, r, err)
	default:
		// Browsers keep the cookie back where a link of another site led here, as in a chat or a mail. They send it when this page, and not the
		// other one, asks again.
		if r.Header.Get("Sec-Fetch-Site") == "cross-site" && !query.Has("again") {
			w.Header().Set("Refresh", "0; url="+form(to)+"&again=1")
		}
		asked := page{Status: http.StatusOK, Title: "Sign in", Form: true, To: to}
		if query.Has("undone") {
			asked.Text = "You were not signed in any more. Nothing was changed."
		}
		h.show(w, r, asked)
	}
}

// What a form may take: few bytes, and not the time that a large batch has. Nobody needs a key to send one.
const (
	maxForm  = 8 << 10
	formTime = 5 * time.Second
)

// signIn takes the form.
func (h *handler) signIn(w http.ResponseWriter, r *http.Request) {
	err := h.cfg.Share(w, r, Nobody, http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		control := http.NewResponseController(w)
		_ = control.SetReadDeadline(time.Now().Add(formTime)) // without it the server's own holds
		r.Body = http.MaxBytesReader(w, r.Body, maxForm)
		if err := r.ParseForm(); err != nil {
			w.Header().Set("Connection", "close")
			h.show(w, r, unreadable)
			return
		}
		_ = control.SetReadDeadline(time.Time{})
		h.take(w, r, strings.TrimSpace(r.PostForm.Get("key")), within(r.PostForm.Get("to")))
	}))
	if err != nil {
		h.fail(w, r, err)
	}
}

// take lets in who has a key that holds. The log tells of one that does not, and nothing of the key.
func (h *handler) take(w http.ResponseWriter, r *http.Request, key, to string) {
	s := begin(key, time.Now())
	v, err := h.holder(r, &s, key)
	again := page{Status: http.StatusUnauthorized, Title: "Sign in", Form: true, To: to, Wrong: true, Text: "This key does not hold."}
	switch {
	case errors.Is(err, errNoRead):
		again.Status, again.Text = http.StatusForbidden, "This key may not look at anything: it lacks the scope read."
		fallthrough
	case errors.Is(err, auth.ErrUnknownKey):
		httpserver.Explain(r.Context(), "sign-in refused")
		if again.Status == http.StatusUnauthorized {
			w.Header().Set("WWW-Authenticate", auth.Challenge)
		}
		h.show(w, r, again)
	case err != nil:
		h.fail(w, r, err)
	case v.session == nil || h.keep(w, r, s):
		lead(w, r, to)
	default:
		h.show(w, r, away)
	}
}

func (h *handler) signOut(w http.ResponseWriter, r *http.Request) {
	http.SetCookie(w, cookie(r, "", -1))
	w.Header().Set("Clear-Site-Data", `"cache"`) // browsers keep what was found for the way back
	lead(w, r, "signin")
}

// keep sends a session's cookie. It reports false if that can't be sealed now.
func (h *handler) keep(w http.ResponseWriter, r *http.Request, s session) bool {
	sealed, err := h.seal.closed(r.Context(), s)
	if err != nil {
		httpserver.Explain(r.Context(), store.Describe(err))
		return false
	}
	http.SetCookie(w, cookie(r, sealed, int(time.Until(s.end)/time.Second)))
	return true
}

// refused tells that another key would let somebody in.
func refused(err error) bool { return errors.Is(err, auth.ErrUnknownKey) || errors.Is(err, errNoRead) }

// fail says why nobody can be let in here, or now.
func (h *handler) fail(w http.ResponseWriter, r *http.Request, err error) {
	switch {
	case errors.Is(err, auth.ErrUnknownHost):
		h.show(w, r, unknownHost)
	case errors.Is(err, auth.ErrCrossOrigin):
		h.show(w, r, foreign)
	case errors.Is(err, quota.ErrShare):
		h.show(w, r, yours)
	case errors.Is(err, quota.ErrFull):
		h.show(w, r, busy)
	case r.Context().Err() != nil:
		w.WriteHeader(httpserver.StatusClientGone)
	default:
		httpserver.Explain(r.Context(), store.Describe(err))
		h.show(w, r, away)
	}
}

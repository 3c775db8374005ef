package main

import (
	"context"
	"encoding/json"
	"fmt"
	"net"
	"net/http"
	"net/http/httptest"
	"strings"
	"sync/atomic"
	"testing"
	"testing/fstest"
	"time"

	"github.com/chromedp/chromedp"
	"github.com/google/uuid"
	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"

	"github.com/notifyq/notifyq"
	"github.com/notifyq/notifyq/internal/test/dbtest"
	"github.com/notifyq/notifyq/templates"
	"github.com/notifyq/notifyq/users"
)

const insecureHost = "app.test"

// inboxSite is an application with a strict Content-Security-Policy. The users' handler has another origin, and speaks HTTP/1.1.
type inboxSite struct {
	t        *testing.T
	db       *dbtest.DB
	people   *users.Client
	handler  http.Handler
	api      *http.Server
	url      string
	address  string // of api
	signedIn atomic.Value
	lifetime atomic.Int64                     // of tokens
	before   atomic.Pointer[http.HandlerFunc] // runs before each request of api

	tokens, streams, opened atomic.Int64
}

func serveInbox(t *testing.T) *inboxSite {
	t.Helper()
	s, ctx := &inboxSite{t: t, db: dbtest.New(t), address: "127.0.0.1:0"}, t.Context()
	s.signedIn.Store("ann")
	app := httptest.NewServer(http.HandlerFunc(s.serveApp))
	t.Cleanup(app.Close)
	s.url = app.URL
	queue, err := notifyq.NewClient(s.db.Pool, dbtest.WithMargins(notifyq.ClientConfig{Schema: s.db.Schema}))
	require.NoError(t, err)
	s.people, err = users.New(s.db.Pool, queue, users.Config{})
	require.NoError(t, err)
	inbox := users.Via{Channel: users.Inbox}
	email := users.Via{Channel: notifyq.ChannelEmail}
	push := users.Via{Channel: notifyq.ChannelPush, OptIn: true}
	require.NoError(t, s.people.SetCategory(ctx, "activity", users.Category{Title: "Mentions and reviews", Via: []users.Via{inbox, email, push}}))
	require.NoError(t, s.people.SetCategory(ctx, "billing", users.Category{Title: "Invoices", Via: []users.Via{email}}))
	require.NoError(t, queue.Policies().Set(ctx, "billing", notifyq.Policy{Essential: true}, notifyq.Operation{}))
	require.NoError(t, s.people.Put(ctx, users.User{ID: "ann"}, users.User{ID: "bob"}))
	set, err := templates.New(templates.Config{FS: fstest.MapFS{
		"activity/inbox.tmpl": {Data: []byte(`{{define "title"}}Unused{{end}}`)},
		"messages.ar.json":    {Data: []byte(`{"inbox.title": "الإشعارات", "inbox.tab.all": "الكل", "category.activity": "<b>النشاط</b>"}`)},
	}})
	require.NoError(t, err)
	served, err := users.New(s.db.Pool, queue, users.Config{Templates: set, Origins: []string{s.url, s.insecureURL()}})
	require.NoError(t, err)
	s.handler = served.Handler()
	s.start()
	t.Cleanup(func() { _ = s.api.Close() })
	return s
}

func (s *inboxSite) insecureURL() string { return strings.Replace(s.url, "127.0.0.1", insecureHost, 1) }

func (s *inboxSite) start() {
	listener, err := net.Listen("tcp", s.address)
	require.NoError(s.t, err)
	server := &http.Server{ReadHeaderTimeout: time.Minute, Handler: http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		if before := s.before.Load(); before != nil {
			(*before)(w, r)
		}
		if r.Method == http.MethodGet && r.URL.Path == "/me/stream" {
			s.streams.Add(1)
			s.opened.Add(1)
			defer s.streams.Add(-1)
		}
		s.handler.ServeHTTP(w, r)
	})}
	s.api, s.address = server, listener.Addr().String()
	go func() { _ = server.Serve(listener) }()
}

func (s *inboxSite) serveApp(w http.ResponseWriter, r *http.Request) {
	switch r.URL.Path {
	case "/token":
		id := r.FormValue("user")
		if id == "" {
			id = s.signedIn.Load().(string)
		}
		token, err := s.people.Token(r.Context(), id, time.Duration(s.lifetime.Load()))
		s.tokens.Add(1)
		if err != nil {
			w.WriteHeader(http.StatusUnauthorized)
		}
		fmt.Fprint(w, token)
	case "/avatar":
		w.Header().Set("Content-Type", "image/svg+xml")
		fmt.Fprintf(w, `<svg xmlns="http://www.w3.org/2000/svg" viewBox="0 0 34 34"><path d="M0 0h34v34H0z" fill="hsl(%s 70%% 88%%)"/>
<text x="17" y="21.5" text-anchor="middle" font-family="Inter,sans-serif" font-size="12" font-weight="600" fill="#333">%s</text></svg>`,
			r.FormValue("hue"), r.FormValue("text"))
	case "/style.css":
		w.Header().Set("Content-Type", "text/css")
		fmt.Fprint(w, `:root { color-scheme: light dark; font-family: Inter, sans-serif; background: light-dark(#f4f5f8, #101218) }
body { display: flex; align-items: center; margin: 10px 20px } h1 { flex: 1; margin: 0; font-size: 18px }
.themed { --notifyq-width: 300px } .themed::part(badge) { color: rgb(1, 2, 3) }`)
	default:
		w.Header().Set("Content-Security-Policy", fmt.Sprintf("default-src 'none'; script-src %s; connect-src 'self' %[1]s; "+
			"style-src 'self'; img-src 'self'; require-trusted-types-for 'script'; trusted-types 'none'", "http://"+s.address))
		fmt.Fprintf(w, `<!doctype html><html lang="en"><meta name="viewport" content="width=device-width"><title>Tracker</title>
<link rel="stylesheet" href="/style.css"><h1>Tracker</h1>
<script type="module" src="http://%s/me/inbox.js"></script><notifyq-inbox token-url="/token"></notifyq-inbox>`, s.address)
	}
}

type inboxItem map[string]any

func (s *inboxSite) send(user string, item inboxItem) {
	s.t.Helper()
	content, err := json.Marshal(item)
	require.NoError(s.t, err)
	_, err = s.people.Notify(s.t.Context(), users.Notice{
		Key: uuid.NewString(), Category: "activity", To: []string{user},
		Extra: map[notifyq.Channel]json.RawMessage{users.Inbox: content, notifyq.ChannelEmail: content, notifyq.ChannelPush: content},
	})
	require.NoError(s.t, err)
}

func (s *inboxSite) tell(user string, titles ...string) {
	s.t.Helper()
	for _, title := range titles {
		s.send(user, inboxItem{"title": title, "url": "#" + title})
	}
}

func (s *inboxSite) update(title, assignment string) {
	s.t.Helper()
	_, err := s.db.Fixture(s.t.Context(), fmt.Sprintf(`update %q.user_notices set %s where content ->> 'title' = $1`, s.db.Schema, assignment), title)
	require.NoError(s.t, err)
}

func (s *inboxSite) await(what string, condition func() bool) {
	s.t.Helper()
	require.Eventually(s.t, condition, time.Minute, 20*time.Millisecond, what)
}

func (s *inboxSite) awaitStreams(n int64) {
	s.t.Helper()
	s.await(fmt.Sprint(n, " open streams"), func() bool { return s.streams.Load() == n })
}

// inboxTab is a page with the component. In its expressions, $ and $$ search the shadow root of the element inbox.
type inboxTab struct {
	t     *testing.T
	ctx   context.Context //nolint:containedctx // it is the tab
	close func()
}

const inboxScope = `const inbox = document.querySelector('notifyq-inbox'), root = inbox.shadowRoot,
	$ = s => root.querySelector(s), $$ = s => [...root.querySelectorAll(s)];`

// visit leaves the page before the servers stop, which would cause errors on the console.
func visit(t *testing.T, tab context.Context, url string) inboxTab { //nolint:revive // t comes first in test helpers
	t.Helper()
	do(t, tab, chromedp.Navigate(url))
	t.Cleanup(func() { _ = chromedp.Do(tab, chromedp.Navigate("about:blank")) })
	return inboxTab{t: t, ctx: tab}
}

// another opens a window of the same browser.
func (p inboxTab) another(url string, options ...chromedp.ContextOption) inboxTab {
	p.t.Helper()
	p.ctx, p.close = chromedp.NewContext(p.ctx, options...)
	p.t.Cleanup(p.close)
	do(p.t, p.ctx, chromedp.Navigate(url))
	return p
}

func (p inboxTab) run(script string) {
	p.t.Helper()
	got(p.t, p.ctx, chromedp.Evaluate[bool]("(async () => {"+inboxScope+script+"; return true})()", chromedp.EvalAwaitPromise))
}

// await waits until an expression has the wanted value as a string.
func (p inboxTab) await(expression string, want any) {
	p.t.Helper()
	require.EventuallyWithT(p.t, func(c *assert.CollectT) {
		value, err := chromedp.Run(p.ctx, chromedp.Evaluate[string]("{"+inboxScope+"String("+expression+")}"))
		require.NoError(c, err)
		require.Equal(c, fmt.Sprint(want), value)
	}, time.Minute, 50*time.Millisecond, expression)
}

func (p inboxTab) awaitCount(want any) {
	p.t.Helper()
	p.await(`$('[part=badge]').textContent`, want)
}

func (p inboxTab) awaitTitles(want string) {
	p.t.Helper()
	p.await(`$('ul').ariaBusy === 'false' && $$('[part=title]').map(n => n.textContent)`, want)
}

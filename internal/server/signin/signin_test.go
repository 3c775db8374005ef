package signin

import (
	"context"
	"crypto/rand"
	"encoding/json"
	"errors"
	"io"
	"log/slog"
	"net/http"
	"net/http/cookiejar"
	"net/http/httptest"
	"net/url"
	"strings"
	"sync"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/notifyq/notifyq"
	"github.com/notifyq/notifyq/internal/server/auth"
	"github.com/notifyq/notifyq/internal/store"
	"github.com/notifyq/notifyq/internal/test/dbtest"
	"github.com/notifyq/notifyq/users"
)

func TestMain(m *testing.M) { dbtest.Main(m) }

const (
	operator = "operator-0123456789"
	reader   = "reader-0123456789"
	support  = "support-0123456789"
	shop     = "shop-0123456789ab"
	writer   = "writer-0123456789"
)

// site is a console with revocable keys, behind a proxy that strips a path prefix.
type site struct {
	*Config
	db          *dbtest.DB
	server      *httptest.Server
	mu          sync.Mutex
	keys        []auth.Key
	unavailable error
}

func open(t *testing.T) *site {
	t.Helper()
	s := &site{db: dbtest.New(t)}
	keys, err := auth.ParseKeys(operator + ":*:read+operate," + reader + ":*:read," + shop + ":shop:read+operate," + writer + ":*:schedule+webhooks," +
		support + ":*:read+reveal")
	require.NoError(t, err)
	s.keys = keys
	client, err := notifyq.NewClient(s.db.Pool, dbtest.WithMargins(notifyq.ClientConfig{Schema: s.db.Schema, Logger: slog.New(slog.DiscardHandler)}))
	require.NoError(t, err)
	s.Config = &Config{
		Client: client, Door: &auth.Door{Stored: auth.NewRing(s.known)}, Sessions: store.NewConsoleSessions(s.db.Pool, s.db.Schema),
		Logger: slog.New(slog.DiscardHandler),
		Share: func(w http.ResponseWriter, r *http.Request, _ string, next http.Handler) error {
			next.ServeHTTP(w, r)
			return nil
		},
	}
	s.server = s.process(t)
	return s
}

func (s *site) known(context.Context) (auth.Known, error) {
	s.mu.Lock()
	defer s.mu.Unlock()
	return auth.Known{Keys: s.keys, Ever: true}, s.unavailable
}

// revoke revokes all keys and starts a new server, because a running one caches keys for up to 5 s.
func (s *site) revoke(t *testing.T) {
	t.Helper()
	s.mu.Lock()
	s.keys = nil
	s.mu.Unlock()
	s.Door.Stored = auth.NewRing(s.known)
}

// process starts another console server, mounted at /x/y.
func (s *site) process(t *testing.T) *httptest.Server {
	t.Helper()
	mux := http.NewServeMux()
	mux.Handle("/x/y/", http.StripPrefix("/x/y", New(*s.Config)))
	server := httptest.NewServer(mux)
	t.Cleanup(server.Close)
	return server
}

// browser is a client with a path-aware cookie jar.
type browser struct {
	*site
	http *http.Client
}

func (s *site) browser(t *testing.T) *browser {
	t.Helper()
	jar, err := cookiejar.New(nil)
	require.NoError(t, err)
	return &browser{s, &http.Client{Jar: jar}}
}

type response struct {
	status     int
	path, body string // of the final page
	header     http.Header
}

func (b *browser) send(t *testing.T, method, path string, form url.Values, header ...string) response {
	t.Helper()
	r, err := http.NewRequestWithContext(t.Context(), method, b.server.URL+"/x/y/"+path, strings.NewReader(form.Encode()))
	require.NoError(t, err)
	if method == http.MethodPost {
		r.Header.Set("Content-Type", "application/x-www-form-urlencoded")
		r.Header.Set("Sec-Fetch-Site", "same-origin")
	}
	if len(header) == 2 {
		r.Header.Set(header[0], header[1])
	}
	got, err := b.http.Do(r)
	require.NoError(t, err)
	defer got.Body.Close()
	body, err := io.ReadAll(got.Body)
	require.NoError(t, err)
	return response{got.StatusCode, got.Request.URL.RequestURI(), string(body), got.Header}
}

func (b *browser) get(t *testing.T, path string, header ...string) response {
	t.Helper()
	return b.send(t, http.MethodGet, path, nil, header...)
}

func (b *browser) signIn(t *testing.T, key, to string) response {
	t.Helper()
	return b.send(t, http.MethodPost, "signin", url.Values{"key": {key}, "to": {to}})
}

// cookies are those that the browser would send to a page.
func (b *browser) cookies(t *testing.T, path string) []*http.Cookie {
	t.Helper()
	at, err := url.Parse(b.server.URL + path)
	require.NoError(t, err)
	return b.http.Jar.Cookies(at)
}

// has sets the browser's session cookie.
func (b *browser) has(t *testing.T, s session) {
	t.Helper()
	box := newCookieSealer(b.Sessions.Secret)
	value, err := box.encrypt(t.Context(), s)
	require.NoError(t, err)
	at, err := url.Parse(b.server.URL + "/x/y/")
	require.NoError(t, err)
	b.http.Jar.SetCookies(at, []*http.Cookie{{Name: cookieName, Value: value}})
}

func TestSignInReturnsToRequestedPage(t *testing.T) {
	t.Parallel()
	b := open(t).browser(t)
	prompt := b.get(t, "channels?a=b")
	require.Equal(t, "/x/y/signin?to=channels%3Fa%3Db", prompt.path)
	require.Contains(t, prompt.body, `name="to" value="channels?a=b"`)
	require.Contains(t, prompt.body, `autocomplete="current-password"`)
	require.Equal(t, http.StatusOK, b.get(t, "assets/style.css").status)

	in := b.signIn(t, " "+operator+"\n", "channels?a=b")
	require.Equal(t, "/x/y/channels?a=b", in.path)
	require.Contains(t, in.body, "Sign out")
	require.Len(t, b.cookies(t, "/x/y/jobs/1"), 1)
	require.Empty(t, b.cookies(t, "/x/other"), "the console's alone")
	require.Equal(t, "/x/y/channels", b.get(t, "signin?to=channels").path, "who is signed in is not asked")

	out := b.send(t, http.MethodPost, "signout", nil)
	require.Equal(t, "/x/y/signin", out.path)
	require.Empty(t, b.cookies(t, "/x/y/"))
	require.Contains(t, b.send(t, http.MethodPost, "channels/SMS/pause", nil).body, "Nothing was changed")
}

func TestCookieIsOpaqueHTTPOnlyAndSameSite(t *testing.T) {
	t.Parallel()
	b := open(t).browser(t)
	b.http.CheckRedirect = func(*http.Request, []*http.Request) error { return http.ErrUseLastResponse }
	in := b.signIn(t, operator, "")
	require.Regexp(t, `^notifyq_console=[\w-]+; Max-Age=\d+; HttpOnly; SameSite=Strict$`, in.header.Get("Set-Cookie"))
	require.NotContains(t, in.header.Get("Set-Cookie"), operator)
	in = b.send(t, http.MethodPost, "signin", url.Values{"key": {operator}}, "X-Forwarded-Proto", "https")
	require.Contains(t, in.header.Get("Set-Cookie"), "; Secure")
}

func TestInvalidKeyIsRejected(t *testing.T) {
	t.Parallel()
	b := open(t).browser(t)
	for key, status := range map[string]int{"": 401, "guess-0123456789": 401, strings.Repeat("x", maxFormBytes): 400, writer: 403} {
		a := b.signIn(t, key, "channels")
		require.Equal(t, status, a.status, a.body)
		require.Empty(t, b.cookies(t, "/x/y/"))
		if key != "" {
			require.NotContains(t, a.body, key)
		}
	}
	require.Contains(t, b.signIn(t, writer, "").body, "does not have the read scope")
}

func TestRevokedKeyEndsItsSessions(t *testing.T) {
	t.Parallel()
	b := open(t).browser(t)
	require.Equal(t, "/x/y/", b.signIn(t, operator, "").path)
	b.revoke(t)
	require.Equal(t, "/x/y/signin", b.get(t, "").path)

	a := b.send(t, http.MethodPost, "channels/EMAIL/pause", nil)
	require.Contains(t, a.body, "Nothing was changed.")
	require.Contains(t, a.body, `value="channels/EMAIL/pause"`, "which leads back to the channels")
}

func TestEveryProcessAcceptsTheCookie(t *testing.T) {
	t.Parallel()
	b := open(t).browser(t)
	b.signIn(t, operator, "")
	b.server = b.process(t) // cookies are shared across ports
	require.Equal(t, "/x/y/channels", b.get(t, "channels").path)
}

func TestIdleSessionExpires(t *testing.T) {
	t.Parallel()
	s, now := open(t), time.Now()
	for name, c := range map[string]struct {
		has            session
		holds, renewed bool
	}{
		"new":            {newSession(operator, now), true, false},
		"used":           {newSession(operator, now.Add(-2*time.Hour)), true, true},
		"left alone":     {newSession(operator, now.Add(-idleTimeout)), false, false},
		"for a day":      {newSession(operator, now.Add(-maxLifetime)).renewed(now), false, false},
		"for almost one": {newSession(operator, now.Add(-maxLifetime+time.Hour)).renewed(now), true, false},
	} {
		for _, page := range []string{"channels", "jobs/01890000-0000-7000-8000-000000000001"} {
			b := s.browser(t)
			b.has(t, c.has)
			had := b.cookies(t, "/x/y/")
			a := b.get(t, page)
			require.Equal(t, c.holds, a.path == "/x/y/"+page, "%s: %s", name, a.path)
			require.Equal(t, c.renewed, had[0].Value != b.cookies(t, "/x/y/")[0].Value, name)
			require.Len(t, b.cookies(t, "/x/y/jobs/1"), 1, name)
		}
	}
}

func TestTamperedCookieIsRejected(t *testing.T) {
	t.Parallel()
	b := open(t).browser(t)
	b.signIn(t, operator, "")
	value := b.cookies(t, "/x/y/")[0].Value
	for _, changed := range []string{"x", value[:len(value)-4], "AAAA" + value[4:], value[:30] + "AAAA" + value[34:]} {
		other := b.site.browser(t)
		require.Equal(t, "/x/y/signin", other.get(t, "", "Cookie", cookieName+"="+changed).path)
	}
}

func TestOtherSitesCanNeitherSignInNorOut(t *testing.T) {
	t.Parallel()
	b := open(t).browser(t)
	b.signIn(t, operator, "")
	for _, path := range []string{"signin", "signout", "channels/SMS/pause"} {
		a := b.send(t, http.MethodPost, path, url.Values{"key": {reader}}, "Sec-Fetch-Site", "cross-site")
		require.Equal(t, http.StatusForbidden, a.status)
	}
	require.Equal(t, "/x/y/", b.get(t, "").path, "still signed in")
}

// Browsers withhold a SameSite=Strict cookie until a console page makes the request.
func TestCrossSiteLinkReloadsToSendCookie(t *testing.T) {
	t.Parallel()
	b := open(t).browser(t)
	a := b.get(t, "signin?to=jobs%2F1", "Sec-Fetch-Site", "cross-site")
	require.Equal(t, "0; url=signin?to=jobs%2F1&again=1", a.header.Get("Refresh"))
	a = b.get(t, "signin?to=jobs%2F1&again=1", "Sec-Fetch-Site", "cross-site")
	require.Empty(t, a.header.Get("Refresh"), "once")
}

func TestScopesAndTenantLimitAccess(t *testing.T) {
	t.Parallel()
	s := open(t)
	b := s.browser(t)
	b.signIn(t, operator, "")
	a := b.send(t, http.MethodPost, "channels/SMS/pause", nil)
	require.Contains(t, a.body, "Channel paused.")
	require.Contains(t, a.body, "Resume SMS")

	b = s.browser(t)
	require.NotContains(t, b.signIn(t, reader, "channels").body, "Resume SMS")
	require.Equal(t, http.StatusForbidden, b.send(t, http.MethodPost, "channels/SMS/resume", nil).status)

	b = s.browser(t)
	require.Equal(t, http.StatusForbidden, b.signIn(t, shop, "channels").status)
	for _, tenant := range []string{"shop", "other", "other"} {
		_, err := s.Client.Schedule(t.Context(), notifyq.Notification{
			IdempotencyKey: rand.Text(), Tenant: tenant, Recipient: "a@b.example", Channel: notifyq.ChannelEmail, Payload: []byte(`{}`),
		})
		require.NoError(t, err)
	}
	require.Contains(t, b.get(t, "").body, "<strong>1</strong>", "of three")
}

func TestSignInReturns503WhenDatabaseIsDown(t *testing.T) {
	t.Parallel()
	s := open(t)
	s.Door.Keyless = true // only the database knows whether a key is needed
	s.unavailable = errors.New("unavailable")
	b := s.browser(t)
	for _, a := range []response{b.get(t, "channels"), b.get(t, "signin"), b.signIn(t, operator, "")} {
		require.Equal(t, http.StatusServiceUnavailable, a.status)
		require.Contains(t, a.body, "The database is unavailable")
	}
	require.Contains(t, b.signIn(t, operator, "").body, "Nothing was changed")
	require.NotContains(t, b.get(t, "channels").body, "Nothing was changed")
}

func TestLoopbackIsAllowedWithoutKeys(t *testing.T) {
	t.Parallel()
	s := open(t)
	s.Door.Stored = nil
	s.Door.Keyless = true
	b := s.browser(t)
	a := b.get(t, "channels")
	require.Equal(t, "/x/y/channels", a.path)
	require.Contains(t, a.body, "<span>anonymous</span>")
	require.NotContains(t, a.body, "Sign out")
	r := httptest.NewRequest(http.MethodGet, "/", nil)
	r.Host = "queue.example"
	w := httptest.NewRecorder()
	New(*s.Config).ServeHTTP(w, r)
	require.Equal(t, http.StatusForbidden, w.Code)
}

func TestSignInRedirectsOnlyWithinTheConsole(t *testing.T) {
	t.Parallel()
	for to, want := range map[string]string{
		"": "", "jobs/1": "jobs/1", "find?q=a%26b": "find?q=a%26b", "a%2Fb": "a%2Fb", "a:b": "a:b",
		"/other.example": "", "//other.example": "", "https://other.example": "", `\\other.example`: "", `a\..\..\b`: "", "../notifications": "",
		"jobs/../../x": "", "%2e%2e/x": "", "jobs//1": "", "a\nb": "", "%0d%0aSet-Cookie:x": "", "%zz": "",
	} {
		require.Equal(t, want, safeReturnURL(to), to)
	}
}

func TestSignOutClearsBrowserCache(t *testing.T) {
	t.Parallel()
	b := open(t).browser(t)
	b.signIn(t, operator, "")
	b.http.CheckRedirect = func(*http.Request, []*http.Request) error { return http.ErrUseLastResponse }
	require.Equal(t, `"cache"`, b.send(t, http.MethodPost, "signout", nil).header.Get("Clear-Site-Data"))
}

func TestSignOutInvalidatesCopiedCookiesOnEveryProcess(t *testing.T) {
	t.Parallel()
	s := open(t)
	first, second := s.server, s.process(t)
	owner := s.browser(t)
	copied := s.browser(t)
	colleague := s.browser(t)
	owner.has(t, newSession(operator, time.Now().Add(-2*time.Hour)))
	beforeRenewal := owner.cookies(t, "/x/y/")[0].String()
	owner.get(t, "find")
	afterRenewal := owner.cookies(t, "/x/y/")[0].String()
	require.NotEqual(t, beforeRenewal, afterRenewal)
	colleague.signIn(t, operator, "find")

	s.server = second
	require.Equal(t, "/x/y/find", copied.get(t, "find", "Cookie", afterRenewal).path)
	s.server = first
	owner.send(t, http.MethodPost, "signout", nil)
	for _, s.server = range []*httptest.Server{first, second} {
		for _, cookie := range []string{beforeRenewal, afterRenewal} {
			require.Equal(t, "/x/y/signin?to=find", copied.get(t, "find", "Cookie", cookie).path)
			require.Contains(t, copied.send(t, http.MethodPost, "channels/SMS/pause", nil, "Cookie", cookie).body, "Nothing was changed")
		}
		require.Equal(t, "/x/y/find", colleague.get(t, "find").path, "other sessions of the key continue")
	}
	require.Equal(t, "/x/y/find", owner.signIn(t, operator, "find").path)
}

func TestSessionStoreFailureIsReported(t *testing.T) {
	t.Parallel()
	b := open(t).browser(t)
	b.signIn(t, operator, "find")
	_, err := b.db.Pool.Exec(t.Context(), "drop table "+b.db.Schema+".console_signouts")
	require.NoError(t, err)
	require.Equal(t, http.StatusServiceUnavailable, b.get(t, "find").status)
	require.Contains(t, b.send(t, http.MethodPost, "signout", nil).body, "You are still signed in")
	require.Len(t, b.cookies(t, "/x/y/"), 1)
}

func TestRevealNeedsRevealOrOperateScope(t *testing.T) {
	t.Parallel()
	s := open(t)
	job, err := s.Client.Schedule(t.Context(), notifyq.Notification{
		IdempotencyKey: "k", Recipient: "a@b.example", Channel: notifyq.ChannelEmail, Payload: []byte(`{"text":"reset code"}`),
	})
	require.NoError(t, err)
	at := "jobs/" + job.ID.String()
	for key, allowed := range map[string]bool{reader: false, support: true, operator: true} {
		b := s.browser(t)
		require.Equal(t, allowed, strings.Contains(b.signIn(t, key, at).body, at+"/reveal"), key)
		revealed := b.send(t, http.MethodPost, at+"/reveal", url.Values{"reason": {"ticket 7"}})
		require.Equal(t, allowed, strings.Contains(revealed.body, "reset code"), key)
		require.Equal(t, !allowed, revealed.status == http.StatusForbidden, key)
	}
}

func TestAKeySeesTheSameUsersAsInTheAPI(t *testing.T) {
	t.Parallel()
	s := open(t)
	people, err := users.New(s.db.Pool, s.Client, users.Config{})
	require.NoError(t, err)
	require.NoError(t, people.Put(t.Context(), users.User{ID: "of-nobody"}))
	require.NoError(t, people.ForTenant("shop").Put(t.Context(), users.User{ID: "of-shop"}))
	s.keys, err = auth.ParseKeys(operator + ":*:read+operate+tenants," + reader + ":*:read+users," + shop + ":shop:read+users," + support + ":*:read+users+tenants")
	require.NoError(t, err)
	for key, want := range map[string][2]bool{operator: {}, reader: {true, false}, shop: {false, true}, support: {true, true}} {
		page := s.browser(t).signIn(t, key, "users").body
		require.Equal(t, want, [2]bool{strings.Contains(page, "of-nobody"), strings.Contains(page, "of-shop")}, key)
	}

	require.NoError(t, people.SetCategory(t.Context(), "news", users.Category{Via: []users.Via{{Channel: "SMS"}}}))
	require.NoError(t, people.ForTenant("shop").Put(t.Context(), users.User{ID: "of-shop", Addresses: map[notifyq.Channel]string{"SMS": "+14155550123"}}))
	sent, err := people.ForTenant("shop").Notify(t.Context(), users.Notice{
		Key: "k", Category: "news", To: []string{"of-shop"}, Extra: map[notifyq.Channel]json.RawMessage{"SMS": []byte(`{"text":"hello"}`)},
	})
	require.NoError(t, err)
	link := "jobs/" + sent.Jobs[0].String() + "/user"
	allowed := s.browser(t).signIn(t, support, link)
	require.Equal(t, http.StatusOK, allowed.status)

	for _, path := range []string{link, strings.TrimPrefix(allowed.path, "/x/y/")} {
		refused := s.browser(t).signIn(t, reader, path)
		require.Equal(t, http.StatusForbidden, refused.status)
		require.Contains(t, refused.body, "the tenants scope")
	}
}

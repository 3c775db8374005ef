package portallink_test

import (
	"html"
	"log/slog"
	"net/http"
	"net/http/httptest"
	"net/url"
	"regexp"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/notifyq/notifyq"
	"github.com/notifyq/notifyq/console"
	"github.com/notifyq/notifyq/internal/server/auth"
	"github.com/notifyq/notifyq/internal/server/httpserver"
	"github.com/notifyq/notifyq/internal/server/portallink"
	"github.com/notifyq/notifyq/internal/server/quota"
	"github.com/notifyq/notifyq/internal/store"
	"github.com/notifyq/notifyq/internal/test/dbtest"
	"github.com/notifyq/notifyq/internal/test/webhooktest"
)

func TestMain(m *testing.M) {
	dbtest.ExtendTimeouts()
	dbtest.Main(m)
}

const (
	publicURL  = "https://hooks.example.com/portal"
	backendKey = "backend-0123456789abcdef"
)

type site struct {
	*portallink.Handler

	t      *testing.T
	db     *dbtest.DB
	client *notifyq.Client
	keys   auth.Door
	full   atomic.Pointer[string] // the tenant whose quota is used up
}

func serve(t *testing.T, db *dbtest.DB, address string) *site {
	t.Helper()
	silent := slog.New(slog.DiscardHandler)
	webhooks := webhooktest.Config()
	webhooks.Topics = []string{"invoice.paid"}

	s := &site{t: t, db: db}
	s.setKeys(backendKey + ":*:webhooks")

	var err error
	s.client, err = notifyq.NewClient(db.Pool, dbtest.WithMargins(notifyq.ClientConfig{TenantWebhooks: webhooks, Schema: db.Schema, Logger: silent}))
	require.NoError(t, err)

	s.Handler, err = portallink.New(portallink.Config{
		Client: s.client,
		URL:    address,
		Portal: console.PortalOptions{Name: "Tracker", URL: "https://app.example.com/settings", Logger: silent},
		Keys:   &s.keys,
		Used:   store.NewConsoleSessions(db.Pool, db.Schema),
		Share: func(w http.ResponseWriter, r *http.Request, key string, next http.Handler) error {
			if full := s.full.Load(); full != nil && strings.HasSuffix(key, *full) {
				return quota.ErrShare
			}
			next.ServeHTTP(w, r)
			return nil
		},
	})
	require.NoError(t, err)
	return s
}

func (s *site) setKeys(setting string) {
	s.t.Helper()
	keys, err := auth.ParseKeys(setting)
	require.NoError(s.t, err)
	s.keys.Keys = keys
}

func (s *site) exec(sql string, args ...any) {
	s.t.Helper()
	_, err := s.db.Pool.Exec(s.t.Context(), strings.ReplaceAll(sql, "@", s.db.Schema+"."), args...)
	require.NoError(s.t, err)
}

func (s *site) token(tenant string) string {
	s.t.Helper()
	link, _, err := s.NewLink(s.t.Context(), tenant, "u42", "backend", auth.HashOf(backendKey))
	require.NoError(s.t, err)
	_, token, _ := strings.Cut(link, "/portal/open#")
	return token
}

// send posts the form, if there is one.
func (s *site) send(path, cookie string, form url.Values) *httptest.ResponseRecorder {
	r := httptest.NewRequest(http.MethodGet, path, nil)
	if form != nil {
		r = httptest.NewRequest(http.MethodPost, path, strings.NewReader(form.Encode()))
		r.Header.Set("Content-Type", "application/x-www-form-urlencoded")
	}
	r.AddCookie(&http.Cookie{Name: "portal_session", Value: cookie})

	w := httptest.NewRecorder()
	webhooktest.RequireCustomersWords(s.t, s).ServeHTTP(w, r)
	return w
}

// open returns the cookie for a token, or "".
func (s *site) open(token string) string {
	for _, cookie := range s.send("/session", "", url.Values{"token": {token}}).Result().Cookies() {
		return cookie.Value
	}
	return ""
}

func (s *site) admits(cookie string) bool {
	return s.send("/webhooks?account=acme", cookie, nil).Code == http.StatusOK
}

func TestLinkWorksOnce(t *testing.T) {
	t.Parallel()
	s := serve(t, dbtest.New(t), publicURL)
	token := s.token("acme")

	var wg sync.WaitGroup
	cookies := make([]string, 4)
	for i := range cookies {
		wg.Go(func() { cookies[i] = s.open(token) })
	}
	wg.Wait()

	admitted := strings.Fields(strings.Join(cookies, " "))
	require.Len(t, admitted, 1)
	require.True(t, s.admits(admitted[0]))

	form := url.Values{"token": {token}}
	require.Contains(t, s.send("/session", "", form).Body.String(), `href="https://app.example.com/settings"`)
	again := s.send("/session", admitted[0], form)
	require.Equal(t, http.StatusSeeOther, again.Code, "her own browser can reload the link")
	require.Empty(t, again.Header().Get("Set-Cookie"), "but gets no longer session")

	require.False(t, s.admits(s.token("acme")), "a link is no cookie")
	for _, other := range []string{"", "!", token[:len(token)/2], admitted[0]} {
		require.Empty(t, s.open(other))
	}
}

func TestLinkAndSessionExpire(t *testing.T) {
	t.Parallel()
	s := serve(t, dbtest.New(t), publicURL)
	require.Empty(t, s.open(s.Age(s.token("acme"), 5*time.Minute)))

	header := s.send("/session", "", url.Values{"token": {s.token("acme")}}).Header().Get("Set-Cookie")
	require.Contains(t, header, "; Max-Age=3600; HttpOnly; Secure; SameSite=Strict")

	cookie := s.open(s.token("acme"))
	require.True(t, s.admits(s.Age(cookie, 30*time.Minute)))
	require.False(t, s.admits(s.Age(cookie, time.Hour)))
	require.Contains(t, s.send("/webhooks?account=acme", s.Age(cookie, time.Hour), url.Values{}).Body.String(), "Nothing was changed")
}

func TestLinksAndSessionsEndWithTheirKey(t *testing.T) {
	t.Parallel()
	s := serve(t, dbtest.New(t), publicURL)
	token := s.token("acme")
	cookie := s.open(s.token("acme"))

	for _, keys := range []string{"", "another-0123456789abcdef:*:webhooks", backendKey + ":*:read"} {
		s.setKeys(keys)
		require.Empty(t, s.open(token), keys)
		require.False(t, s.admits(cookie), keys)
	}

	s.setKeys("")
	s.keys.Keyless = true
	require.True(t, s.admits(cookie), "-dev needs no key")
}

func TestCopysLinkDoesNotOpenTheOriginal(t *testing.T) {
	t.Parallel()
	original := serve(t, dbtest.New(t), publicURL)

	// A dump changes the database's OIDs. A snapshot of its disk keeps them.
	for _, copied := range []*site{serve(t, dbtest.New(t), publicURL), serve(t, original.db, "https://staging.example.com/portal")} {
		require.Empty(t, original.open(copied.token("acme")))

		cookie := copied.open(copied.token("acme"))
		require.True(t, copied.admits(cookie))
		require.False(t, original.admits(cookie))
	}
}

func TestPurgeOrMoveEndsLinksAndSessions(t *testing.T) {
	t.Parallel()
	s := serve(t, dbtest.New(t), publicURL)
	token := s.token("acme")
	cookie := s.open(s.token("acme"))
	requireClosed := func() {
		t.Helper()
		require.Empty(t, s.open(token))
		require.False(t, s.admits(cookie))
	}

	s.exec(`insert into @tenant_purges (tenant, actor, started_at) values ('acme', '', now())`)
	requireClosed()
	_, _, err := s.NewLink(t.Context(), "acme", "u42", "backend", auth.HashOf(backendKey))
	require.ErrorIs(t, err, notifyq.ErrTenantPurging)

	s.exec(`update @tenant_purges set finished_at = now()`)
	requireClosed()

	token = s.token("acme")
	cookie = s.open(s.token("acme"))
	require.True(t, s.admits(cookie), "the name can be used again")

	require.NoError(t, s.client.Limits().Set(t.Context(), "acme", notifyq.TenantLimits{Backlog: 1}, notifyq.Operation{}))
	s.exec(`update @tenant_limits set moved_at = now()`)
	requireClosed()
	_, _, err = s.NewLink(t.Context(), "acme", "u42", "backend", auth.HashOf(backendKey))
	require.ErrorIs(t, err, notifyq.ErrTenantMoved)
}

func TestEachTenantHasItsOwnQuota(t *testing.T) {
	t.Parallel()
	s := serve(t, dbtest.New(t), publicURL)
	token := s.token("bolt")
	cookie := s.open(s.token("bolt"))

	s.full.Store(new("bolt"))
	require.Equal(t, http.StatusTooManyRequests, s.send("/webhooks?account=bolt", cookie, nil).Code)
	require.Empty(t, s.open(token))
	require.True(t, s.admits(s.open(s.token("acme"))))

	s.full.Store(nil)
	require.NotEmpty(t, s.open(token), "a refused request does not use the link")
}

func TestFormsUseTheAPIsMemoryBudget(t *testing.T) {
	t.Parallel()
	s := serve(t, dbtest.New(t), publicURL)
	cookie := s.open(s.token("bolt"))

	post := func(path, cookie string) int {
		ctx := httpserver.WithMemory(t.Context(), quota.New(16<<10))
		r := httptest.NewRequestWithContext(ctx, http.MethodPost, path, strings.NewReader("Name="+strings.Repeat("x", 32<<10)))
		r.AddCookie(&http.Cookie{Name: "portal_session", Value: cookie})

		w := httptest.NewRecorder()
		s.ServeHTTP(w, r)
		return w.Code
	}

	require.Equal(t, http.StatusTooManyRequests, post("/webhooks?account=bolt", cookie))
	require.Equal(t, http.StatusForbidden, post("/webhooks?account=bolt", ""), "a stranger's form is not read")
	require.Equal(t, http.StatusBadRequest, post("/session", ""), "a link is small")
}

// plant gives both tenants mail and endpoints. Everything that acme's customer must not see has the word canary.
func (s *site) plant() (job notifyq.Job, othersEvent string) {
	ctx := s.t.Context()
	for tenant, names := range map[string][]string{"acme": {"crm", "canary"}, "bolt": {"crm", "canary-erp"}} {
		for _, name := range names {
			host := strings.Replace(tenant, "bolt", "canary", 1) + "." + name
			settings := notifyq.WebhookSettings{URL: "https://" + host + ".test/", Events: []string{"invoice.paid"}}
			_, _, err := s.client.ForTenant(tenant).WebhookEndpoints().Create(ctx, name, settings, notifyq.Operation{Actor: "canary"})
			require.NoError(s.t, err)
		}
	}

	othersEvent = "019b0000-0000-7000-8000-000000000017"
	s.exec(`select @send_webhook('bolt', 'invoice.paid', '{"a":"canary"}', $1)`, othersEvent)

	// Her endpoint once took the events of her tenant's mail, and another still does.
	s.exec(`select @send_webhook('acme', 'invoice.paid', '{"recipient":"canary"}')`)
	s.exec(`update @webhook_deliveries set topic = 'suppression.added' where endpoint_id in (select id from @tenant_endpoints where tenant = 'acme')`)
	s.exec(`update @tenant_endpoints set topics = '{}' where name = 'canary'`)
	s.exec(`select @send_webhook('acme', 'invoice.paid', '{"a":"her own"}')`)

	made, err := s.client.Schedule(ctx, notifyq.Notification{
		Tenant:         "acme",
		IdempotencyKey: "canary",
		Channel:        notifyq.ChannelEmail,
		Recipient:      "canary@example.com",
		Payload:        []byte(`{"subject":"canary"}`),
	})
	require.NoError(s.t, err)
	return made.Job, othersEvent
}

func TestCrawlReachesOnlyHerOwnWebhooks(t *testing.T) {
	t.Parallel()
	s := serve(t, dbtest.New(t), publicURL)
	job, othersEvent := s.plant()
	cookie := s.open(s.token("acme"))

	var mailEvent string
	row := s.db.Pool.QueryRow(t.Context(), "select event_id::text from "+s.db.Schema+".webhook_deliveries where topic = 'suppression.added' limit 1")
	require.NoError(t, row.Scan(&mailEvent))

	// She also types what she knows of the console.
	queue := []string{
		"/", "/activity", "/audit", "/find", "/failures", "/suppressions", "/tenants", "/users", "/receivers", "/jobs/" + job.ID.String(),
		"/webhooks?account=acme&failing", "/webhooks?account=acme&tenant=bolt", "/webhooks?account=bolt",
		"/webhooks/crm?account=acme&tenant=bolt", "/webhooks/canary?account=acme", "/webhooks/canary-erp?account=acme&tenant=bolt",
		"/webhooks/crm/deliveries/" + othersEvent + "?account=acme&tenant=bolt", "/webhooks/crm/deliveries/" + mailEvent + "?account=acme",
	}

	link := regexp.MustCompile(`(?:<a [^>]*href|action)="([^"#]+)"`)
	seen := map[string]bool{}
	var all strings.Builder
	for ; len(queue) > 0; queue = queue[1:] {
		if seen[queue[0]] {
			continue
		}
		seen[queue[0]] = true

		w := s.send(queue[0], cookie, nil)
		require.Less(t, w.Code, http.StatusInternalServerError, queue[0])
		require.NotRegexp(t, "canary|bolt|suppression", w.Body.String(), queue[0])
		all.Write(w.Body.Bytes())

		at, err := url.Parse(queue[0])
		require.NoError(t, err)
		for _, match := range append(link.FindAllStringSubmatch(w.Body.String(), -1), []string{"", w.Header().Get("Location")}) {
			target, err := at.Parse(html.UnescapeString(match[1]))
			require.NoError(t, err)
			if target.Host == "" {
				queue = append(queue, target.RequestURI())
			}
		}
	}
	t.Logf("crawled %d pages", len(seen))
	require.Contains(t, all.String(), "her own", "the crawl must reach her delivery's body")

	for _, path := range []string{"/webhooks/canary/delete?account=acme", "/webhooks/canary-erp/delete?account=acme&tenant=bolt"} {
		s.send(path, cookie, url.Values{})
	}
	reveal := s.send("/webhooks/crm/deliveries/"+mailEvent+"/reveal?account=acme", cookie, url.Values{"reason": {"curious"}})
	require.Equal(t, http.StatusNotFound, reveal.Code)
	s.send("/webhooks/crm/disable?account=acme&tenant=bolt", cookie, url.Values{})

	entries, _, err := s.client.AuditLog(t.Context(), notifyq.AuditParams{Actor: "u42 via backend"})
	require.NoError(t, err)
	require.Len(t, entries, 1)
	require.Equal(t, "acme", entries[0].Tenant)
}

func TestALinkWithATrailingSlashOpens(t *testing.T) {
	t.Parallel()
	s := serve(t, dbtest.New(t), publicURL)
	require.Equal(t, "../open", s.send("/open/", "", nil).Header().Get("Location"))
}

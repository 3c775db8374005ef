package users_test

import (
	"bufio"
	"context"
	"fmt"
	"net/http"
	"net/http/httptest"
	"os"
	"os/exec"
	"path"
	"regexp"
	"strings"
	"testing"
	"time"

	"github.com/google/uuid"
	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"

	"github.com/notifyq/notifyq"
	"github.com/notifyq/notifyq/internal/core"
	"github.com/notifyq/notifyq/internal/store/schema"
	"github.com/notifyq/notifyq/internal/test/level"
	"github.com/notifyq/notifyq/internal/test/nginxtest"
	"github.com/notifyq/notifyq/reports"
	"github.com/notifyq/notifyq/unsubscribe"
	"github.com/notifyq/notifyq/users"
)

// move is a schema from which every tenant but acme has moved to a copy.
type move struct {
	from *app
	to   *app
	mail map[string]notifyq.Delivery // by tenant, sent before the move
}

func offer() notifyq.Notification {
	return notifyq.Notification{
		IdempotencyKey: uuid.NewString(),
		Channel:        email,
		Category:       "offers",
		Recipient:      "ann@example.com",
		Payload:        []byte(`{}`),
	}
}

func (m *move) Deliver(_ context.Context, d notifyq.Delivery) (notifyq.Receipt, error) {
	m.mail[d.Tenant] = d
	return notifyq.Receipt{ProviderID: "a-unique-message-of-" + d.Tenant}, nil
}

// newMove gives acme, bolt and the empty tenant a job and events. The tenant people has only a user, and limited has only limits.
func newMove(t *testing.T) *move {
	ctx := t.Context()
	m := &move{from: newApp(t, users.Via{Channel: email}), mail: map[string]notifyq.Delivery{}}
	m.from.worker.UnsubscribeURL = "https://example.com/unsubscribe"
	m.from.worker.Providers[email] = notifyq.ProviderConfig{Provider: m}
	require.NoError(t, m.from.queue.Policies().Set(ctx, "offers", notifyq.Policy{Unsubscribe: true}, op))
	require.NoError(t, m.from.queue.Limits().Set(ctx, "limited", notifyq.TenantLimits{Paused: true}, op))
	m.from.tenant("people").put(person("zoe", "zoe@example.com"))

	for _, tenant := range []string{"", "acme", "bolt"} {
		_, err := m.from.queue.ForTenant(tenant).Schedule(ctx, offer())
		require.NoError(t, err)
		m.from.run(0)
	}

	_, err := m.from.pool.Exec(ctx, fmt.Sprintf(`
		select %[1]s.publish('order.paid', '{}', key => 'k', ordered => true, tenant => t), %[1]s.store_content('logo', t)
		  from unnest(array['', 'acme', 'bolt']) t`, m.from.db.Schema))
	require.NoError(t, err)

	m.to = moveOut(m.from, movedTenants)
	return m
}

const movedTenants = "'{bolt,people,limited}'"

const allowReordering = "notifyq.allow_reordering = on"

// moveOut moves tenants, an SQL array, to a new copy of from.
func moveOut(from *app, tenants string) *app {
	t := from.t
	to := newApp(t)
	to.copyFrom(from.db.Schema)

	require.NoError(t, to.db.Divide(t.Context(), "..", "tenant <> all ("+tenants+")", allowReordering))
	require.NoError(t, from.db.Divide(t.Context(), "..", "tenant = any ("+tenants+")", allowReordering))
	return to
}

// copyFrom replaces the app's data, as a dump and restore would.
func (a *app) copyFrom(source string) {
	for _, table := range schema.Tables() {
		const copySQL = "delete from %[1]s.%[3]s; insert into %[1]s.%[3]s overriding system value select * from %[2]s.%[3]s"
		_, err := a.pool.Exec(a.t.Context(), fmt.Sprintf(copySQL, a.db.Schema, source, table))
		require.NoError(a.t, err)
	}

	// A dump includes comments.
	_, err := a.pool.Exec(a.t.Context(), fmt.Sprintf(`do $$ begin
		execute format('comment on table %s.moved_users is %%L', obj_description('%s.moved_users'::regclass, 'pg_class'));
		end $$`, a.db.Schema, source))
	require.NoError(a.t, err)
}

func (m *move) divideAgain(t *testing.T) {
	_, err := m.to.queue.ForTenant("newer").Schedule(t.Context(), offer())
	require.NoError(t, err)

	require.ErrorContains(t, m.to.db.Divide(t.Context(), "..", "tenant <> all ("+movedTenants+")"), "already been divided")
	require.Equal(t, 1, m.to.count("notifications where tenant = 'newer'"))
	require.NoError(t, m.from.db.Divide(t.Context(), "..", "tenant = any ("+movedTenants+")"))
}

func TestSystemOldDatabaseRefusesAMovedTenant(t *testing.T) {
	level.Slow(t)
	t.Parallel()
	ctx := t.Context()
	m := newMove(t)
	m.divideAgain(t) // a second run changes nothing

	for _, rows := range []string{"outbox_events where topic = 'order.paid'", "outbox_signals", "contents"} {
		require.Equal(t, 2, m.from.count(rows), rows)
		require.Equal(t, 1, m.to.count(rows), rows)
	}

	for _, change := range []string{"backlog = 0", "paused_at = now()"} {
		_, err := m.from.pool.Exec(ctx, "update "+m.from.db.Schema+".tenant_limits set "+change+" where tenant = 'bolt'")
		require.ErrorContains(t, err, "tenant_has_moved", "an earlier release cannot undo the move")
	}

	errOf := func(_ any, err error) error { return err }
	for tenant, root := range map[string]*app{"bolt": m.from, "people": m.from, "limited": m.from, "acme": m.to} {
		require.ErrorIs(t, errOf(root.queue.ForTenant(tenant).Schedule(ctx, offer())), notifyq.ErrTenantMoved, tenant)
	}

	for tenant, root := range map[string]*app{"": m.from, "acme": m.from, "bolt": m.to} {
		require.NoError(t, errOf(root.queue.ForTenant(tenant).Schedule(ctx, offer())), tenant)
	}

	_, err := m.from.pool.Exec(ctx, "delete from "+m.from.db.Schema+".tenant_limits where tenant = 'bolt'")
	require.NoError(t, err)
	require.NoError(t, errOf(m.from.queue.ForTenant("bolt").Schedule(ctx, offer())), "the tenant has returned")
}

func TestSystemWaitingRequestsMoveWithTheirTenant(t *testing.T) {
	level.Slow(t)
	t.Parallel()
	from := newApp(t, users.Via{Channel: email})
	from.request("stays", "ann", newAnn, `"tenant": "acme"`)
	from.request("moves", "bob", newBob, `"tenant": "bolt"`)

	to := moveOut(from, "'{bolt}'")

	require.Equal(t, []string{"ann@example.com [stays]"}, from.run(0))
	require.Equal(t, []string{"bob@example.com [moves]"}, to.run(0))
	require.Empty(t, from.requests())
	require.Empty(t, to.requests())
	require.Contains(t, from.tryRequest(from.pool, newsRequest("late", "bob", `"tenant": "bolt"`)), "tenant_moved")
}

func TestSystemLateComplaintOfAMovedTenantStopsNoOther(t *testing.T) {
	level.Slow(t)
	t.Parallel()
	m := newMove(t)

	var job uuid.UUID
	require.NoError(t, m.to.pool.QueryRow(t.Context(), "select id from "+m.to.db.Schema+".notifications").Scan(&job))
	_, err := m.from.queue.RecordReports(t.Context(), []notifyq.Report{
		{Provider: "ses", Kind: notifyq.ReportComplained, Channel: email, Address: "ann@example.com", JobID: job},
		{Provider: "ses", Kind: notifyq.ReportComplained, Channel: email, Address: "cc@example.com", ProviderID: "a-unique-message-of-bolt"},
	})
	require.NoError(t, err)

	m.divideAgain(t) // a second run keeps the entries
	require.Equal(t, 2, m.from.count("suppressions"))
	require.Equal(t, 2, m.from.count("suppressions where tenant = 'bolt'"))
}

func TestSystemProxyRepeatsLateReportsAtTheNewDatabase(t *testing.T) {
	level.Slow(t)
	t.Parallel()
	m := newMove(t)
	old := servePublic(m.from)
	proxy := startProxy(t, old, servePublic(m.to))

	complaint := func(tenant, address string) string {
		return fmt.Sprintf(`{"kind":"complained","channel":"EMAIL","jobId":%q,"address":%q}`, m.mail[tenant].Key, address)
	}
	report := func(server string, reports ...string) int {
		return statusOf(t, "POST", server+"/reports/generic", reportToken, "["+strings.Join(reports, ",")+"]")
	}

	// The new database knows neither this job nor whose the last complaint is.
	_, err := m.from.queue.ForTenant("late").Schedule(t.Context(), offer())
	require.NoError(t, err)
	m.from.run(0)

	batch := []string{
		complaint("", "ann@example.com"),
		complaint("acme", "ann@example.com"),
		complaint("bolt", "ann@example.com"),
		complaint("late", "ann@example.com"),
		`{"kind":"complained","channel":"EMAIL","providerId":"a-unique-message-of-bolt","address":"cc@example.com"}`,
		`{"kind":"complained","channel":"EMAIL","address":"unknown@example.com"}`,
	}
	require.Equal(t, http.StatusOK, report(proxy, batch...))
	require.Zero(t, m.from.count("suppressions where tenant = 'bolt'"))
	require.Equal(t, 2, m.to.count("suppressions"))
	require.Equal(t, 2, m.to.count("suppressions where tenant = 'bolt'"))
	require.Equal(t, 2, m.from.count("suppressions where tenant in ('acme', 'late')"))

	_, err = m.to.queue.ForTenant("bolt").Schedule(t.Context(), offer())
	require.NoError(t, err)
	m.to.worker.UnsubscribeURL = "https://new.example.com/unsubscribe"
	require.Empty(t, m.to.run(0))

	// A search of recent jobs no longer finds this one.
	queue := core.Of(m.to.queue)
	_, err = queue.Store.PruneJobs(t.Context(), queue.Pool, uuid.Nil, -time.Second, 100)
	require.NoError(t, err)

	bounce := `{"kind":"bounced","channel":"EMAIL","providerId":"a-unique-message-of-bolt","address":"gone@example.com"}`
	require.Equal(t, http.StatusOK, report(proxy, bounce+strings.Repeat(" ", 1<<20)))
	require.Equal(t, 3, m.to.count("suppressions"))

	require.Equal(t, http.StatusOK, report(old, batch...), "without the proxy, a 410 could make the vendor disable the webhook")

	broken := httptest.NewServer(http.HandlerFunc(func(w http.ResponseWriter, _ *http.Request) { w.WriteHeader(http.StatusServiceUnavailable) }))
	defer broken.Close()

	duringOutage := startProxy(t, old, broken.URL)
	require.Equal(t, http.StatusServiceUnavailable, report(duringOutage, batch...), "the vendor must retry")
	require.Equal(t, http.StatusOK, report(duringOutage, complaint("acme", "bcc@example.com")))

	bolt := moveOut(m.to, "'{bolt}'")
	chain := startProxy(t, old, servePublic(m.to), servePublic(bolt))
	require.Equal(t, http.StatusOK, report(chain, complaint("bolt", "bcc@example.com"), complaint("late", "cc@example.com")))
	require.Equal(t, 4, bolt.count("suppressions"))
	require.Equal(t, 4, bolt.count("suppressions where tenant = 'bolt'"))
	require.Zero(t, m.to.count("suppressions"))
}

func TestSystemProxyRepeatsOldLinksAtTheNewDatabase(t *testing.T) {
	level.Slow(t)
	t.Parallel()
	m := newMove(t)
	old := servePublic(m.from)
	proxy := startProxy(t, old, servePublic(m.to))

	people := m.to.tenant("people")
	page, err := people.PreferencesURL(t.Context(), "zoe")
	require.NoError(t, err)
	token, err := people.Token(t.Context(), "zoe", 0)
	require.NoError(t, err)

	status := func(server, method, link, body string) int {
		return statusOf(t, method, server+strings.TrimPrefix(link, "https://example.com"), token, body)
	}
	requireRepeated := func(method, link, body string) {
		t.Helper()
		require.Equal(t, http.StatusGone, status(old, method, link, body))
		require.Equal(t, http.StatusOK, status(proxy, method, link, body))
	}

	const oneClick = "List-Unsubscribe=One-Click"
	link := m.mail["bolt"].UnsubscribeURL
	requireRepeated("GET", link, "")
	requireRepeated("POST", link, oneClick)
	require.Zero(t, m.from.count("suppressions"))

	_, err = m.to.queue.ForTenant("bolt").Schedule(t.Context(), offer())
	require.NoError(t, err)
	m.to.worker.UnsubscribeURL = "https://new.example.com/unsubscribe"
	require.Empty(t, m.to.run(0))
	require.Equal(t, 1, m.to.count("suppressions"))

	requireRepeated("POST", link, "action=undo")
	require.Zero(t, m.to.count("suppressions"), "the body was repeated")

	requireRepeated("GET", page, "")
	requireRepeated("GET", "/me/inbox", "")
	requireRepeated("PATCH", "/me/preferences", `{"preferences":[{"category":"news","channel":"EMAIL","enabled":false}]}`)
	require.Equal(t, 1, m.to.count("user_preferences where channel = 'EMAIL' and not enabled"))
	require.Equal(t, http.StatusGone, status(old, "POST", page, oneClick))

	require.Equal(t, http.StatusOK, status(proxy, "POST", m.mail["acme"].UnsubscribeURL, oneClick))
	require.Equal(t, 1, m.from.count("suppressions where tenant = 'acme'"))
	require.Equal(t, http.StatusNotFound, status(proxy, "GET", "/unsubscribe/unknown", ""))

	// Both databases are divided again. The last copy has never known the tenant late, and would accept its link.
	_, err = m.from.queue.ForTenant("late").Schedule(t.Context(), offer())
	require.NoError(t, err)
	m.from.run(0)

	late := moveOut(m.from, "'{late}'")
	bolt := moveOut(m.to, "'{bolt}'")
	chain := startProxy(t, old, servePublic(late), servePublic(m.to), servePublic(bolt))

	for tenant, home := range map[string]*app{"late": late, "bolt": bolt} {
		require.Equal(t, http.StatusOK, status(chain, "POST", m.mail[tenant].UnsubscribeURL, oneClick))
		require.Equal(t, 1, home.count("suppressions where tenant = '"+tenant+"'"), tenant)
	}
}

func TestSystemProxyRulesWorkTogetherAndLogNoLink(t *testing.T) {
	level.Slow(t)
	t.Parallel()
	m := newMove(t)
	old := servePublic(m.from)
	home := servePublic(m.to)

	// It drops every connection, which nginx reports in its error log.
	broken := httptest.NewServer(http.HandlerFunc(func(http.ResponseWriter, *http.Request) { panic(http.ErrAbortHandler) }))
	defer broken.Close()

	people := m.to.tenant("people")
	page, err := people.PreferencesURL(t.Context(), "zoe")
	require.NoError(t, err)
	page = strings.TrimPrefix(page, "https://example.com")
	unsubscribeLink := strings.TrimPrefix(m.mail["bolt"].UnsubscribeURL, "https://example.com")

	token, err := people.Token(t.Context(), "zoe", 0)
	require.NoError(t, err)

	inboxRule := func(api string) string {
		return strings.Replace(guideBlock(t, "guides/inbox.md", "nginx", ""), "http://127.0.0.1:3000", api, 1)
	}

	for name, c := range map[string]struct {
		rules string
		links []string
		want  int
	}{
		"inbox":            {inboxRule(home), []string{page}, http.StatusOK},
		"move":             {proxyRule(t, old, home), []string{page, unsubscribeLink}, http.StatusOK},
		"inbox and move":   {inboxRule(old) + proxyRule(t, old, home), []string{page, unsubscribeLink}, http.StatusOK},
		"move and inbox":   {proxyRule(t, old, home) + inboxRule(old), []string{page, unsubscribeLink}, http.StatusOK},
		"two moves":        {inboxRule(old) + proxyRule(t, old, old, home), []string{page, unsubscribeLink}, http.StatusOK},
		"inbox is down":    {inboxRule(broken.URL), []string{page}, http.StatusBadGateway},
		"old API is down":  {proxyRule(t, broken.URL, home), []string{page, unsubscribeLink}, http.StatusBadGateway},
		"new API is down":  {proxyRule(t, old, broken.URL), []string{page, unsubscribeLink}, http.StatusBadGateway},
		"next API is down": {proxyRule(t, old, broken.URL, home), []string{page, unsubscribeLink}, http.StatusBadGateway},
	} {
		t.Run(name, func(t *testing.T) {
			proxy, stop := nginxtest.Start(t, `location ~ \.js$ { return 404; } location /shop { return 410; }`+"\n"+c.rules)
			for _, link := range append(c.links, "/me/inbox?limit=1") {
				assert.Equal(t, c.want, statusOf(t, "GET", proxy+link, token, ""))
			}
			assert.Equal(t, http.StatusGone, statusOf(t, "GET", proxy+"/shop", "", ""), "the application's own response")

			if c.want == http.StatusOK {
				assert.Equal(t, http.StatusOK, statusOf(t, "GET", proxy+"/me/inbox.js", "", ""))
				assert.Equal(t, http.StatusBadRequest, statusOf(t, "GET", proxy+"/me/inbox?limit=0", token, ""), "the query arrives")
				requireFirstEvent(t, proxy+"/me/stream", token)
			}

			logs := stop()
			assert.Contains(t, logs, "/shop")
			for _, link := range c.links {
				assert.NotContains(t, logs, path.Base(link))
			}
		})
	}
}

// requireFirstEvent fails if a proxy buffers the stream.
func requireFirstEvent(t *testing.T, url, token string) {
	request, err := http.NewRequest("GET", url, nil)
	require.NoError(t, err)
	request.Header.Set("Authorization", "Bearer "+token)

	response, err := (&http.Client{Timeout: patience}).Do(request)
	require.NoError(t, err)
	defer response.Body.Close()

	lines := bufio.NewScanner(response.Body)
	for lines.Scan() {
		if strings.HasPrefix(lines.Text(), "data:") {
			return
		}
	}
	assert.Fail(t, "the stream has no event", "status %d, error %v", response.StatusCode, lines.Err())
}

func statusOf(t *testing.T, method, url, token, body string) int {
	request, err := http.NewRequest(method, url, strings.NewReader(body))
	require.NoError(t, err)
	request.Close = true
	request.Header.Set("Authorization", "Bearer "+token)
	request.Header.Set("Content-Type", "application/json")

	response, err := (&http.Client{Timeout: time.Minute}).Do(request)
	require.NoError(t, err)
	defer response.Body.Close()
	return response.StatusCode
}

const reportToken = "a-token-of-the-vendor"

func servePublic(a *app) (url string) {
	vendors, err := reports.New(reports.Config{Client: a.queue, GenericTokens: []string{reportToken}})
	require.NoError(a.t, err)

	mux := http.NewServeMux()
	mux.Handle("/reports/", vendors)
	mux.Handle("/me/", a.Handler())
	mux.Handle("/unsubscribe/", unsubscribe.Handler(a.queue, unsubscribe.Options{}))

	server := httptest.NewServer(mux)
	a.t.Cleanup(server.Close)
	return server.URL
}

// guideBlock returns the first block of code in a language that contains text, from the manual's page at path.
func guideBlock(t *testing.T, path, language, text string) string {
	page, err := os.ReadFile("../docs/" + path)
	require.NoError(t, err)

	for _, block := range regexp.MustCompile("(?s)```"+language+"\n(.*?)```").FindAllStringSubmatch(string(page), -1) {
		if strings.Contains(block[1], text) {
			return block[1]
		}
	}

	require.FailNow(t, "the guide has no such block", "%s, %s, %s", path, language, text)
	return ""
}

// proxyRule returns the guide's rule for a chain of APIs. It adds those in the middle as the guide describes.
func proxyRule(t *testing.T, apis ...string) string {
	first, last, found := strings.Cut(guideBlock(t, "reference/shards.md", "nginx", ""), "location @moved")
	require.True(t, found)

	rule := strings.Replace(first, "http://old-api:8080", apis[0], 1)
	name := "@moved"
	for i, api := range apis[1 : len(apis)-1] {
		next := fmt.Sprint("@moved", i)
		onward := "middle; proxy_intercept_errors on; recursive_error_pages on; error_page 410 = " + next
		rule += "location " + name + strings.NewReplacer("http://new-api:8080", api, "last", onward).Replace(last)
		name = next
	}

	return rule + "location " + name + strings.Replace(last, "http://new-api:8080", apis[len(apis)-1], 1)
}

// startProxy runs nginx with the guide's rule.
func startProxy(t *testing.T, apis ...string) (url string) {
	url, _ = nginxtest.Start(t, proxyRule(t, apis...))
	return url
}

func skipWithout(t *testing.T, tool string) {
	if _, err := exec.LookPath(tool); err != nil && os.Getenv("CI") == "" {
		t.Skip(tool + " is not installed")
	}
}

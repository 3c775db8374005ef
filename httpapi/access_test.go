package httpapi_test

import (
	"context"
	"errors"
	"net/http"
	"net/http/cookiejar"
	"net/url"
	"slices"
	"strings"
	"sync"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/notifyq/notifyq/httpapi"
	"github.com/notifyq/notifyq/internal/base/apikey"
	"github.com/notifyq/notifyq/internal/server/auth"
	"github.com/notifyq/notifyq/internal/server/standalone"
	"github.com/notifyq/notifyq/internal/store"
	"github.com/notifyq/notifyq/internal/test/dbtest"
	"github.com/notifyq/notifyq/internal/test/level"
)

const (
	acmeAll   = "acme-key-0123456789"
	acmeNew   = "acme-key-9876543210"
	acmeRead  = "acme-read-0123456789"
	otherAll  = "other-key-0123456789"
	noTenant  = "empty-key-0123456789"
	allSystem = "system-key-0123456789"
	scheduler = "sched-key-0123456789"
	operator  = "oper-key-0123456789"
	allScopes = ":schedule+read+operate"
)

func manyKeys(t *testing.T) func(*standalone.Config) {
	t.Helper()
	return keys(t, acmeAll+":acme"+allScopes+","+acmeNew+":acme"+allScopes+", "+acmeRead+":acme:read,"+otherAll+":other"+allScopes+","+
		noTenant+":"+allScopes+","+allSystem+":*"+allScopes+","+scheduler+":acme:schedule,"+operator+":acme:operate")
}

func bearer(key string) []string { return []string{"Authorization", "Bearer " + key} }

func TestOnlyKnownKeysAreAccepted(t *testing.T) {
	t.Parallel()
	s := serve(t, manyKeys(t))
	for _, header := range []string{
		"", "Bearer", "Bearer ", "Bearer x", "Basic " + acmeAll, acmeAll, "Bearer " + acmeAll + "x", "Bearer " + acmeAll[:18],
		"Bearer " + acmeAll + " " + acmeAll, "Bearer,Bearer " + acmeAll, "Bearer  ",
	} {
		for _, target := range []string{"/notifications", "/notifications/not-a-uuid", "/webhook-endpoints", "/notifications?x=1"} {
			a := s.get(t, target, "Authorization", header)
			a.requireProblem(t, http.StatusUnauthorized, "unauthorized")
			require.Equal(t, `Bearer realm="notifyq"`, a.header.Get("WWW-Authenticate"))
		}
		s.post(t, "/notifications", "{", "Authorization", header).requireProblem(t, http.StatusUnauthorized, "unauthorized")
	}
	r, err := http.NewRequestWithContext(t.Context(), http.MethodGet, s.url+"/notifications", nil)
	require.NoError(t, err)
	r.Header["Authorization"] = []string{"Bearer " + acmeAll, "Bearer " + otherAll}
	s.send(t, r).requireProblem(t, http.StatusUnauthorized, "unauthorized")
	s.get(t, "/notifications?key="+acmeAll).requireProblem(t, http.StatusUnauthorized, "unauthorized")
	require.Zero(t, s.stored(t))

	for _, key := range []string{acmeAll, acmeNew} {
		require.Equal(t, http.StatusOK, s.get(t, "/notifications", bearer(key)...).status)
	}
	require.Equal(t, http.StatusOK, s.get(t, "/notifications", "Authorization", "bearer   "+acmeAll).status)
	require.Equal(t, http.StatusOK, s.get(t, "/openapi.json").status, "the document is open")
}

func TestListsHoldNoOtherTenantsJobs(t *testing.T) {
	level.Slow(t)
	t.Parallel()
	s := serve(t, manyKeys(t))
	job := s.schedule(t, body(), bearer(acmeAll)...)
	require.Equal(t, "acme", job["tenant"])
	s.schedule(t, body(), bearer(otherAll)...) // the same key, another tenant: another job
	for _, key := range []string{otherAll, noTenant} {
		require.NotContains(t, s.get(t, "/notifications", bearer(key)...).body, job["id"])
	}
	s.schedule(t, body("idempotencyKey", `"2"`), bearer(acmeAll)...)
	cursor := *s.pageAs(t, "/notifications?limit=1", acmeAll).NextCursor
	s.get(t, "/notifications?limit=1&cursor="+cursor, bearer(otherAll)...).requireFault(t, "cursor")
	require.Len(t, s.pageAs(t, "/notifications", allSystem).Items, 3)
}

func TestEmptyTenantIsATenant(t *testing.T) {
	level.Slow(t)
	t.Parallel()
	s := serve(t, manyKeys(t))
	s.schedule(t, body(), bearer(acmeAll)...)
	job := s.schedule(t, body(), bearer(noTenant)...)
	require.Empty(t, job["tenant"])
	require.Len(t, s.pageAs(t, "/notifications", noTenant).Items, 1)
	require.Equal(t, job["id"], s.pageAs(t, "/notifications?idempotencyKey=k", allSystem).Items[0].ID)
}

func TestAuditLogRecordsActorAndReason(t *testing.T) {
	t.Parallel()
	s := serve(t, manyKeys(t))
	id := s.schedule(t, body(), bearer(acmeAll)...)["id"].(string)
	a := s.do(t, http.MethodDelete, "/notifications/"+id+"?reason=by+mistake", "", bearer(acmeAll)...)
	require.Equal(t, http.StatusOK, a.status, a.body)
	require.Equal(t, "by mistake", a.object(t)["reason"])
	s.post(t, "/channels/SMS/pause", `{"reason":"broken"}`, bearer(allSystem)...)
	var acme, system string
	require.NoError(t, s.db.Pool.QueryRow(t.Context(),
		"select actor from "+s.db.Schema+".operations where reason = 'by mistake'").Scan(&acme))
	require.NoError(t, s.db.Pool.QueryRow(t.Context(),
		"select actor from "+s.db.Schema+".operations where reason = 'broken'").Scan(&system))
	require.Regexp(t, "^key:[0-9a-f]{8}$", acme)
	require.Regexp(t, "^key:[0-9a-f]{8}$", system)
	require.NotEqual(t, acme, system)
}

// ask sends a request with no body and a custom Host header.
func (s *server) ask(t *testing.T, method, target, host string, headers ...string) testResponse {
	t.Helper()
	r, err := http.NewRequestWithContext(t.Context(), method, s.url+target, nil)
	require.NoError(t, err)
	r.Host = host
	for pair := range slices.Chunk(headers, 2) {
		r.Header.Set(pair[0], pair[1])
	}
	return s.send(t, r)
}

func TestKeylessServerRejectsCrossSiteRequests(t *testing.T) {
	level.Slow(t)
	t.Parallel()
	s := serve(t, nil)
	host := strings.TrimPrefix(s.url, "http://")
	const pause = "/channels/EMAIL/pause"
	for _, headers := range [][]string{
		{"Sec-Fetch-Site", "cross-site", "Origin", "https://evil.example"},
		{"Sec-Fetch-Site", "same-site"}, // another port of this machine
		{"Origin", "https://evil.example"},
		{"Origin", "null"},
		{"Origin", "http://localhost:1"},
	} {
		s.ask(t, http.MethodPost, pause, host, headers...).requireProblem(t, http.StatusForbidden, "cross_origin")
		s.ask(t, http.MethodDelete, "/notifications/01890000-0000-7000-8000-000000000001", host, headers...).
			requireProblem(t, http.StatusForbidden, "cross_origin")
	}
	for _, headers := range [][]string{
		{}, {"Sec-Fetch-Site", "same-origin", "Origin", s.url}, {"Sec-Fetch-Site", "none"}, {"Origin", s.url},
	} {
		require.Equal(t, http.StatusOK, s.ask(t, http.MethodPost, pause, host, headers...).status, headers)
	}
}

// DNS rebinding: the browser treats a page from another host name that resolves here as same-origin.
func TestKeylessServerRejectsOtherHostNames(t *testing.T) {
	level.Slow(t)
	t.Parallel()
	s := serve(t, nil)
	for _, host := range []string{
		"evil.example", "evil.example:3000", "localhost.evil.example", "192.0.2.1:3000", "[2001:db8::1]", "127.0.0.1.evil.example",
	} {
		for _, method := range []string{http.MethodGet, http.MethodPost} {
			s.ask(t, method, "/notifications", host, "Sec-Fetch-Site", "same-origin", "Origin", "http://"+host).
				requireProblem(t, http.StatusForbidden, "unknown_host")
		}
	}
	for _, host := range []string{
		"localhost", "LOCALHOST:8080", "127.0.0.1", "127.0.0.2:3000", "[::1]", "[::1]:3000",
		"x", "notifyq-api:3000", "my_service", "2130706433",
	} {
		require.Equal(t, http.StatusOK, s.ask(t, http.MethodGet, "/notifications", host).status, host)
	}
}

// Other sites do not have the key, and such servers have real host names.
func TestServerWithKeysAcceptsAnyHostAndOrigin(t *testing.T) {
	level.Slow(t)
	t.Parallel()
	s := serve(t, manyKeys(t))
	headers := append(bearer(allSystem), "Origin", "https://console.example", "Sec-Fetch-Site", "cross-site")
	require.Equal(t, http.StatusOK, s.ask(t, http.MethodPost, "/channels/EMAIL/pause", "notify.example", headers...).status)
}

// A page can post a form to any origin without a preflight.
func TestContentTypeOfEmptyBodyIsCheckedIfPresent(t *testing.T) {
	level.Slow(t)
	t.Parallel()
	s := serve(t, nil)
	const pause = "/channels/EMAIL/pause"
	for _, kind := range []string{"application/x-www-form-urlencoded", "text/plain", "multipart/form-data; boundary=x", "nothing"} {
		s.post(t, pause, "", "Content-Type", kind).requireProblem(t, http.StatusUnsupportedMediaType, "unsupported_media_type")
	}
	s.post(t, pause, "", "Content-Encoding", "gzip").requireProblem(t, http.StatusUnsupportedMediaType, "unsupported_media_type")
	require.Equal(t, http.StatusOK, s.post(t, pause, "", "Content-Type", "application/json").status)
	require.Equal(t, http.StatusOK, s.post(t, pause, "").status)
}

// storedKeys moves the keys that keys configures into the database.
func storedKeys(keys func(*standalone.Config)) func(*standalone.Config) {
	return func(c *standalone.Config) {
		keys(c)
		known := auth.Known{Ever: true, Keys: c.Keys}
		c.Keys, c.Stored = nil, auth.NewRing(func(context.Context) (auth.Known, error) { return known, nil })
	}
}

// ring is a fake key store whose reads return the test's current values immediately.
type ring struct {
	mu    sync.Mutex
	known auth.Known
	err   error
}

func (r *ring) read(context.Context) (auth.Known, error) {
	r.mu.Lock()
	defer r.mu.Unlock()
	return r.known, r.err
}

func TestKeyIsRequiredOnceOneWasStored(t *testing.T) {
	level.Slow(t)
	t.Parallel()
	const keyOfSettings = "of-settings-0123456789"
	errDown := errors.New("away")
	for name, c := range map[string]struct {
		known       auth.Known
		err         error
		set, closed bool // a key is configured; the API is not keyless
		none, wrong int  // statuses for a request without a key and with an unknown key
	}{
		"none is stored":                    {none: 200, wrong: 200},
		"one is revoked":                    {known: auth.Known{Ever: true}, none: 401, wrong: 401},
		"keys are unreadable":               {err: errDown, none: 503, wrong: 503},
		"none is stored, and one is needed": {closed: true, none: 401, wrong: 401},
		"the settings have one":             {set: true, none: 401, wrong: 401},
		"keys are set, and unreadable":      {set: true, err: errDown, none: 401, wrong: 503},
	} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			s := serve(t, func(cfg *standalone.Config) {
				cfg.Stored = auth.NewRing((&ring{known: c.known, err: c.err}).read)
				cfg.Keyless = !c.closed
				if c.set {
					keys(t, keyOfSettings+":acme:read")(cfg)
				}
			})
			codes := map[int]string{401: "unauthorized", 503: "database_unavailable"}
			for _, asked := range []struct {
				headers []string
				want    int
			}{{nil, c.none}, {bearer("unknown-0123456789"), c.wrong}} {
				a := s.get(t, "/notifications", asked.headers...)
				require.Equal(t, asked.want, a.status, a.body)
				if code := codes[asked.want]; code != "" {
					a.requireProblem(t, asked.want, code)
				}
			}
			if c.set {
				require.Equal(t, http.StatusOK, s.get(t, "/notifications", bearer(keyOfSettings)...).status)
			}
		})
	}
}

func TestRecordShowsTheNameOfAStoredKey(t *testing.T) {
	level.Slow(t)
	t.Parallel()
	known := auth.Known{Ever: true, Keys: []auth.Key{auth.Stored("ann", "*", []string{"operate", "teleport"}, apikey.Hash(acmeAll), time.Time{})}}
	s := serve(t, func(c *standalone.Config) { c.Stored = auth.NewRing((&ring{known: known}).read) })
	require.Equal(t, http.StatusOK, s.post(t, "/channels/SMS/pause", `{"reason":"broken"}`, bearer(acmeAll)...).status)
	var actor string
	require.NoError(t, s.db.Pool.QueryRow(t.Context(), "select actor from "+s.db.Schema+".operations").Scan(&actor))
	require.Equal(t, "ann", actor)
	require.NotContains(t, s.logs.String(), acmeAll)
}

func TestChangesNeedAReasonWhenConfigured(t *testing.T) {
	level.Slow(t)
	t.Parallel()
	s := serve(t, func(c *standalone.Config) {
		keys(t, acmeAll+":acme"+allScopes+","+allSystem+":*"+allScopes+"+tenants")(c)
		c.RequireReason = true
	})
	_, err := s.db.Pool.Exec(t.Context(), "insert into "+s.db.Schema+".outbox_discards values ($1, now(), 0, 't', '{}')", nobodysID)
	require.NoError(t, err)

	asked := 0
	for _, e := range httpapi.OperatorActions() {
		asked++
		require.True(t, e.TakesReason, "%s: who changes something can say why", e.Path)
		if e.Path == "/suppressions/import" {
			continue // not JSON: see TestSuppressionCSVStaysWithinTheTenant
		}
		if e.Path == "/policies/{category}/dry-run" { // it changes nothing
			require.Equal(t, http.StatusOK, s.do(t, e.Method, "/policies/news/dry-run", `{}`, bearer(allSystem)...).status)
			continue
		}
		target := strings.NewReplacer("{id}", nobodysID, "{channel}", "EMAIL", "{name}", "x", "{category}", "news", "{tenant}", "other").Replace(e.Path)
		required := map[string]string{
			"/suppressions":                    `"channel":"EMAIL","address":"r","allTenants":true,`,
			"/limits/defaults":                 `"weight":2,`,
			"/tenants/{tenant}/limits":         `"weight":2,`,
			"/tenants/{tenant}/keys":           `"name":"x","scopes":["read"],`,
			"/tenants/{tenant}/senders":        `"senders":[],`,
			"/channels/{channel}/budget":       `"daily":100000,`,
			"/webhook-endpoints":               `"name":"x","url":"https://example.test",`,
			"/webhook-endpoints/{name}":        `"events":[],`,
			"/webhook-endpoints/{name}/replay": `"state":"parked",`,
			"/notice-requests/retry":           `"category":"news",`,
			"/notice-requests/discard":         `"until":"2020-01-01T00:00:00Z",`,
			"/notice-requests/stop":            `"category":"news",`,
			"/events/discard":                  `"topic":"t","confirmation":"` + nobodysID + `",`,
			"/suppressions/remove":             `"address":"r","type":"manual",`,
			"/policies/{category}":             `"limits":[],`,
			"/notifications/cancel-by-key":     `"idempotencyKey":"k",`,
			"/recipients/erase":                `"recipient":"r",`, "/notifications/cancel": `"until":"2020-01-01T00:00:00Z",`,
		}[e.Path]
		because := func(reason string) testResponse {
			query, text := "", `{`+required+`"reason":"`+reason+`"}`
			if !e.HasBody {
				query, text = "?reason="+url.QueryEscape(reason), ""
			}
			if e.Path == "/webhook-endpoints" || strings.HasPrefix(e.Path, "/groups/") {
				query = "?tenant=acme"
			}
			if e.Path == "/replay" { // its body is a file
				query, text = "?vendorLog=true&reason="+url.QueryEscape(reason), nobodysID
			}
			return s.do(t, e.Method, target+query, text, bearer(allSystem)...)
		}
		if required == "" || !e.HasBody {
			s.do(t, e.Method, target, "", bearer(allSystem)...).requireFault(t, "reason")
		}
		because("  ").requireFault(t, "reason")
		require.NotEqual(t, http.StatusBadRequest, because("the provider is back").status, target)
		if e.HasBody && e.Path != "/replay" {
			for text, field := range map[string]string{`{}`: "reason", `{` + required + `"reason":7}`: "reason", `{"reason":null}`: "reason", `[]`: "body"} {
				s.do(t, e.Method, target, text, bearer(allSystem)...).requireFault(t, field)
			}
		}
	}
	require.GreaterOrEqual(t, asked, 6)
	require.Equal(t, http.StatusOK, s.do(t, http.MethodPost, "/redrives", `{"dryRun":true}`, bearer(allSystem)...).status, "counting changes nothing")
	s.do(t, http.MethodPost, "/redrives", `{"dryRun":false}`, bearer(allSystem)...).requireFault(t, "reason")
	require.Equal(t, http.StatusOK, s.get(t, "/webhook-endpoints", bearer(allSystem)...).status, "reading needs none")
	s.schedule(t, body(), bearer(acmeAll)...)
}

// withConsole enables the console and gives the client a cookie jar.
func withConsole(t *testing.T, change func(*standalone.Config)) *server {
	t.Helper()
	db := dbtest.New(t)
	s := serveOn(t, db, func(c *standalone.Config) {
		c.Console = store.NewConsoleSessions(db.Pool, db.Schema)
		change(c)
	})
	var err error
	s.http.Jar, err = cookiejar.New(nil)
	require.NoError(t, err)
	return s
}

func (s *server) signIn(t *testing.T, key, to string) testResponse {
	t.Helper()
	form := url.Values{"key": {key}, "to": {to}}
	return s.post(t, "/console/signin", form.Encode(), "Content-Type", "application/x-www-form-urlencoded", "Sec-Fetch-Site", "same-origin")
}

func TestConsoleRequiresAKey(t *testing.T) {
	level.Slow(t)
	t.Parallel()
	s := withConsole(t, manyKeys(t))
	require.Contains(t, s.get(t, "/console").body, `name="key"`)
	require.Equal(t, http.StatusUnauthorized, s.signIn(t, "guess-0123456789", "").status)
	a := s.signIn(t, allSystem, "channels")
	require.Equal(t, http.StatusOK, a.status)
	require.Contains(t, a.body, "Channels and workers")
	require.Contains(t, a.header.Get("Content-Security-Policy"), "script-src 'self'")
	require.Equal(t, http.StatusNotFound, s.get(t, "/console/nothing/ann@example.com").status)

	s.get(t, "/notifications/").requireProblem(t, http.StatusNotFound, "not_found")
	s.get(t, "/console//channels").requireProblem(t, http.StatusNotFound, "not_found")
	s.do(t, http.MethodDelete, "/console/channels", "").requireProblem(t, http.StatusMethodNotAllowed, "method_not_allowed")

	require.Contains(t, s.logs.String(), `"path":"/console/{page...}","status":401`)
	for _, personal := range []string{"ann@", "guess", allSystem} {
		require.NotContains(t, s.logs.String(), personal)
	}
	require.NotContains(t, s.get(t, "/openapi.json").body, "/console")
}

func TestConsoleIsOffByDefault(t *testing.T) {
	level.Slow(t)
	t.Parallel()
	s := serve(t, nil)
	for _, path := range []string{"/console", "/console/", "/console/signin", "/console/assets/style.css"} {
		s.get(t, path).requireProblem(t, http.StatusNotFound, "not_found")
	}
}

package console_test

import (
	"maps"
	"net/http"
	"net/http/httptest"
	"net/url"
	"strings"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/notifyq/notifyq"
	"github.com/notifyq/notifyq/console"
	"github.com/notifyq/notifyq/internal/test/level"
)

func TestTenantPageEditsLimitsAndShowsUsage(t *testing.T) {
	t.Parallel()
	b := open(t, console.Options{Viewer: operator})
	const name, query = "a&b", "?name=a%26b"
	b.schedule(notifyq.Notification{Tenant: name, IdempotencyKey: "k", Channel: "EMAIL", Recipient: "u@example.test", Payload: []byte(`{}`)})
	b.deliver(nil)
	b.post("tenants/pause"+query, nil)
	b.post("tenants/limits"+query, url.Values{"RatePerSecond": {" 0.5"}, "Horizon": {"1.5"}, "Channel0": {"email"}, "Monthly0": {"2000"}})
	for _, bad := range []string{"RatePerSecond=NaN", "Horizon=1e99", "Horizon=3651", "Backlog=-1", "Weight=1.5", "Channel0=&Daily0=1", "Channel0=!&Daily0=1"} {
		edits, err := url.ParseQuery(bad)
		require.NoError(t, err)
		form := limitsEntries(b.get("tenants" + query))
		maps.Copy(form, edits)
		status, page := b.post("tenants/limits"+query, form)
		require.Equal(t, http.StatusBadRequest, status, bad)
		require.Contains(t, page, `<strong class="bad">`, bad)
	}
	stored, err := b.client.Limits().Get(t.Context(), name)
	require.NoError(t, err)
	require.Equal(t, notifyq.TenantLimits{
		RatePerSecond: 0.5, Horizon: 36 * time.Hour, Paused: true, Quotas: map[notifyq.Channel]notifyq.Quota{"EMAIL": {Monthly: 2000}},
	}, stored.TenantLimits)
	page := b.follow(b.get("tenants"), "a&amp;b")
	for _, want := range []string{"1 of 2,000", `value="1.5"`, `name="Channel1"`, "tenants/resume" + query, "tenants/limits" + query} {
		require.Contains(t, page, want)
	}
}

func TestTenantPageEditsReserves(t *testing.T) {
	level.Slow(t)
	t.Parallel()
	b := open(t, console.Options{Viewer: operator})
	b.schedule(notifyq.Notification{Tenant: "acme", IdempotencyKey: "k", Channel: "EMAIL", Recipient: "u@example.test", Payload: []byte(`{}`)})
	b.deliver(nil)
	form := url.Values{"Backlog": {"9"}, "BacklogReserve": {"4"}, "Channel0": {"EMAIL"}, "Monthly0": {"3"}, "Reserve0": {"2"}}
	b.post("tenants/limits?name=acme", form)
	page := b.get("tenants?name=acme")
	require.Regexp(t, `(?s)HIGH jobs only.*name="BacklogReserve"[^>]* value="4".*name="Reserve0"[^>]* value="2"`, page)
	require.Regexp(t, `(?s)4 kept for HIGH jobs.*2 kept for HIGH jobs`, b.get("tenants"))
	status, page := b.post("tenants/limits?name=acme", limitsEntries(page, "Backlog", "4"))
	require.Equal(t, http.StatusBadRequest, status)
	require.Contains(t, page, "less than the backlog")
}

func TestLimitsFormShowsInheritedLimitsWithoutStoringThem(t *testing.T) {
	level.Slow(t)
	t.Parallel()
	b := open(t, console.Options{Viewer: operator})
	_, err := b.client.Limits().UpdateDefaults(t.Context(), func(l *notifyq.TenantLimits) {
		l.Backlog, l.Quotas = 9, map[notifyq.Channel]notifyq.Quota{"EMAIL": {Daily: 1}, "SMS": {Monthly: 8}}
	}, notifyq.Operation{})
	require.NoError(t, err)
	own := notifyq.TenantLimits{Quotas: map[notifyq.Channel]notifyq.Quota{"SMS": {Daily: 5}}}
	require.NoError(t, b.client.Limits().Set(t.Context(), "acme", own, notifyq.Operation{}))
	page := b.get("tenants?name=acme")
	require.Contains(t, page, "<dt>SMS quota</dt><dd>5 a day, 8 a month")
	require.Regexp(t, `(?s)"Backlog"[^>]* value="" placeholder="9 \(default\)".*"Daily0"[^>]* value="5">.*"Monthly0"[^>]* value="" placeholder="8 `, page)
}

func TestTenantViewerOnlyReadsItsOwnLimits(t *testing.T) {
	level.Slow(t)
	t.Parallel()
	b := open(t, acmeViewer(true))
	require.NoError(t, b.client.Limits().Set(t.Context(), "acme", notifyq.TenantLimits{
		Backlog: 7, BacklogReserve: 2, Quotas: map[notifyq.Channel]notifyq.Quota{"SMS": {Daily: 5, Reserve: 3}},
	}, notifyq.Operation{}))
	require.Regexp(t, `(?s)7 unfinished jobs, with 2 kept for HIGH jobs.*SMS reserve</dt><dd>3 `, b.get("tenants"))
	status, _ := b.send(http.MethodGet, "tenants?name=other", nil)
	require.Equal(t, http.StatusForbidden, status)
	for _, action := range []string{"limits", "pause", "resume"} {
		status, _ = b.post("tenants/"+action+"?name=acme", nil)
		require.Equal(t, http.StatusForbidden, status)
	}
}

func TestActionOnAMisspelledTenantShowsAWarningOnce(t *testing.T) {
	level.Slow(t)
	t.Parallel()
	b := open(t, console.Options{Viewer: operator})
	b.schedule(notifyq.Notification{Tenant: "acme", IdempotencyKey: "k", Channel: "EMAIL", Recipient: "u@example.test", Payload: []byte(`{}`)})
	handler := console.Handler(b.client, console.Options{Viewer: operator})
	paused, shown := httptest.NewRecorder(), httptest.NewRecorder()
	handler.ServeHTTP(paused, httptest.NewRequest(http.MethodPost, "/tenants/pause?name=Acme", nil))
	require.Equal(t, http.StatusSeeOther, paused.Code)
	next := httptest.NewRequest(http.MethodGet, "/"+strings.TrimPrefix(paused.Header().Get("Location"), "../"), nil)
	cookie, err := http.ParseSetCookie(paused.Header().Get("Set-Cookie"))
	require.NoError(t, err)
	next.AddCookie(cookie)
	handler.ServeHTTP(shown, next)
	require.Contains(t, shown.Body.String(), "Did you mean &#34;acme&#34;?")
	require.NotContains(t, shown.Body.String(), "notice good")
	require.Contains(t, shown.Header().Get("Set-Cookie"), "Max-Age=0")
}

func TestTenantPageEditsCapsAndExemptions(t *testing.T) {
	level.Slow(t)
	t.Parallel()
	b := open(t, console.Options{Viewer: operator})
	b.post("tenants/limits?name=acme", url.Values{
		"CountCopies": {"on"}, "Exempt": {"weight, backlog"}, "ContentBytes": {"1"}, "Policies": {"2"}, "PausedGroups": {"3"}, "Redrives": {"4"},
		"Suppressions": {"5"}, "WebhookEndpoints": {"6"}, "Users": {"7"}, "InboxItems": {"8"},
	})
	for field, bad := range map[string]string{"Policies": "-1", "ContentBytes": "1 MB", "Redrives": "1000000000000001", "Exempt": "backlogs"} {
		status, page := b.post("tenants/limits?name=acme", limitsEntries(b.get(acmePage), field, bad))
		require.Equal(t, http.StatusBadRequest, status, field)
		require.Contains(t, page, `<strong class="bad">`, field)
	}
	stored, err := b.client.Limits().Get(t.Context(), "acme")
	require.NoError(t, err)
	require.Equal(t, notifyq.TenantLimits{
		CountCopies: true, Exempt: []string{"backlog", "weight"},
		Caps: notifyq.Caps{ContentBytes: 1, Policies: 2, PausedGroups: 3, Redrives: 4, Suppressions: 5, WebhookEndpoints: 6, Users: 7, InboxItems: 8},
	}, stored.TenantLimits)
	require.Regexp(t, `(?s)At most 6.*name="CountCopies" checked.*name="Redrives"[^>]* value="4".*value="backlog, weight"`, b.get("tenants?name=acme"))
}

func TestTenantPagesShowAQuotaThatCopiesHaveFilled(t *testing.T) {
	level.Slow(t)
	t.Parallel()
	b := open(t, console.Options{Viewer: operator})
	_, err := b.client.Limits().UpdateDefaults(t.Context(), func(l *notifyq.TenantLimits) {
		l.CountCopies, l.Quotas["EMAIL"] = true, notifyq.Quota{Monthly: 3}
	}, notifyq.Operation{})
	require.NoError(t, err)
	b.schedule(notifyq.Notification{
		Tenant: "acme", IdempotencyKey: "k", Channel: "EMAIL", Recipient: "u@example.test", Payload: []byte(`{"cc":["a@example.test","b@example.test"]}`),
	})
	b.deliver(nil)
	for _, path := range []string{"tenants", "tenants?name=acme"} {
		require.Regexp(t, `(?s)Quota used.*1 \(quota: 3 of 3\)`, b.get(path))
	}
}

func TestWarningCookieIsSecureOverHTTPS(t *testing.T) {
	level.Slow(t)
	t.Parallel()
	b := open(t, console.Options{})
	b.schedule(notifyq.Notification{Tenant: "acme", IdempotencyKey: "k", Channel: "EMAIL", Recipient: "u@example.test", Payload: []byte(`{}`)})
	handler := console.Handler(b.client, console.Options{Viewer: operator})

	for _, c := range []struct {
		header, value string
		secure        bool
	}{
		{"Origin", "https://example.com", true},
		{"X-Forwarded-Proto", "https", true},
		{"Origin", "http://example.com", false},
	} {
		request := httptest.NewRequestWithContext(t.Context(), http.MethodPost, "/tenants/pause?name=Acme", nil)
		request.Header.Set(c.header, c.value)
		response := httptest.NewRecorder()
		handler.ServeHTTP(response, request)

		cookie, err := http.ParseSetCookie(response.Header().Get("Set-Cookie"))
		require.NoError(t, err)
		require.Equal(t, c.secure, cookie.Secure, c.value)
	}

	page := httptest.NewRecorder()
	handler.ServeHTTP(page, httptest.NewRequestWithContext(t.Context(), http.MethodGet, "/", nil))
	require.Contains(t, page.Body.String(), `<meta name="referrer" content="same-origin">`, "a proxy's policy could hide Origin")
}

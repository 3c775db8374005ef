package main

import (
	"context"
	"log/slog"
	"net/http"
	"net/http/httptest"
	"strings"
	"testing"
	"time"

	"github.com/chromedp/chromedp"
	"github.com/chromedp/chromedp/kb"
	"github.com/stretchr/testify/require"

	"github.com/notifyq/notifyq"
	"github.com/notifyq/notifyq/internal/server/auth"
	"github.com/notifyq/notifyq/internal/server/signin"
	"github.com/notifyq/notifyq/internal/store"
	"github.com/notifyq/notifyq/internal/test/dbtest"
	"github.com/notifyq/notifyq/internal/test/webhooktest"
	"github.com/notifyq/notifyq/users"
)

const signInKey = "support-key-0123456789"

// serveSignIn serves a console with a sign-in form over plain HTTP, where browsers ignore Clear-Site-Data.
func serveSignIn(t *testing.T) (client *notifyq.Client, people *users.Client, base string) {
	t.Helper()
	db := dbtest.New(t)
	silent := slog.New(slog.DiscardHandler)
	client, err := notifyq.NewClient(db.Pool, dbtest.WithMargins(notifyq.ClientConfig{
		Schema:         db.Schema,
		Logger:         silent,
		TenantWebhooks: webhooktest.Config(),
	}))
	require.NoError(t, err)
	people, err = users.New(db.Pool, client, users.Config{})
	require.NoError(t, err)

	keys, err := auth.ParseKeys(signInKey + ":*:read+operate+users")
	require.NoError(t, err)
	known := func(context.Context) (auth.Known, error) { return auth.Known{Keys: keys, Ever: true}, nil }
	server := httptest.NewServer(signin.New(signin.Config{
		Client:   client,
		Door:     &auth.Door{Stored: auth.NewRing(known)},
		Sessions: store.NewConsoleSessions(db.Pool, db.Schema),
		Logger:   silent,
		Share: func(w http.ResponseWriter, r *http.Request, _ string, next http.Handler) error {
			next.ServeHTTP(w, r)
			return nil
		},
	}))
	t.Cleanup(server.Close)
	return client, people, strings.Replace(server.URL, "127.0.0.1", insecureHost, 1) + "/"
}

func TestBackAfterSigningOutShowsNothingPersonal(t *testing.T) {
	tab := openTab(t, "Cross-Origin-Opener-Policy", "Clear-Site-Data") // both need a secure context
	client, people, base := serveSignIn(t)
	const address = "ann@example.com"
	for _, id := range []string{"u1", "u2"} {
		require.NoError(t, people.Put(t.Context(), users.User{ID: id, Addresses: map[notifyq.Channel]string{"EMAIL": address}}))
	}
	job, err := client.Schedule(t.Context(), notifyq.Notification{IdempotencyKey: "k", Recipient: address, Channel: "EMAIL", Payload: []byte(`{}`)})
	require.NoError(t, err)
	_, _, err = client.WebhookEndpoints().Create(t.Context(), "crm", notifyq.WebhookSettings{URL: "https://crm.test/hook"}, notifyq.Operation{})
	require.NoError(t, err)

	type step = chromedp.Action[chromedp.Void]
	enter := func(selector, text string) step {
		return loads(chromedp.SendKeys(chromedp.CSS(selector), text+kb.Enter))
	}
	ask := func(action string) step {
		return loads(chromedp.Func(func(ctx context.Context, _ *chromedp.Target) error {
			_, err := chromedp.Run(ctx, chromedp.Evaluate[bool](`{
				const form = document.querySelector('form[action*="`+action+`"]')
				form.elements.reason.value = 'ticket 7'
				form.submit()
				true
			}`))
			return err
		}))
	}
	source := func() string { return got(t, tab, chromedp.Evaluate[string](`document.documentElement.outerHTML`)) }
	signIn := func(page string) {
		do(t, tab, chromedp.Navigate(base+page), enter(`input[name=key]`, signInKey))
	}

	// A restored page and the browser's own error page fire no load event. And loads would return too early if a script changes
	// the history first.
	leave := func(how func()) {
		before := got(t, tab, chromedp.Evaluate[float64](`performance.timeOrigin`))
		how()
		require.Eventually(t, func() bool {
			now, err := chromedp.Run(tab, chromedp.Evaluate[float64](`document.readyState === 'complete' && document.body.firstChild ? performance.timeOrigin : 0`))
			return err == nil && now != 0 && now != before
		}, time.Minute, 20*time.Millisecond)
	}
	signOut := func() { leave(func() { do(t, tab, chromedp.Click(`.who button`)) }) }
	goBack := func() { leave(func() { got(t, tab, chromedp.Evaluate[bool](`history.back(); true`)) }) }

	for _, c := range []struct {
		page  string
		steps []step
		shows string
	}{
		{"find", []step{enter(`main input[name=q]`, address)}, address},
		{"users", []step{loads(chromedp.Click(`tbody a`)), ask("/reveal")}, address},
		{"jobs/" + job.ID.String(), []step{ask("/reveal")}, address},
		{"suppressions", []step{enter(`main input[name=Address]`, address)}, address},
		{"webhooks/crm?tenant=", []step{ask("/rotate")}, "whsec_"},
	} {
		signIn(c.page)
		do(t, tab, c.steps...)
		require.Contains(t, source(), c.shows, c.page)
		signOut()
		goBack()
		require.NotContains(t, source(), c.shows, c.page)
		require.Contains(t, source(), `name="key"`, c.page)
	}

	// The script cannot reach earlier entries of the history, so the browser's cache must refuse them.
	signIn("users")
	require.False(t, got(t, tab, chromedp.Evaluate[bool](`isSecureContext`)))
	do(t, tab, enter(`main input[name=q]`, address), loads(chromedp.Click(`tbody a`)))
	signOut()

	goBack()
	require.Contains(t, source(), `name="key"`, "the user's page is gone")
	goBack()
	require.NotContains(t, source(), address)

	// Chromium never restores the response to a POST, but other browsers may. Asking the server must not repeat the action.
	signIn("jobs/" + job.ID.String())
	do(t, tab, ask("/reveal"))
	require.Contains(t, source(), address)
	do(t, tab, loads(chromedp.Func(func(ctx context.Context, _ *chromedp.Target) error {
		_, err := chromedp.Run(ctx, chromedp.Evaluate[bool](`dispatchEvent(new PageTransitionEvent('pageshow', {persisted: true}))`))
		return err
	})))
	require.Contains(t, source(), job.ID.String())
	require.NotContains(t, source(), address, "only a second reveal would show it")
}

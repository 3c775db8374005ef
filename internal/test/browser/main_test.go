package main

import (
	"context"
	"fmt"
	"net/http/httptest"
	"os/exec"
	"slices"
	"strings"
	"sync"
	"testing"
	"time"

	"github.com/chromedp/cdproto/cdp"
	"github.com/chromedp/cdproto/target"
	"github.com/chromedp/chromedp"
	"github.com/stretchr/testify/require"

	"github.com/notifyq/notifyq/internal/test/dbtest"
	"github.com/notifyq/notifyq/internal/test/level"
)

func TestMain(m *testing.M) {
	dbtest.ExtendTimeouts()
	dbtest.Main(m)
}

// chromium is shared by all tests because it is slow to start. It runs while any test holds it; every test takes its
// hold before the parallel tests continue.
var chromium struct {
	mu   sync.Mutex
	tabs int
	ctx  context.Context //nolint:containedctx // owns the browser
	end  func()
	err  error
}

func holdBrowser(t *testing.T) context.Context {
	t.Helper()
	c := &chromium
	c.mu.Lock()
	defer c.mu.Unlock()
	if c.tabs++; c.tabs == 1 {
		c.ctx, c.end = openBrowser(context.Background(),
			chromedp.Flag("no-proxy-server", true),
			chromedp.Flag("host-resolver-rules", "MAP "+insecureHost+" 127.0.0.1"),
		)
		c.err = chromedp.Do(c.ctx)
	}
	t.Cleanup(func() {
		c.mu.Lock()
		defer c.mu.Unlock()
		if c.tabs--; c.tabs == 0 {
			c.end()
		}
	})
	require.NoError(t, c.err)
	return c.ctx
}

// openTab opens a tab and fails the test on unexpected console errors. It skips if Chromium is missing.
func openTab(t *testing.T, expected ...string) context.Context {
	t.Helper()
	if _, err := exec.LookPath("chromium"); err != nil {
		t.Skip("chromium is not installed")
	}
	browser := holdBrowser(t)
	t.Parallel()
	tab, closeTab := chromedp.NewContext(browser)
	require.NoError(t, chromedp.Do(tab, chromedp.EmulateViewport(1280, 800)))
	output := chromedp.Console(tab)
	t.Cleanup(func() {
		time.AfterFunc(100*time.Millisecond, closeTab) // ends the messages
		for message, err := range output {
			if err != nil {
				break
			}
			if message.Type == "debug" || message.Type == "info" { // advice about password forms, and that signing out cleared the cache
				continue
			}
			if slices.ContainsFunc(expected, func(text string) bool { return strings.Contains(message.Text, text) }) {
				continue
			}
			t.Errorf("the page says on its console: %s: %s", message.Type, message.Text)
		}
	})
	limited, cancel := context.WithTimeout(tab, 6*time.Minute) // reached only by failing tests
	t.Cleanup(cancel)
	return limited
}

// serveIncident starts a simulated incident and returns its console's URL.
func serveIncident(t *testing.T) (m *incident, base string) {
	t.Helper()
	return serveOrders(t, level.Size(lastOrders, allOrders))
}

// serveOrders is serveIncident with a given number of orders.
func serveOrders(t *testing.T, orders int) (m *incident, base string) {
	t.Helper()
	db := dbtest.New(t)
	m, err := begin(t.Context(), db.Pool, db.Schema, orders)
	require.NoError(t, err)
	t.Cleanup(m.end)
	server := httptest.NewServer(m.service())
	t.Cleanup(server.Close)
	return m, server.URL + prefix
}

// do fails the test unless all steps work.
func do(t *testing.T, tab context.Context, steps ...chromedp.Action[chromedp.Void]) { //nolint:revive // t comes first in test helpers
	t.Helper()
	for i, step := range steps {
		if err := chromedp.Do(tab, step); err != nil {
			require.NoError(t, err, "step %d of %d failed at %s", i+1, len(steps), describePage(tab))
		}
	}
}

// got runs an action and returns its result.
func got[T any](t *testing.T, tab context.Context, a chromedp.Action[T]) T { //nolint:revive // t comes first in test helpers
	t.Helper()
	found, err := chromedp.Run(tab, a)
	if err != nil {
		require.NoError(t, err, "the action failed at %s", describePage(tab))
	}
	return found
}

// describePage returns a tab's URL and title, even after the tab's deadline. It asks the browser, because the page may hang.
func describePage(tab context.Context) string {
	c := chromedp.FromContext(tab)
	if c.Target == nil {
		return "a tab that did not open"
	}

	ctx, cancel := context.WithTimeout(context.WithoutCancel(tab), 10*time.Second)
	defer cancel()

	page, err := cdp.Call(ctx, c.Browser, target.GetTargetInfo, target.GetTargetInfoParams{TargetID: c.Target.TargetID})
	if err != nil {
		return fmt.Sprintf("an unknown URL (%v)", err)
	}
	return fmt.Sprintf("%s (title %q)", page.TargetInfo.URL, page.TargetInfo.Title)
}

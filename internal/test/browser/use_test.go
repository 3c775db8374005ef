package main

import (
	"context"
	"testing"

	"github.com/chromedp/chromedp"
	"github.com/chromedp/chromedp/kb"
	"github.com/stretchr/testify/require"
)

// press types keys, one after the other, wherever the focus is.
func press(keys ...string) chromedp.Action[chromedp.Void] {
	var steps []chromedp.Action[chromedp.Void]
	for _, key := range keys {
		steps = append(steps, chromedp.KeyEvent(key))
	}
	return chromedp.Steps(steps...)
}

const focused = `(document.activeElement.innerText || document.activeElement.getAttribute('aria-label') || document.activeElement.name || '').trim()`

// tabTo presses Tab until the named element has the focus.
func tabTo(t *testing.T, tab context.Context, name string) { //nolint:revive // t comes first in test helpers
	t.Helper()
	for range 60 {
		do(t, tab, press(kb.Tab))
		if got(t, tab, chromedp.Evaluate[string](focused)) == name {
			return
		}
	}
	require.Fail(t, "the tab key does not lead to "+name)
}

func TestNotificationIsFoundAndRedrivenByKeyboardAlone(t *testing.T) {
	tab := openTab(t)
	m, base := serveIncident(t)
	do(t, tab, chromedp.Navigate(base), press(kb.Tab))
	require.Equal(t, "Skip to content", got(t, tab, chromedp.Evaluate[string](focused)))
	tabTo(t, tab, "Recipient, key or ID")
	do(t, tab, loads(press("gone39@example.com", kb.Enter)), chromedp.WaitVisible(`#why`))
	require.Contains(t, got(t, tab, chromedp.Text(`#why`)), "The provider permanently rejected the job")
	require.Contains(t, got(t, tab, chromedp.Location()), m.refused.String())

	tabTo(t, tab, "Redrive …")
	do(t, tab, press(kb.Enter))
	tabTo(t, tab, "reason")
	do(t, tab, press("the mailbox is back"))
	tabTo(t, tab, "Redrive")
	do(t, tab, loads(press(kb.Enter)), chromedp.WaitVisible(`[role=status]`))
	require.Equal(t, "Job redriven.", got(t, tab, chromedp.Text(`[role=status]`)))
	require.Contains(t, got(t, tab, chromedp.Text(`#timeline`)), "the mailbox is back")
}

func TestRefreshKeepsSelectionAndOpenForms(t *testing.T) {
	tab := openTab(t)
	m, base := serveIncident(t)
	// Mark the live sections, refresh, and return the sections that were not replaced.
	const refresh = `document.querySelectorAll('[data-live]').forEach(p => p.before1 = true); inFlight = null; refresh().then(() =>
		[...document.querySelectorAll('[data-live]')].filter(p => p.before1).map(p => p.id))`
	refreshed := func() []string { return got(t, tab, chromedp.Evaluate[[]string](refresh, chromedp.EvalAwaitPromise)) }

	do(t, tab, chromedp.Navigate(base+"jobs/"+m.refused.String()))
	require.Empty(t, refreshed())
	got(t, tab, chromedp.Evaluate[any](`document.getSelection().selectAllChildren(document.querySelector('#facts code')), null`))
	require.Equal(t, []string{"facts"}, refreshed())
	do(t, tab, chromedp.Navigate(base+"channels"), chromedp.Click(`#channels summary`))
	require.Equal(t, []string{"channels"}, refreshed())
}

func TestConsoleWorksWithoutScript(t *testing.T) {
	tab := openTab(t)
	m, base := serveIncident(t)
	do(t, tab, withScripts(false), chromedp.Navigate(base+"jobs/"+m.deadLettered.String()))
	do(t, tab, chromedp.Click(`#reveal summary`), loads(chromedp.SendKeys(`#reveal input[name=reason]`, "she asks"+kb.Enter)),
		chromedp.WaitReady(`main section pre`))
	page := got(t, tab, chromedp.OuterHTML(`main`))
	require.Contains(t, page, "slow39@example.com")
	require.Contains(t, page, "&lt;script&gt;alert(1)&lt;/script&gt;")
	do(t, tab, loads(chromedp.Click(`nav a[href$=deliverability]`)), loads(chromedp.Click(`nav a[href$=channels]`)), chromedp.WaitReady(`#workers`))
}

func TestBackButtonKeepsSearchResults(t *testing.T) {
	tab := openTab(t)
	_, base := serveIncident(t)
	do(t, tab, chromedp.Navigate(base+"find"), loads(chromedp.SendKeys(`main input[name=q]`, "order-4"+kb.Enter)), chromedp.WaitReady(`tbody a`))
	do(t, tab, loads(chromedp.Click(`tbody a`)), chromedp.WaitReady(`#why`), chromedp.NavigateBack(), chromedp.WaitReady(`tbody a`))
	require.Contains(t, got(t, tab, chromedp.Location()), "/find")
}

func TestFilteredJobsAreCountedAndCancelled(t *testing.T) {
	tab := openTab(t)
	_, base := serveIncident(t)
	do(t, tab, chromedp.Navigate(base), loads(chromedp.Click(`#counts a[href$=PENDING]`)), loads(chromedp.SendKeys(`input[name=channel]`, "LETTER"+kb.Enter)),
		loads(chromedp.Click(`a[href^="activity/cancel?channel=LETTER"]`)), chromedp.WaitVisible(`button.danger`))
	require.Equal(t, "Cancel 9 jobs?", got(t, tab, chromedp.Text(`h1`)))
	do(t, tab, loads(chromedp.Click(`button.danger`)), chromedp.WaitVisible(`[role=status]`))
	require.Contains(t, got(t, tab, chromedp.Text(`[role=status]`)), "9 jobs cancelled.")
}

func TestFailedRefreshIsShownAndAgesAdvance(t *testing.T) {
	tab := openTab(t)
	_, base := serveIncident(t)
	do(t, tab, chromedp.Navigate(base))
	const tenMinutesLater = `{ const now = Date.now(); Date.now = () => now + 600000 }
		window.fetch = () => Promise.reject(new Error('offline')); inFlight = null
		refresh().then(() => document.querySelector('main').innerText)`
	page := got(t, tab, chromedp.Evaluate[string](tenMinutesLater, chromedp.EvalAwaitPromise))
	require.Contains(t, page, "could not be refreshed")
	require.Regexp(t, `Checked (9|10) min ago`, page)
}

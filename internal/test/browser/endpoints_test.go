package main

import (
	"testing"

	"github.com/chromedp/chromedp"
	"github.com/stretchr/testify/require"
)

func TestReloadAndSecondTabRotateASecretOnce(t *testing.T) {
	tab := openTab(t, "409")
	m, base := serveIncident(t)
	const rotate = `details:has(form[action$="rotate?tenant=wholesale"])`
	press := chromedp.Steps(chromedp.Click(rotate+` summary`), loads(chromedp.Click(rotate+` button`)))
	secret := func() (stored []byte) {
		row := m.pool.QueryRow(t.Context(), "select secret from "+m.schema+".tenant_endpoints where name = 'erp'")
		require.NoError(t, row.Scan(&stored))
		return stored
	}

	page := base + "webhooks/erp?tenant=wholesale"
	stale := secondTab(t, tab, page)
	do(t, stale, chromedp.Click(`#refreshing`)) // like a hidden tab; a refresh would replace the form during a click
	do(t, tab, chromedp.Navigate(page), press)
	require.Contains(t, got(t, tab, chromedp.Text(`main`)), "whsec_")
	rotated := secret()

	do(t, tab, reload())
	require.Equal(t, "Already shown", got(t, tab, chromedp.Text(`h1`)))
	do(t, stale, press)
	require.Equal(t, "Already shown", got(t, stale, chromedp.Text(`h1`)))
	require.Equal(t, rotated, secret())
}

package main

import (
	"testing"
	"time"

	"github.com/chromedp/chromedp"
	"github.com/chromedp/chromedp/kb"
	"github.com/stretchr/testify/require"
)

func TestRedriveStartsOnceWithoutScript(t *testing.T) {
	tab := openTab(t)
	m, base := serveIncident(t)
	before, err := m.client.Redrives(t.Context())
	require.NoError(t, err)

	// Enter in a filter presses the first button, which must count again.
	const confirm = `main form[action$=redrives] section:first-of-type button`
	do(t, tab, withScripts(false), chromedp.Navigate(base+"redrives/new?status=FAILED"), loads(chromedp.Click(`main button`)), chromedp.WaitVisible(confirm))
	do(t, tab, loads(chromedp.SendKeys(`input[name=Channel]`, "EMAIL"+kb.Enter)), chromedp.WaitVisible(`main section [role=alert]`))

	do(t, tab, chromedp.SendKeys(`input[name=PerSecond]`, kb.End+"0"), doubleClick(confirm, 10*time.Millisecond), chromedp.WaitVisible(`[role=status]`))
	do(t, tab, reload())

	after, err := m.client.Redrives(t.Context())
	require.NoError(t, err)
	require.Len(t, after, len(before)+1)
	require.EqualValues(t, "EMAIL", after[0].Channel)
	require.InDelta(t, 100, after[0].PerSecond, 0)
}

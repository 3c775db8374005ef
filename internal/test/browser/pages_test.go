package main

import (
	"fmt"
	"os"
	"strings"
	"testing"

	"github.com/chromedp/chromedp"
	"github.com/stretchr/testify/require"
)

// violations asks axe-core by the rules of WCAG 2.2, levels A and AA.
const violations = `axe.run({runOnly: ['wcag2a', 'wcag2aa', 'wcag21a', 'wcag21aa', 'wcag22aa']}).then(
	r => r.violations.map(v => v.id + ': ' + v.help + ': ' + v.nodes.map(n => n.html).join(' ')))`

func TestEveryPageIsAccessible(t *testing.T) {
	rules, err := os.ReadFile(os.Getenv("NOTIFYQ_TEST_AXE"))
	if err != nil && os.Getenv("CI") == "" {
		t.Skip("NOTIFYQ_TEST_AXE does not name axe.min.js of the npm package axe-core")
	}
	require.NoError(t, err)
	tab := openTab(t)
	m, base := serveIncident(t)
	for _, look := range []struct {
		scheme string
		width  int64
	}{{"light", 1280}, {"dark", 390}} {
		do(t, tab, inScheme(look.scheme), chromedp.EmulateViewport(look.width, 800))
		for name, s := range m.scenes() {
			where := fmt.Sprintf("%s, %s, %d pixels", name, look.scheme, look.width)
			do(t, tab, s.open(base))
			got(t, tab, chromedp.Evaluate[any](string(rules)+"; null"))
			require.Empty(t, strings.Join(got(t, tab, chromedp.Evaluate[[]string](violations, chromedp.EvalAwaitPromise)), "\n"), where)
			require.LessOrEqual(t, got(t, tab, chromedp.Evaluate[int64](`document.documentElement.scrollWidth`)), look.width, "%s: it scrolls sideways", where)
		}
	}
}

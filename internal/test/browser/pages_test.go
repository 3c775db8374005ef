package main

import (
	"cmp"
	"context"
	"net/http"
	"os"
	"strings"
	"testing"

	"github.com/chromedp/chromedp"
	"github.com/stretchr/testify/require"
)

// violations runs axe-core with the rules of WCAG 2.2, levels A and AA. The content of a mail preview is not ours.
// Describing the elements that pass would be slow.
const violations = `axe.run({iframes: false, resultTypes: ['violations'], selectors: false,
	runOnly: ['wcag2a', 'wcag2aa', 'wcag21a', 'wcag21aa', 'wcag22aa']}).then(
	r => r.violations.map(v => v.id + ': ' + v.help + ': ' + v.nodes.map(n => n.html).join(' ')))`

// checkAccessible checks the open page in both color schemes, one of them on a narrow screen.
func checkAccessible(t *testing.T, tab context.Context) { //nolint:revive // t comes first in test helpers
	t.Helper()
	rules, err := os.ReadFile(os.Getenv("NOTIFYQ_TEST_AXE"))
	if err != nil {
		t.Skip("NOTIFYQ_TEST_AXE does not name axe.min.js of the npm package axe-core")
	}
	got(t, tab, chromedp.Evaluate[any](string(rules)+"; null"))
	for _, look := range []struct {
		scheme string
		width  int64
	}{{"dark", 360}, {"light", 1280}} {
		do(t, tab, inScheme(look.scheme), chromedp.EmulateViewport(look.width, 800))
		require.Empty(t, strings.Join(got(t, tab, chromedp.Evaluate[[]string](violations, chromedp.EvalAwaitPromise)), "\n"), look.scheme)
		require.LessOrEqual(t, got(t, tab, chromedp.Evaluate[int64](`document.documentElement.scrollWidth`)), look.width, "the page scrolls sideways")
	}
}

// smallTargets returns an expression for the start of each visible element that is too small for a finger.
func smallTargets(elements string) string {
	return `[...` + elements + `].filter(e => e.checkVisibility() && Math.min(e.offsetWidth, e.offsetHeight) < 44)
		.map(e => e.outerHTML.slice(0, 80)).join()`
}

func TestEveryPageIsAccessible(t *testing.T) {
	tab := openTab(t, "status of 400", "status of 404")
	m, base := serveOrders(t, allOrders)
	errorPages := map[string]int{"activity-invalid": http.StatusBadRequest, "error": http.StatusNotFound}
	for name, s := range m.scenes() {
		t.Run(name, func(t *testing.T) {
			do(t, tab, s.open(base))
			status := got(t, tab, chromedp.Evaluate[int](`performance.getEntriesByType('navigation')[0].responseStatus`))
			require.Equal(t, cmp.Or(errorPages[name], http.StatusOK), status)
			checkAccessible(t, tab)
		})
	}
}

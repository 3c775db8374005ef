package console_test

import (
	"net/http"
	"net/url"
	"slices"
	"testing"

	"github.com/stretchr/testify/require"

	"github.com/notifyq/notifyq/console"
)

// refusalAtTop matches a notice that comes before the page's heading.
const refusalAtTop = `(?s)role="alert"><strong>Nothing was saved.*<h1`

func TestRefusedFormSaysSoAtTheTop(t *testing.T) {
	t.Parallel()
	portal, _ := openPortal(t, "invoice.paid")
	require.Regexp(t, refusalAtTop, portal.addMyCRM())
	portal.addMyCRM("invoice.paid")
	edit := portal.formWithButton(portal.get(portalCRM), "Save").tick("invoice.paid")
	require.Regexp(t, refusalAtTop, edit.submit("URL", "https://example.test/b"))

	b := open(t, console.Options{})
	for path, form := range map[string]url.Values{
		"suppressions/new": {"Address": {"ann@example.com"}, "Channel": {"EMAIL"}, "Kind": {"manual"}, "Category": {"!"}},
		"redrives/new":     {"Status": {"none"}, "PerSecond": {"x"}},
		"erase":            {"Recipient": {""}},
	} {
		_, page := b.send(http.MethodPost, path, form)
		require.Regexp(t, refusalAtTop, page, path)
	}

	status, page := b.send(http.MethodPost, "suppressions", url.Values{"Category": {"!"}})
	require.Equal(t, http.StatusBadRequest, status)
	require.NotRegexp(t, refusalAtTop, page, "a search saves nothing anyway")
}

func TestCorrectionSaysWhatWasResent(t *testing.T) {
	t.Parallel()
	b, _ := openPortal(t, "invoice.paid")
	b.addMyCRM("invoice.paid")
	correct := func(path string) string {
		edit := b.formWithButton(b.get(portalCRM), "Save").tick("invoice.paid")
		return edit.submit("URL", "https://example.test/"+path, "Headers", "A: 1")
	}

	page := correct("b")
	require.Contains(t, page, "Endpoint updated. No delivery was resent.")
	require.NotContains(t, page, "View the failed deliveries")

	b.exec(`select @send_webhook('acme', 'invoice.paid', '{}')`)
	b.exec(`update @webhook_deliveries set parked_at = now(), parked_reason = 'exhausted', failure_count = 7`)
	b.exec(`select @send_webhook('acme', 'invoice.paid', '{}') from generate_series(1, 2)`)
	page = correct("c")
	require.Contains(t, page, "2 pending deliveries will be resent now.")
	require.Contains(t, b.linkTo(page, "View the failed deliveries"), "&state=failed")

	b.formWithButton(page, "Disable").submit()
	require.Contains(t, correct("d"), "Nothing is sent until you enable it.")
}

func TestDeliveryAgreesWithItsAttempts(t *testing.T) {
	t.Parallel()
	b, _ := openPortal(t, "invoice.paid")
	b.addMyCRM("invoice.paid")
	b.exec(`select @send_webhook('acme', 'invoice.paid', '{}')`)
	delivery := b.linkTo(b.get(portalCRM), "invoice.paid")
	show := func(attempts ...string) string {
		b.exec(`update @webhook_deliveries set failure_count = 1, attempts = $1`, attempts) // as after a resend
		return b.get(delivery)
	}

	rejected := []string{"500 1 5\nrejected: webhook: 500\n"}
	require.Contains(t, show(slices.Repeat(rejected, 3)...), "<dd>3 failed attempts")
	require.Contains(t, show(slices.Repeat(rejected, 10)...), "At least 10 failed attempts")

	page := show("0 1 0\nthe lease has expired")
	require.Contains(t, page, "Interrupted on our side")
	require.NotRegexp(t, "No response|0 ms", page)

	require.NotContains(t, show("0 1 0\nnot_sent: webhook: no connection\n", "0 1 0\nerased"), "Interrupted")
}

package console_test

import (
	"html"
	"net/http"
	"net/url"
	"regexp"
	"strings"
	"sync/atomic"
	"testing"

	"github.com/stretchr/testify/require"

	"github.com/notifyq/notifyq"
	"github.com/notifyq/notifyq/console"
)

// linkTo returns the path of the link with the given text, relative to the root.
func (b *browser) linkTo(page, text string) string {
	b.t.Helper()
	link := regexp.MustCompile(`href="[./]*([^"]*)">` + regexp.QuoteMeta(text)).FindStringSubmatch(page)
	require.NotNil(b.t, link, "no link %q in %s", text, page)
	return html.UnescapeString(link[1])
}

func TestOperatorImportsAnEndpoint(t *testing.T) {
	t.Parallel()
	b := open(t, console.Options{}, "invoice.paid")

	create := b.formWithButton(b.get("webhooks?tenant=acme"), "Create endpoint")
	page := create.submit("Name", "My CRM", "URL", "https://example.test/a", "Events", "@application",
		"Secret", "the receiver's own secret", "Body", "data", "Headers", "Authorization: Bearer canary")
	require.Contains(t, page, "Endpoint created")
	require.Contains(t, page, "Authorization")
	require.NotRegexp(t, "canary|own secret", page)
	require.Equal(t, notifyq.WebhookBodyData, b.myCRM().Body)
	requireNoSuccess(t, create.submit(), "already created")

	// The headers were meant for the URL that the form showed.
	stale := b.formWithButton(page, "Save")
	moved := notifyq.WebhookSettings{URL: "https://other.test/", Headers: map[string]string{}}
	_, err := b.acmeEndpoints().Update(t.Context(), "My CRM", moved, notifyq.Operation{})
	require.NoError(t, err)
	requireNoSuccess(t, stale.submit("Headers", "Authorization: Bearer new"), "was changed to https://other.test/")
	require.Empty(t, b.myCRM().HeaderNames)
}

func TestEndpointsNameStaysOneSegment(t *testing.T) {
	t.Parallel()
	b := open(t, console.Options{})

	const name = `Köln & <b>50% "off"?#`
	b.post("webhooks", url.Values{"Tenant": {"acme"}, "Name": {name}, "URL": {"https://example.test/a"}})
	page := b.get(b.linkTo(b.get("webhooks"), "Köln"))
	require.NotContains(t, page, "<b>")
	require.Contains(t, b.formWithButton(page, "Disable").submit(), "Endpoint disabled")
	require.Contains(t, b.get(b.linkTo(b.get("audit"), "Endpoint")), "disabled manually")
}

func TestDeliverysBodyMustBeRevealed(t *testing.T) {
	t.Parallel()
	var noReveal atomic.Bool
	b := open(t, console.Options{Viewer: func(*http.Request) (console.Viewer, error) {
		return console.Viewer{Actor: "ann", AllTenants: true, NoReveal: noReveal.Load()}, nil
	}})
	b.createCRM()
	b.exec(`update @tenant_endpoints set topics = '{invoice.paid}'`)
	b.exec(`select @send_webhook('acme', 'invoice.paid', '{"name":"body-canary"}')`)
	b.exec(`update @webhook_deliveries set attempts = $1`, []string{"422 1 35\nrejected: webhook: 422\nunknown response-canary"})

	path := b.linkTo(b.get(crmPage), "invoice.paid")
	page := b.get(path)
	require.Contains(t, page, "422 Unprocessable Entity")
	require.NotContains(t, page+b.get(crmPage), "canary")

	reveal := b.formWithButton(page, "Reveal personal data")
	require.NotContains(t, reveal.submit("reason", " "), "canary")
	require.Regexp(t, `(?s)response-canary.*body-canary`, reveal.submit("reason", "ticket 7"))
	require.Contains(t, b.get(strings.Replace(path, "?", "/reveal?", 1)), "are hidden", "a reload reveals nothing")

	noReveal.Store(true)
	require.NotContains(t, b.get(path), "Reveal personal data")
	require.NotContains(t, reveal.submit("reason", "ticket 7"), "canary")
}

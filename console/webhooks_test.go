package console_test

import (
	"net/http"
	"net/url"
	"strconv"
	"testing"

	"github.com/stretchr/testify/require"

	"github.com/notifyq/notifyq"
	"github.com/notifyq/notifyq/internal/test/level"
)

func TestTenantManagesItsWebhookEndpoint(t *testing.T) {
	level.Slow(t)
	t.Parallel()
	b := open(t, acmeViewer(true))
	form := url.Values{"Name": {"crm"}, "URL": {"https://example.test/a"}, "Events": {"notification.sent, notification.failed"}}
	for _, step := range [][2]string{
		{"", "whsec_"},
		{"", "is already in use"},
		{"/crm", "Nothing was saved"},
		{"/crm/replay", "Nothing was resent"},
		{"/crm/test", "webhook.test"},
		{"/crm/rotate", "whsec_"},
		{"/crm/disable", "disabled manually"},
		{"/crm/enable", "Endpoint enabled"},
	} {
		_, page := b.post("webhooks"+step[0], form)
		require.Contains(t, page, step[1])
	}
	require.NotContains(t, b.follow(b.get("webhooks"), "crm"), "whsec_")
	status, page := b.post("webhooks/crm", url.Values{"URL": {"ftp://example.test"}})
	require.Equal(t, http.StatusBadRequest, status)
	require.Contains(t, page, "must begin with https://")
	_, page = b.post("webhooks/crm/delete", nil)
	require.Contains(t, page, "No endpoints found")
}

func TestParkedWebhookDeliveryIsMaskedAndReplayed(t *testing.T) {
	level.Slow(t)
	t.Parallel()
	b := open(t, acmeViewer(true))
	b.post("webhooks", url.Values{"Name": {"crm"}, "URL": {"https://example.test/a"}})
	b.post("webhooks/crm/test", nil)
	_, err := b.db.Pool.Exec(t.Context(), "update "+b.db.Schema+`.webhook_deliveries
		set topic = 'invoice.paid', parked_at = now(), parked_reason = 'exhausted', failure_count = 1, last_error = '422 unknown contact ann@example.com'`)
	require.NoError(t, err)
	require.Contains(t, b.get("webhooks/crm"), "422 unknown contact •••")

	for _, state := range []string{"failed", "parked"} {
		page := b.get("webhooks/crm?state=" + state)
		require.Contains(t, page, `aria-current="true">failed</a>`)
		require.Contains(t, page, "422 unknown contact")
	}

	_, page := b.post("webhooks/crm/replay", nil)
	require.Contains(t, page, "will be resent")
}

func TestReadOnlyViewerSeesNoWebhookPathOrOtherTenant(t *testing.T) {
	level.Slow(t)
	t.Parallel()
	b := open(t, acmeViewer(false))
	for _, tenant := range []string{"acme", "other"} {
		settings := notifyq.WebhookSettings{URL: "https://" + tenant + ".test/token"}
		_, _, err := b.client.ForTenant(tenant).WebhookEndpoints().Create(t.Context(), "crm", settings, notifyq.Operation{})
		require.NoError(t, err)
	}
	require.Contains(t, b.get("webhooks/crm"), "acme.test")
	for _, path := range []string{"webhooks", "webhooks/crm", "webhooks?tenant=other", "webhooks/crm?tenant=other"} {
		_, page := b.send(http.MethodGet, path, nil)
		require.NotRegexp(t, `/token|other\.test`, page)
	}
	status, _ := b.post("webhooks/crm/rotate", nil)
	require.Equal(t, http.StatusForbidden, status)
}

func TestApplicationsWebhookIsListedAndResent(t *testing.T) {
	level.Slow(t)
	t.Parallel()
	b := open(t, acmeViewer(true), "invoice.paid")

	form := url.Values{"Name": {"crm"}, "URL": {"https://example.test/a"}}
	for _, filter := range []string{"", "notification.sent"} {
		form.Set("Events", filter)
		status, page := b.post("webhooks", form)
		require.Equal(t, http.StatusBadRequest, status)
		require.Contains(t, page, "invoice.paid")
	}

	form.Set("Events", "invoice.*")
	_, page := b.post("webhooks", form)
	require.Contains(t, page, "whsec_")

	const id = "019b0000-0000-7000-8000-000000000017"
	_, err := b.db.Pool.Exec(t.Context(), "select "+b.db.Schema+`.send_webhook('acme', 'invoice.paid', '{"a":"canary"}', $1)`, id)
	require.NoError(t, err)

	page = b.get("webhooks/crm")
	require.Contains(t, page, "invoice.paid</a> <small>"+id)
	require.NotContains(t, page, "canary")

	_, page = b.post("webhooks/crm/replay?event="+id, nil)
	require.Contains(t, page, "will be resent")
}

func TestEndpointCanBeEditedAfterItsFilterIsNoLongerOffered(t *testing.T) {
	level.Slow(t)
	t.Parallel()
	b := open(t, acmeViewer(true), "invoice.paid")
	b.post("webhooks", url.Values{"Name": {"crm"}, "URL": {"https://example.test/a"}, "Events": {"invoice.*"}})

	for i, filter := range []string{"", "notification.*"} {
		_, err := b.db.Pool.Exec(t.Context(), "update "+b.db.Schema+".tenant_endpoints set topics = $1", "{"+filter+"}")
		require.NoError(t, err)

		_, page := b.post("webhooks/crm", url.Values{"URL": {"https://example.test/" + strconv.Itoa(i)}, "Events": {filter}})
		require.Contains(t, page, "Endpoint updated", filter)
	}
}

func TestEmptyFilterInTheFormSelectsEveryOfferedTopic(t *testing.T) {
	level.Slow(t)
	t.Parallel()
	b := open(t, acmeViewer(true), "request.approved", "@notifyq")
	save := func(filter string) string {
		return b.formWithButton(b.get("webhooks/crm"), "Save").submit("Events", filter)
	}

	_, page := b.post("webhooks", url.Values{"Name": {"crm"}, "URL": {"https://example.test/a"}})
	require.NotContains(t, page, "will not receive")
	require.Contains(t, b.get("webhooks/crm"), `value="@notifyq, @application"`)

	b.exec(`update @tenant_endpoints set topics = '{*}'`)
	require.Contains(t, save("@notifyq"), "Nothing was saved")
	require.Contains(t, save("*"), `value="@notifyq, @application"`)
	require.Contains(t, save("request.*"), "will not receive topics such as request.approved")
}

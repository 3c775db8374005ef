package console_test

import (
	"testing"

	"github.com/stretchr/testify/require"

	"github.com/notifyq/notifyq"
	"github.com/notifyq/notifyq/console"
)

// The audit log can lose an entry to retention, and row-level security can hide it.
func TestStaleEndpointFormsNeedNoAuditLog(t *testing.T) {
	t.Parallel()
	b := open(t, console.Options{})
	b.createCRM()
	forget := func() { b.exec(`delete from @operations`) }

	revoke := b.formWithButton(b.get(crmPage), "Revoke secret")
	inUse := onlySecret(t, revoke.submit())
	forget()
	revoke.submit()
	require.Equal(t, []string{inUse}, b.signingSecrets())

	disable := b.formWithButton(b.get(crmPage), "Disable")
	disable.submit()
	enable := b.formWithButton(b.get(crmPage), "Enable")
	enable.submit()
	forget()
	requireNoSuccess(t, disable.submit(), "after this page was loaded")
	require.Zero(t, b.crm().DisabledAt)

	b.exec(`update @tenant_endpoints set disabled_at = now(), reason = 'gone'`) // as a relay does, without an entry
	requireNoSuccess(t, enable.submit(), "after this page was loaded")
	require.NotZero(t, b.crm().DisabledAt)

	remove := b.formWithButton(b.get(crmPage), "Delete")
	remove.submit()
	b.createCRM()
	forget()
	requireNoSuccess(t, remove.submit(), "another endpoint with this name")
	require.Equal(t, 1, b.countRows("tenant_endpoints"))
}

func TestOnePageResendsSeveralDeliveries(t *testing.T) {
	t.Parallel()
	b := open(t, console.Options{})
	b.createCRM()
	b.exec(`update @tenant_endpoints set topics = '{*,a,b,c}'`)
	b.exec(`select @send_webhook('acme', topic, '{}') from unnest('{a,b,c}'::text[]) topic`)
	b.exec(`update @webhook_deliveries set parked_at = now(), parked_reason = 'exhausted' where topic <> 'a'`)
	b.exec(`update @webhook_deliveries set published_at = now() where topic = 'a'`)
	const due = "webhook_deliveries where num_nonnulls(parked_at, published_at) = 0"

	// Each is in its own tab.
	published := b.formWithButton(b.get(crmPage+"&state=published"), "Resend<")
	parked := b.formWithButton(b.get(crmPage+"&state=parked"), "Resend<")
	all := b.formWithButton(b.get(crmPage), "Resend pending")

	for i, resend := range []pageForm{published, parked, all} {
		resend.submit()
		require.Equal(t, i+1, b.countRows(due))
	}

	b.exec(`update @webhook_deliveries set published_at = now()`)
	for _, resend := range []pageForm{published, parked, all} {
		requireNoSuccess(t, resend.submit(), "already")
	}
	require.Zero(t, b.countRows(due))
}

func TestOtherActionsLeaveAnEndpointsFormsUsable(t *testing.T) {
	t.Parallel()
	b := open(t, console.Options{})
	b.createCRM()
	page := b.get(crmPage)

	other := b.client.ForTenant("bolt").WebhookEndpoints()
	ann := notifyq.Operation{Actor: "ann"}
	_, _, err := other.Create(t.Context(), "crm", notifyq.WebhookSettings{URL: "https://example.test/b"}, ann)
	require.NoError(t, err)
	_, err = other.SendTest(t.Context(), "crm", ann)
	require.NoError(t, err)
	_, err = other.RotateSecret(t.Context(), "crm", 0, ann)
	require.NoError(t, err)

	bob := notifyq.Operation{Actor: "bob"}
	_, err = b.acmeEndpoints().SendTest(t.Context(), "crm", bob)
	require.NoError(t, err)
	_, err = b.acmeEndpoints().Update(t.Context(), "crm", notifyq.WebhookSettings{URL: "https://example.test/c"}, bob)
	require.NoError(t, err)

	b.formWithButton(page, "Send test event").submit()
	require.Equal(t, 3, b.countRows("webhook_deliveries"))
	onlySecret(t, b.formWithButton(page, "Rotate secret").submit())
	b.formWithButton(page, "Disable").submit()
	require.NotZero(t, b.crm().DisabledAt)
}

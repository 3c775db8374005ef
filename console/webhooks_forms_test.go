package console_test

import (
	"html"
	"net/url"
	"regexp"
	"strings"
	"sync"
	"testing"

	"github.com/stretchr/testify/require"

	"github.com/notifyq/notifyq"
	"github.com/notifyq/notifyq/console"
	"github.com/notifyq/notifyq/internal/base/keyring"
	"github.com/notifyq/notifyq/internal/maintenance/endpointsecret"
	"github.com/notifyq/notifyq/internal/store"
	"github.com/notifyq/notifyq/internal/test/webhooktest"
)

const crmPage = "webhooks/crm?tenant=acme"

// pageForm is a form of a page, as a browser would submit it.
type pageForm struct {
	b      *browser
	action string
	values url.Values
}

// formWithButton finds the first form whose button starts with the given text.
func (b *browser) formWithButton(page, button string) pageForm {
	b.t.Helper()
	forms := regexp.MustCompile(`(?s)<form[^>]* action="[./]*([^"]*)">(.*?)</form>`)
	inputs := regexp.MustCompile(`<input (?:type="(\w+)" )?name="([\w.]+)"[^>]*? value="([^"]*)"`)
	for _, found := range forms.FindAllStringSubmatch(page, -1) {
		if !regexp.MustCompile(`<button[^>]*>` + button).MatchString(found[2]) {
			continue
		}

		f := pageForm{b: b, action: html.UnescapeString(found[1]), values: url.Values{}}
		for _, input := range inputs.FindAllStringSubmatch(found[2], -1) {
			if input[1] != "radio" {
				f.values.Set(input[2], html.UnescapeString(input[3]))
			}
		}
		return f
	}

	require.FailNow(b.t, "no form", "button %q in %s", button, page)
	return pageForm{}
}

// submit enters name-value pairs, and returns the resulting page.
func (f pageForm) submit(pairs ...string) string {
	for i := 0; i < len(pairs); i += 2 {
		f.values.Set(pairs[i], pairs[i+1])
	}
	_, page := f.b.post(f.action, f.values)
	return page
}

// submitAtOnce returns the joined responses to four concurrent submissions.
func (f pageForm) submitAtOnce() string {
	var wg sync.WaitGroup
	pages := make([]string, 4)
	for i := range pages {
		wg.Go(func() { pages[i] = f.submit() })
	}
	wg.Wait()
	return strings.Join(pages, "")
}

func (b *browser) acmeEndpoints() notifyq.WebhookEndpoints {
	return b.client.ForTenant("acme").WebhookEndpoints()
}

func (b *browser) createCRM() (secret string) {
	b.t.Helper()
	_, secret, err := b.acmeEndpoints().Create(b.t.Context(), "crm", notifyq.WebhookSettings{URL: "https://example.test/a"}, notifyq.Operation{})
	require.NoError(b.t, err)
	return secret
}

func (b *browser) crm() notifyq.WebhookEndpoint {
	b.t.Helper()
	endpoint, err := b.acmeEndpoints().Get(b.t.Context(), "crm")
	require.NoError(b.t, err)
	return endpoint
}

// signingSecrets returns the secrets with which a worker would sign, newest first.
func (b *browser) signingSecrets() []string {
	b.t.Helper()
	var e store.TenantEndpoint
	row := b.db.Pool.QueryRow(b.t.Context(),
		"select id, secret, previous_secret, coalesce(previous_until, now()), now() from "+b.db.Schema+".tenant_endpoints")
	require.NoError(b.t, row.Scan(&e.ID, &e.Secret, &e.PreviousSecret, &e.PreviousUntil, &e.ReadAt))

	keys, err := keyring.Parse(webhooktest.Config().EncryptionKeys)
	require.NoError(b.t, err)
	credentials, err := endpointsecret.Open(keys, &e)
	require.NoError(b.t, err)
	return credentials.Secrets
}

func (b *browser) countRows(from string) (n int) {
	b.t.Helper()
	require.NoError(b.t, b.db.Pool.QueryRow(b.t.Context(), "select count(*) from "+b.db.Schema+"."+from).Scan(&n))
	return n
}

func onlySecret(t *testing.T, pages string) string {
	t.Helper()
	secrets := regexp.MustCompile(`whsec_[^<]+`).FindAllString(pages, -1)
	require.Len(t, secrets, 1)
	return html.UnescapeString(secrets[0])
}

func requireNoSuccess(t *testing.T, page, message string) {
	t.Helper()
	require.Contains(t, page, message)
	require.NotContains(t, page, "notice good")
}

func TestRepeatedFormNeverMakesAnotherSecret(t *testing.T) {
	t.Parallel()
	b := open(t, console.Options{})

	create := b.formWithButton(b.get("webhooks?tenant=acme+"), "Create endpoint")
	create.values.Set("Name", " crm ")
	create.values.Set("URL", "https://example.test/a")
	pages := create.submitAtOnce()
	first := onlySecret(t, pages)
	require.Equal(t, 3, strings.Count(pages, "<h1>Already shown"))

	staleTab := b.get(crmPage)
	pages = b.formWithButton(staleTab, "Rotate secret").submitAtOnce()
	second := onlySecret(t, pages)
	require.Equal(t, 3, strings.Count(pages, "<h1>Already shown"))
	require.Contains(t, b.formWithButton(staleTab, "Revoke secret").submit(), "Already shown")
	require.Equal(t, []string{second, first}, b.signingSecrets())

	third := onlySecret(t, b.formWithButton(b.get(crmPage), "Revoke secret").submitAtOnce())
	require.Equal(t, []string{third}, b.signingSecrets())

	remove := b.formWithButton(b.get(crmPage), "Delete")
	remove.submit()
	requireNoSuccess(t, remove.submit(), "already deleted")
	require.Contains(t, create.submit(), "Already shown")
	require.Zero(t, b.countRows("tenant_endpoints"))

	b.createCRM()
	requireNoSuccess(t, remove.submit(), "another endpoint with this name")
	require.Equal(t, 1, b.countRows("tenant_endpoints"))
}

func TestLostSecretIsReplacedWithoutDroppingTheOneInUse(t *testing.T) {
	t.Parallel()
	b := open(t, console.Options{})
	inUse := b.createCRM()
	lost := onlySecret(t, b.formWithButton(b.get(crmPage), "Rotate secret").submit())

	page := b.formWithButton(b.get(crmPage), "Rotate secret").submit("reason", "lost it")
	require.Equal(t, []string{lost, inUse}, b.signingSecrets(), "she must say which one her receiver has")
	require.Contains(t, page, `value="lost it"`)

	third := onlySecret(t, b.formWithButton(page, "Rotate secret").submit("Keep", "previous"))
	require.Equal(t, []string{third, inUse}, b.signingSecrets())

	fourth := onlySecret(t, b.formWithButton(b.get(crmPage), "Rotate secret").submit("Keep", "newest"))
	require.Equal(t, []string{fourth, third}, b.signingSecrets())
}

func TestEndpointFormSavesOnlyItsOwnChanges(t *testing.T) {
	t.Parallel()
	b := open(t, console.Options{})
	b.createCRM()
	old := b.get(crmPage)
	edit := func(pairs ...string) string { return b.formWithButton(old, "Save").submit(pairs...) }

	edit("URL", "https://example.test/b")
	edit("Events", "notification.sent")
	require.Equal(t, notifyq.WebhookSettings{URL: "https://example.test/b", Events: []string{"notification.sent"}, Body: "envelope"}, b.crm().WebhookSettings)
	requireNoSuccess(t, edit(), "Nothing was saved")
	requireNoSuccess(t, edit("URL", "https://example.test/b"), "Nothing was saved")

	page := edit("URL", "https://example.test/c", "reason", "moved")
	require.Equal(t, "https://example.test/b", b.crm().URL)
	require.Contains(t, page, "was changed to https://example.test/b")
	require.Contains(t, page, `value="moved"`)

	b.formWithButton(page, "Save").submit()
	require.Equal(t, notifyq.WebhookSettings{URL: "https://example.test/c", Events: []string{"notification.sent"}, Body: "envelope"}, b.crm().WebhookSettings)
	require.Equal(t, 3, b.countRows("operations where what = 'update_webhook'"))
}

func TestRepeatedEndpointActionChangesNothing(t *testing.T) {
	t.Parallel()
	b := open(t, console.Options{RequireReason: true})
	b.createCRM()

	page := b.formWithButton(b.get(crmPage), "Send test event").submit()
	require.Contains(t, page, "A reason is required")
	test := b.formWithButton(page, "Send test event")
	test.submit("reason", "why")
	requireNoSuccess(t, test.submit(), "already")
	require.Equal(t, 1, b.countRows("webhook_deliveries"))

	resend := b.formWithButton(b.get(crmPage), "Resend")
	disable := b.formWithButton(b.get(crmPage), "Disable")
	disable.submit("reason", "why")
	requireNoSuccess(t, disable.submit(), "already disabled")
	requireNoSuccess(t, resend.submit("reason", "why"), "is disabled")

	b.exec(`update @webhook_deliveries set topic = 'invoice.paid', parked_at = now(), parked_reason = 'disabled'`)
	enable := b.formWithButton(b.get(crmPage), "Enable")
	require.Contains(t, enable.submit("reason", "why"), "1 failed delivery will be resent")
	requireNoSuccess(t, enable.submit(), "already enabled")
	requireNoSuccess(t, disable.submit(), "after this page was loaded")
	require.Zero(t, b.crm().DisabledAt)
	require.Equal(t, 4, b.countRows("operations"))
}

func TestPendingAndParkedDeliveriesAreResentTogether(t *testing.T) {
	t.Parallel()
	b := open(t, console.Options{})
	b.createCRM()
	requireNoSuccess(t, b.formWithButton(b.get(crmPage), "Resend").submit(), "Nothing was resent")

	b.exec(`update @tenant_endpoints set topics = '{invoice.paid}'`)
	b.exec(`select @send_webhook('acme', 'invoice.paid', '{}') from generate_series(1, 1006)`)
	b.exec(`update @webhook_deliveries set failure_count = 4, next_attempt_at = now() + interval '5 hours'`)
	b.exec(`update @webhook_deliveries set parked_at = now(), parked_reason = 'exhausted'
		where id in (select id from @webhook_deliveries order by id limit 2)`)
	b.exec(`update @webhook_deliveries set published_at = now() where id = (select id from @webhook_deliveries order by id desc limit 1)`)

	resend := b.formWithButton(b.get(crmPage), "Resend")
	require.Contains(t, resend.submit(), "1,005 deliveries will be resent")
	require.Equal(t, 1005, b.countRows("webhook_deliveries where next_attempt_at <= now() and num_nonnulls(parked_at, published_at) = 0"))

	entries, _, err := b.client.AuditLog(t.Context(), notifyq.AuditParams{Action: "replay_webhook"})
	require.NoError(t, err)
	require.Len(t, entries, 1)
	require.Equal(t, 1005, entries[0].Affected)
	require.Equal(t, "state: unpublished", entries[0].Details)

	one := b.formWithButton(b.get(crmPage+"&state=succeeded"), "Resend<")
	require.Contains(t, one.submit(), "1 delivery will be resent")
	b.exec(`update @webhook_deliveries set published_at = now()`)
	requireNoSuccess(t, one.submit(), "already")
	require.Zero(t, b.countRows("webhook_deliveries where published_at is null"))
}

func TestOverviewLeadsToATenantsFailingEndpoint(t *testing.T) {
	t.Parallel()
	b := open(t, console.Options{})
	b.createCRM()
	b.exec(`update @tenant_endpoints set failures = 12, failing_since = now()`)
	b.exec(`insert into @tenant_endpoints (id, tenant, name, target, url, topics, secret, disabled_at, reason)
		select gen_random_uuid(), 'a' || i, 'idle', 'x', 'https://example.test', '{}', 'x', case when i <= 20 then now() end,
		       case when i <= 10 then 'manual' when i <= 20 then 'gone' end
		  from generate_series(1, 10000) i`)

	page := b.get("")
	require.Contains(t, b.follow(page, "Endpoint crm of tenant acme"), "12 failures in a row")
	require.Equal(t, 11, strings.Count(b.follow(page, "All failing endpoints"), `<th scope="row">`))
	require.Contains(t, b.follow(b.get("tenants?name=acme"), "View webhook endpoints"), "enabled, failing")
}

func TestReceiversReportWhatWasRedriven(t *testing.T) {
	t.Parallel()
	b := open(t, console.Options{})
	b.endpoint("books", false, 3)
	b.endpoint("shop", true, 2)

	byCause := b.formWithButton(b.get("receivers/events"), "Redrive by cause")
	requireNoSuccess(t, byCause.submit("PerSecond", "0", "Cause", "refused"), "Nothing was redriven")
	require.Equal(t, 3, b.parked("books"))
	require.Contains(t, byCause.submit("Cause", "exhausted"), "3 events redriven.")
	require.Zero(t, b.parked("books"))

	_, page := b.post("receivers/events/resend?of=shop", url.Values{"PerSecond": {"0"}})
	requireNoSuccess(t, page, "is disabled")
	require.Equal(t, 2, b.parked("shop"))

	enable := b.formWithButton(b.get("receivers/events?of=shop"), "Enable endpoint")
	require.Contains(t, enable.submit("PerSecond", "0"), "2 events redriven.")
	requireNoSuccess(t, enable.submit(), "already enabled")
	require.Equal(t, 1, b.countRows("operations where what = 'enable_endpoint'"))
}

func TestDiscardSurvivesAnErrorAndTakesOnlyTheCountedEvents(t *testing.T) {
	t.Parallel()
	b := open(t, console.Options{RequireReason: true})
	fail := func() {
		b.exec(`select @publish('order.paid', 'b', 'k')`)
		b.exec(`update @outbox_events set failure_count = 3, last_error = 'no route', next_attempt_at = now() + interval '1 hour'`)
	}
	fail()

	count := b.formWithButton(b.get("receivers/topic?name=+order.paid+"), "Discard all")
	page := b.formWithButton(count.submit(), "Discard 1 event").submit()
	require.Contains(t, page, "A reason is required")

	fail()
	discard := b.formWithButton(page, "Discard 1 event")
	require.Contains(t, discard.submit("reason", "why"), "Discarded 1 of 1")
	requireNoSuccess(t, discard.submit(), "Nothing was discarded")
	require.Equal(t, 1, b.countRows("outbox_events"))

	b.exec(`delete from @outbox_events`)
	requireNoSuccess(t, count.submit(), "nothing to discard")
}

package console_test

import (
	"errors"
	"fmt"
	"log/slog"
	"net/http"
	"net/http/httptest"
	"net/url"
	"strings"
	"sync/atomic"
	"testing"

	"github.com/stretchr/testify/require"

	"github.com/notifyq/notifyq"
	"github.com/notifyq/notifyq/console"
	"github.com/notifyq/notifyq/internal/store"
	"github.com/notifyq/notifyq/internal/test/webhooktest"
)

const (
	portalList = "webhooks?account=acme"
	portalCRM  = "webhooks/My%20CRM?account=acme"
)

// openPortal serves a portal to a customer of acme. It fails the test if any response has one of our own words.
func openPortal(t *testing.T, topics ...string) (*browser, *atomic.Pointer[console.Customer]) {
	t.Helper()
	b := open(t, console.Options{}, topics...)

	var customer atomic.Pointer[console.Customer]
	customer.Store(&console.Customer{Tenant: "acme", Actor: "u42"})
	portal, err := console.Portal(b.client, console.PortalOptions{
		Customer: func(*http.Request) (console.Customer, error) { return *customer.Load(), nil },
		Name:     "Tracker <Pro>",
		URL:      "https://app.example.com/settings",
		LogoURL:  "https://cdn.example.com/logo.png",
		Color:    "fe0",
		Logger:   slog.New(slog.DiscardHandler),
	})
	require.NoError(t, err)

	jar := b.server.Client().Jar
	b.server = httptest.NewServer(http.StripPrefix("/x/y", webhooktest.RequireCustomersWords(t, portal)))
	t.Cleanup(b.server.Close)
	b.server.Client().Jar = jar
	return b, &customer
}

// tick replaces the form's selected topics.
func (f pageForm) tick(topics ...string) pageForm {
	f.values["Events"] = topics
	f.values.Del("RemoveHeaders")
	return f
}

func (b *browser) addMyCRM(topics ...string) string {
	b.t.Helper()
	create := b.formWithButton(b.get(""), "Create endpoint").tick(topics...)
	return create.submit("Name", "My CRM", "URL", "https://example.test/a", "Headers", "Authorization: Bearer a:b\r\n\r\nX-Shop: 7")
}

func (b *browser) myCRM() notifyq.WebhookEndpoint {
	b.t.Helper()
	endpoint, err := b.acmeEndpoints().Get(b.t.Context(), "My CRM")
	require.NoError(b.t, err)
	return endpoint
}

func TestPortalRefusesInvalidOptions(t *testing.T) {
	t.Parallel()
	b := open(t, console.Options{}, "invoice.paid")
	valid := console.PortalOptions{Name: "Tracker", Customer: func(*http.Request) (console.Customer, error) { return console.Customer{}, nil }}

	for field, change := range map[string]func(*console.PortalOptions){
		"Customer":   func(o *console.PortalOptions) { o.Customer = nil },
		"Name":       func(o *console.PortalOptions) { o.Name = " " },
		"URL":        func(o *console.PortalOptions) { o.URL = "https://a.example.com; script-src *" },
		"LogoURL":    func(o *console.PortalOptions) { o.LogoURL = "javascript:alert(1)" },
		"Color":      func(o *console.PortalOptions) { o.Color = "red; }" },
		"Origins[0]": func(o *console.PortalOptions) { o.Origins = []string{"example.com"} },
	} {
		o := valid
		change(&o)
		_, err := console.Portal(b.client, o)
		invalid, ok := errors.AsType[*notifyq.InvalidError](err)
		require.True(t, ok, field)
		require.Equal(t, field, invalid.Field)
	}

	_, err := console.Portal(open(t, console.Options{}).client, valid)
	require.ErrorContains(t, err, "TenantWebhooks.Topics")
}

func TestPortalDeniesALookupThatFoundNobody(t *testing.T) {
	t.Parallel()
	b, customer := openPortal(t, "invoice.paid")

	for _, c := range []console.Customer{{}, {Actor: "u"}, {Tenant: "acme"}, {Tenant: "*", Actor: "u"}, {Tenant: "a\n", Actor: "u"}} {
		customer.Store(&c)
		status, page := b.send(http.MethodGet, "webhooks?account="+url.QueryEscape(c.Tenant), nil)
		require.Equal(t, http.StatusForbidden, status, c)
		require.Contains(t, page, `href="https://app.example.com/settings"`)
	}
}

func TestCustomerManagesHerEndpoint(t *testing.T) {
	t.Parallel()
	b, _ := openPortal(t, "invoice.paid", "invoice.voided")

	require.Contains(t, b.addMyCRM(), "Select at least one")
	onlySecret(t, b.addMyCRM("invoice.paid"))
	require.Equal(t, []string{"Authorization", "X-Shop"}, b.myCRM().HeaderNames)
	require.NotContains(t, b.get(portalCRM), "a:b")
	require.Contains(t, b.addMyCRM("invoice.paid"), "is already in use")

	edit := func(topics ...string) pageForm { return b.formWithButton(b.get(portalCRM), "Save").tick(topics...) }
	requireNoSuccess(t, edit("invoice.paid").submit(), "Nothing was saved")
	requireNoSuccess(t, edit("invoice.paid").submit("URL", "https://10.0.0.1/", "RemoveHeaders", "on"), "public internet")
	requireNoSuccess(t, edit("invoice.paid").submit("URL", "https://example.test/b"), `name="Headers" rows="2" autocomplete="off" autocapitalize="off" spellcheck="false" placeholder="Authorization: Bearer abc123" aria-invalid`)
	requireNoSuccess(t, edit("invoice.paid").submit("Headers", "Bearer abc"), "line 1")
	requireNoSuccess(t, edit("invoice.paid").submit("Headers", "A: 1\na: 2"), "line 2")
	requireNoSuccess(t, edit("invoice.paid").submit("Headers", "Content-Type: text/plain"), "aria-invalid")
	requireNoSuccess(t, edit("notification.sent").submit(), "must match")

	edit("invoice.paid", "invoice.voided").submit("RemoveHeaders", "on")
	require.Equal(t, []string{"invoice.paid", "invoice.voided"}, b.myCRM().Events)
	require.Empty(t, b.myCRM().HeaderNames)
	requireNoSuccess(t, edit("invoice.voided", "invoice.paid").submit(), "Nothing was saved")

	press := func(button string) string { return b.formWithButton(b.get(portalCRM), button).submit() }
	press("Disable")
	require.Contains(t, press("Send test event"), "Waiting for the result")

	b.exec(`select @send_webhook('acme', 'invoice.paid', '{"invoice":"<17>"}')`)
	b.exec(`update @webhook_deliveries set parked_at = now(), parked_reason = 'disabled' where topic = 'invoice.paid'`)
	failed := b.get(portalCRM + "&state=failed")
	require.NotContains(t, failed, "webhook.test")
	require.Contains(t, b.get(b.linkTo(failed, "invoice.paid")), "&lt;17&gt;")

	require.Contains(t, press("Enable"), "1 failed delivery will be resent")
	press("Resend pending and failed")
	onlySecret(t, press("Rotate secret"))
	require.Contains(t, press("Delete"), "You have no endpoints yet")

	entries, _, err := b.client.AuditLog(t.Context(), notifyq.AuditParams{Tenant: "acme"})
	require.NoError(t, err)
	require.Len(t, entries, 8)
	for _, entry := range entries {
		require.Equal(t, notifyq.Operation{Actor: "u42"}, entry.Operation)
	}
}

func TestCustomerSelectsAllOfAThousandTopics(t *testing.T) {
	t.Parallel()
	var topics []string
	for i := range 1000 {
		topics = append(topics, fmt.Sprint("invoice.", i))
	}
	b, _ := openPortal(t, topics...)

	require.Equal(t, 1001, strings.Count(b.get(""), `name="Events"`))
	require.Contains(t, b.addMyCRM(topics[:60]...), "at most 50")
	onlySecret(t, b.addMyCRM(append(topics[:60:60], "@application")...))
	require.Equal(t, []string{"@application"}, b.myCRM().Events)
}

func TestPortalKeepsAPatternThatItDoesNotOffer(t *testing.T) {
	t.Parallel()
	b, _ := openPortal(t, "invoice.paid", "@notifyq")
	b.addMyCRM("invoice.paid")

	for filter, box := range map[string]string{"{}": "*", "{*}": "*", "{invoice.*}": "invoice.*"} {
		b.exec(`update @tenant_endpoints set topics = $1`, filter)
		page := b.get(portalCRM)
		require.Contains(t, page, `value="`+box+`" checked`)
		requireNoSuccess(t, b.formWithButton(page, "Save").tick(box).submit(), "Nothing was saved")
	}
}

func TestPortalsBoxForNotificationEventsSelectsNoneOfTheApplications(t *testing.T) {
	t.Parallel()
	b, _ := openPortal(t, "invoice.paid", "invoice.voided", "@notifyq")
	b.addMyCRM("*")
	require.Equal(t, []string{"@notifyq"}, b.myCRM().Events)

	b.formWithButton(b.get(portalCRM), "Save").tick("*", "invoice.paid").submit()
	require.Equal(t, []string{"@notifyq", "invoice.paid"}, b.myCRM().Events)
}

func TestPortalFormsOfOneTenantNeverChangeAnother(t *testing.T) {
	t.Parallel()
	b, customer := openPortal(t, "invoice.paid")
	b.addMyCRM("invoice.paid")
	create := b.formWithButton(b.get(""), "Create endpoint").tick("invoice.paid")

	customer.Store(&console.Customer{Tenant: "bolt", Actor: "u42"})
	b.addMyCRM("invoice.paid")
	customer.Store(&console.Customer{Tenant: "acme", Actor: "u42"})
	page := b.get(portalCRM)
	customer.Store(&console.Customer{Tenant: "bolt", Actor: "u42"})

	require.Contains(t, create.submit("Name", "erp", "URL", "https://example.test/a"), "another account")
	for _, button := range []string{"Send test event", "Resend", "Disable", "Save", "Rotate secret", "Revoke secret", "Delete"} {
		require.Contains(t, b.formWithButton(page, button).submit(), "another account", button)
	}

	status, _ := b.send(http.MethodGet, portalCRM, nil)
	require.Equal(t, http.StatusConflict, status, "a refresh must not show the other's endpoint")
	status, _ = b.post("webhooks/My%20CRM/delete", nil)
	require.Equal(t, http.StatusBadRequest, status)
	require.Equal(t, 2, b.countRows("operations"))
}

func TestPortalIgnoresTheOperatorsFields(t *testing.T) {
	t.Parallel()
	b, _ := openPortal(t, "invoice.paid")

	create := b.formWithButton(b.get(""), "Create endpoint").tick("invoice.paid")
	onlySecret(t, create.submit("Name", "My CRM", "URL", "https://example.test/a", "Tenant", "bolt", "Body", "data", "Secret", "weak"))
	require.Equal(t, notifyq.WebhookBodyEnvelope, b.myCRM().Body)
}

// openPortal checks the words.
func TestPagesSayThatAnEndpointIsSlowedDown(t *testing.T) {
	t.Parallel()
	b, _ := openPortal(t, "invoice.paid")
	b.addMyCRM("invoice.paid")

	b.exec(`update @tenant_endpoints set paced_until = now() + interval '1 hour'`)
	require.Contains(t, b.get(portalList), "slowed down")
	require.Contains(t, b.get(portalCRM), "events are sent more slowly")

	b.exec(`update @tenant_endpoints set paced_until = now()`)
	require.NotContains(t, b.get(portalCRM), "slow")

	operator := open(t, console.Options{})
	operator.exec(`insert into @webhook_endpoints (name, target, paced_until) values ('default', 'a', now() + interval '1 hour')`)
	require.Contains(t, operator.get("receivers"), "events are sent more slowly")
}

func TestPortalErrorsAreWrittenForCustomers(t *testing.T) {
	t.Parallel()
	b, _ := openPortal(t, "invoice.paid")
	b.addMyCRM("invoice.paid")
	create := b.formWithButton(b.get(""), "Create endpoint").tick("invoice.paid")
	add := func() string { return create.submit("Name", "erp", "URL", "https://example.test/a") }

	for path, want := range map[string]int{
		"jobs/1":                         http.StatusNotFound,
		"webhooks/erp":                   http.StatusNotFound,
		"webhooks/My%20CRM/deliveries/1": http.StatusNotFound,
		portalCRM + "&state=lost":        http.StatusBadRequest,
		portalList + "&cursor=1":         http.StatusBadRequest,
	} {
		status, _ := b.send(http.MethodGet, path, nil)
		require.Equal(t, want, status, path)
	}

	b.exec(`select @send_webhook('acme', 'invoice.paid', '{}')`)
	delivery := b.linkTo(b.get(portalCRM), "invoice.paid")
	b.exec(`update @webhook_deliveries set last_error = 'rejected: webhook: 422', failure_count = 1`) // as 0.9.0 leaves it
	require.Contains(t, b.get(delivery), ">422<")

	b.exec(`update @webhook_deliveries set last_error = $1, attempts = $2`,
		store.SecretUnreadable, []string{"0 1 0\nthe worker has crashed", "0 2 5\nnot_sent: webhook: no connection\n", "301 3 5\nrejected: 301\nMoved"})
	require.Contains(t, b.get(delivery), "Redirects are not followed")
	require.Contains(t, b.get(delivery), ">no connection<")
	require.Contains(t, b.get(delivery), "could not be prepared")

	test := func() string { return b.formWithButton(b.get(portalCRM), "Send test event").submit() }
	for range 5 {
		test()
	}
	requireNoSuccess(t, test(), "Too many tests")

	r := httptest.NewRequest(http.MethodPost, "/x/y/webhooks/My%20CRM/delete?account=acme", nil)
	r.Header.Set("Sec-Fetch-Site", "same-site")
	w := httptest.NewRecorder()
	b.server.Config.Handler.ServeHTTP(w, r)
	require.Equal(t, http.StatusForbidden, w.Code)
	require.Contains(t, w.Header().Get("Content-Security-Policy"), "frame-ancestors https://app.example.com")

	require.NoError(t, b.client.Limits().Set(t.Context(), "acme", notifyq.TenantLimits{Caps: notifyq.Caps{WebhookEndpoints: 1}}, notifyq.Operation{}))
	require.Contains(t, add(), "You cannot add more endpoints")

	b.exec(`insert into @tenant_endpoints (id, tenant, name, target, url, topics, secret)
		select gen_random_uuid(), 'acme', 'e' || i, 'x', 'https://example.test', '{invoice.paid}', 'x' from generate_series(1, 49) i`)
	require.Contains(t, add(), "You cannot add more endpoints")

	b.exec(`alter table @tenant_endpoints rename to hidden`)
	page := add()
	b.exec(`alter table @hidden rename to tenant_endpoints`)
	require.Contains(t, page, "Something went wrong on our side")
}

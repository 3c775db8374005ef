package integration

import (
	"bytes"
	"cmp"
	"errors"
	"fmt"
	"log/slog"
	"net/http"
	"strings"
	"testing"
	"time"

	"github.com/google/uuid"
	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"

	"github.com/notifyq/notifyq"
	"github.com/notifyq/notifyq/internal/base/warn"
)

// createCRM creates acme's endpoint crm. The URL is optional.
func (h *hookFixture) createCRM(s notifyq.WebhookSettings) (secret string) {
	h.t.Helper()
	if s.URL == "" {
		s.URL = h.url + "/crm"
	}

	_, secret, err := h.acme.Create(h.t.Context(), "crm", s, h.op)
	require.NoError(h.t, err)
	return secret
}

func (h *hookFixture) updateCRM(s notifyq.WebhookSettings) error {
	_, err := h.acme.Update(h.t.Context(), "crm", s, h.op)
	return err
}

func (h *hookFixture) withLogin(login, path string) string {
	return strings.Replace(h.url, "://", "://"+login+"@", 1) + path
}

func refusedField(err error) string {
	if refusal, ok := errors.AsType[*notifyq.InvalidError](err); ok {
		return refusal.Field
	}
	return fmt.Sprint(err)
}

func TestEndpointsCredentialsAreSentButNeverShown(t *testing.T) {
	t.Parallel()
	h := newHookFixture(t)
	settings := notifyq.WebhookSettings{
		URL:     h.withLogin("ann:canary%2F1", "/crm"),
		Secret:  "canary ü 2",
		Headers: map[string]string{"X-Api-Key": "canary3"},
	}
	require.Equal(t, settings.Secret, h.createCRM(settings))
	require.Len(t, settings.Headers, 1, "the caller's map is unchanged")

	h.worker()
	request := http.Request{Header: h.ping().header}
	user, password, _ := request.BasicAuth()
	require.Equal(t, "ann canary/1 canary3", user+" "+password+" "+request.Header.Get("X-Api-Key"))

	require.NoError(t, h.updateCRM(notifyq.WebhookSettings{Headers: map[string]string{"X-Token": "canary4", "Authorization": "Bearer canary5"}}))
	require.Empty(t, h.ping().header.Get("X-Api-Key"))

	withoutKeys := h.newClient(h.Pool, notifyq.ClientConfig{})
	endpoint, err := withoutKeys.ForTenant("acme").WebhookEndpoints().Get(t.Context(), "crm")
	require.NoError(t, err)
	require.Equal(t, []string{"Authorization", "X-Token"}, endpoint.HeaderNames)

	want := notifyq.WebhookSettings{URL: h.url + "/crm", Events: []string{"@notifyq"}, Body: notifyq.WebhookBodyEnvelope}
	require.Equal(t, want, endpoint.WebhookSettings)

	var printed bytes.Buffer
	slog.New(slog.NewTextHandler(&printed, nil)).Info("", "settings", settings)
	slog.New(slog.NewTextHandler(&printed, nil)).Info("", "request", notifyq.WebhookRequest{Header: request.Header})
	settings.URL = ""
	slog.New(slog.NewJSONHandler(&printed, nil)).Info("", "settings", []notifyq.WebhookSettings{settings})
	require.NotContains(t, printed.String()+h.logs.written(), "canary")
	require.Zero(t, h.count(`@operations o where o::text like '%canary%'`))
	require.Zero(t, h.count(`@tenant_endpoints w where w::text like '%canary%' or position('canary' in secret || headers) > 0`))
}

func TestInvalidEndpointSettingsChangeNothing(t *testing.T) {
	t.Parallel()
	h := newHookFixture(t)
	h.createCRM(notifyq.WebhookSettings{Headers: map[string]string{"X-Api-Key": "a"}})
	before := one[string](h.bundle, `select w::text from @tenant_endpoints w`)

	for field, all := range map[string][]notifyq.WebhookSettings{
		"Secret": {{Secret: "a\n"}, {Secret: " a"}, {Secret: "\ufeffa"}, {Secret: "a\x00b"}, {Secret: "\xff"}, {Secret: strings.Repeat("a", 1025)}},
		"Body":   {{Body: "xml"}},
		"Headers": {
			{Headers: map[string]string{"Host": "a"}},
			{URL: h.withLogin("ann:"+strings.Repeat("a", 1900), ""), Headers: map[string]string{"A": strings.Repeat("a", 2000)}},
		},
		"URL": {
			{URL: h.withLogin("a%3Ab:c", "")},
			{URL: h.withLogin("ann:%zz", "")},
			{URL: h.withLogin("ann:a", ""), Headers: map[string]string{"authorization": "b"}},
		},
	} {
		for i, settings := range all {
			assert.Equal(t, field, refusedField(h.updateCRM(settings)), i)

			settings.URL = cmp.Or(settings.URL, h.url)
			_, _, err := h.acme.Create(t.Context(), "erp", settings, h.op)
			assert.Equal(t, field, refusedField(err), i)
		}
	}

	assert.Equal(t, "Secret", refusedField(h.updateCRM(notifyq.WebhookSettings{Secret: "valid"})))
	assert.Equal(t, "Body", refusedField(h.updateCRM(notifyq.WebhookSettings{Body: notifyq.WebhookBodyData})))
	assert.Equal(t, "Headers", refusedField(h.updateCRM(notifyq.WebhookSettings{URL: h.url + "/moved"})))
	assert.Equal(t, "Headers", refusedField(h.updateCRM(notifyq.WebhookSettings{URL: h.withLogin("ann:a", "/crm")})))

	same := notifyq.WebhookSettings{URL: h.url + "/crm", Body: notifyq.WebhookBodyEnvelope}
	require.NoError(t, h.updateCRM(same))
	same.Headers = map[string]string{"X-Api-Key": "a"}
	require.NoError(t, h.updateCRM(same))

	require.Equal(t, before, one[string](h.bundle, `select w::text from @tenant_endpoints w`))
	require.Equal(t, 1, h.count("@operations where tenant_endpoint is not null"))
}

func TestEndpointKeepsTheBodyFormatOfItsCreation(t *testing.T) {
	t.Parallel()
	h := newHookFixture(t)
	h.create("acme", "before")

	h.cfg.Body = notifyq.WebhookBodyData
	h.offer()
	h.create("acme", "default")
	h.createCRM(notifyq.WebhookSettings{Body: notifyq.WebhookBodyEnvelope})

	endpoints, _, err := h.acme.List(t.Context(), "")
	require.NoError(t, err)

	var got []string
	for _, e := range endpoints {
		got = append(got, e.Name+" "+string(e.Body))
	}
	require.Equal(t, []string{"before envelope", "crm envelope", "default data"}, got)
}

func TestEndpointsNameIsOrdinaryText(t *testing.T) {
	t.Parallel()
	h := newHookFixture(t)
	settings := notifyq.WebhookSettings{URL: h.url}

	for _, name := range []string{"My CRM", "Büro (50%)?", "顧客", "1 #a", "...", strings.Repeat("a", 128)} {
		_, _, err := h.acme.Create(t.Context(), name, settings, h.op)
		require.NoError(t, err, name)

		_, err = h.acme.Get(t.Context(), name)
		require.NoError(t, err, name)
	}

	for _, name := range []string{"", " a", "a\u00a0", "a\nb", "a/b", `a\b`, ".", "..", uuid.NewString(), strings.Repeat("a", 129)} {
		_, _, err := h.acme.Create(t.Context(), name, settings, h.op)
		assert.Equal(t, "Name", refusedField(err), "%q", name)
	}
}

func TestCorrectedEndpointGetsItsPendingDeliveriesNow(t *testing.T) {
	t.Parallel()
	h := newHookFixture(t)
	h.offer(invoicePaid)
	h.createCRM(notifyq.WebhookSettings{Events: []string{invoicePaid}})
	h.cfg.Relay.Retry.BaseDelay = time.Hour
	h.cfg.Relay.MaxAttempts = 10
	h.worker()

	const events = 15 // enough to open the circuit
	for i, correction := range []notifyq.WebhookSettings{
		{URL: h.url + "/moved"},
		{Headers: map[string]string{"Authorization": "Bearer a"}},
	} {
		h.status.Store(http.StatusInternalServerError)
		h.burst("acme", events, "{}")
		require.Eventually(t, func() bool {
			return h.count("@webhook_deliveries where failure_count > 0 and published_at is null") >= 10 &&
				h.count("@webhook_deliveries where claim_token is not null") == 0
		}, patience, poll)

		h.status.Store(http.StatusOK)
		require.NoError(t, h.updateCRM(correction))
		h.awaitLog(notifyq.WebhookPublished, (i+1)*events)
	}
}

func TestHeadersSurviveRotationsAndWaitAfterALostKey(t *testing.T) {
	t.Parallel()
	h := newHookFixture(t)
	imported := "whsec_" + encryptionKey("s")
	headers := map[string]string{"X-Api-Key": "a"}
	h.createCRM(notifyq.WebhookSettings{Secret: imported, Headers: headers})

	rotated, err := h.acme.RotateSecret(t.Context(), "crm", time.Hour, h.op)
	require.NoError(t, err)

	h.cfg.EncryptionKeys = []string{encryptionKey("b"), encryptionKey("a")}
	w := h.worker()
	h.logs.await(t, "webhook.secrets_reencrypted")
	require.NoError(t, w.stop())

	h.cfg.EncryptionKeys = []string{encryptionKey("b")}
	w = h.worker()
	request := h.ping()
	require.True(t, request.signedBy(imported) && request.signedBy(rotated))
	require.Equal(t, "a", request.header.Get("X-Api-Key"))
	require.NoError(t, w.stop())

	h.cfg.EncryptionKeys = []string{encryptionKey("c")}
	h.offer()
	require.Equal(t, "Headers", refusedField(h.updateCRM(notifyq.WebhookSettings{Headers: headers})))

	var warnings warn.Collector
	repaired, err := h.acme.RotateSecret(warn.WithCollector(t.Context(), &warnings), "crm", time.Hour, h.op)
	require.NoError(t, err)
	require.Contains(t, warnings.String(), "headers")

	h.job("acme", "ann")
	w = h.worker()
	h.logs.await(t, "webhook.secret_unreadable")
	require.NoError(t, w.stop())
	require.Len(t, h.received("crm"), 1)

	// Another rotation would not help, and would end the secret that the receiver has just been given.
	problem := h.health(h.client, "critical no_worker", "warning secret_unreadable").Problems[1]
	require.Contains(t, problem.Do, "set the endpoint's headers again")
	require.NotContains(t, problem.Do, "rotate")
	require.Contains(t, h.awaitLog(notifyq.WebhookPending, 1)[0].LastError, "headers")

	require.NoError(t, h.updateCRM(notifyq.WebhookSettings{Headers: headers}))
	h.worker()
	request = h.awaitRequests("crm", 2)[1]
	require.True(t, request.signedBy(repaired))
	require.Equal(t, "a", request.header.Get("X-Api-Key"))
}

// An update with SQL changes only the column url.
func TestHeadersNeverGoToAnotherURL(t *testing.T) {
	t.Parallel()
	h := newHookFixture(t)
	h.createCRM(notifyq.WebhookSettings{Headers: map[string]string{"X-Api-Key": "a"}})
	h.exec(`update @tenant_endpoints set url = $1`, h.url+"/moved")

	h.job("acme", "ann")
	h.worker()
	h.logs.await(t, "webhook.secret_unreadable")
	require.Empty(t, h.received("moved"))

	require.NoError(t, h.updateCRM(notifyq.WebhookSettings{Headers: map[string]string{}}))
	require.Empty(t, h.awaitRequests("moved", 1)[0].header.Get("X-Api-Key"))
}

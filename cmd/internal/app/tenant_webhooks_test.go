package app

import (
	"crypto/hmac"
	"crypto/sha256"
	"encoding/base64"
	"encoding/hex"
	"io"
	"net/http"
	"net/http/httptest"
	"net/netip"
	"strings"
	"testing"

	"github.com/stretchr/testify/require"

	"github.com/notifyq/notifyq"
	"github.com/notifyq/notifyq/cmd/internal/settings"
	"github.com/notifyq/notifyq/internal/test/dbtest"
	"github.com/notifyq/notifyq/internal/test/level"
	"github.com/notifyq/notifyq/notifyqtype"
)

func TestTenantWebhooksIgnoreTheOperatorsAllowList(t *testing.T) {
	t.Parallel()
	keys := []string{base64.StdEncoding.EncodeToString(make([]byte, 32))}
	loopback := []netip.Prefix{netip.MustParsePrefix("127.0.0.0/8")}
	for allowed, s := range map[bool]settings.Settings{false: {WebhookAllowCIDRs: loopback}, true: {TenantWebhookAllowCIDRs: loopback}} {
		s.EncryptionKeys = keys
		cfg, err := tenantWebhooks(s)
		require.NoError(t, err)
		err = cfg.Sender.CheckURL("http://127.0.0.1/hooks") // does not connect
		require.Equal(t, allowed, err == nil)
	}
}

// Creating a publisher does not connect.
func TestBlockedRangesReachBothKindsOfWebhook(t *testing.T) {
	t.Parallel()
	keys := []string{base64.StdEncoding.EncodeToString(make([]byte, 32))}
	loopback := []netip.Prefix{netip.MustParsePrefix("127.0.0.0/8")}
	s := settings.Settings{
		WebhookURL:              "http://127.0.0.1/hooks",
		WebhookSecrets:          keys,
		WebhookAllowCIDRs:       loopback,
		TenantWebhookAllowCIDRs: loopback,
		EncryptionKeys:          keys,
		BlockCIDRs:              []netip.Prefix{netip.MustParsePrefix("127.0.0.1/32")},
	}

	_, err := newPublisher(s)
	require.ErrorContains(t, err, "must point to the public internet")

	tenants, err := tenantWebhooks(s)
	require.NoError(t, err)
	err = tenants.Sender.CheckURL(s.WebhookURL)
	require.ErrorContains(t, err, "must point to the public internet")
}

func TestWorkerWithoutProviderSendsTheApplicationsWebhooksInItsOwnFormat(t *testing.T) {
	level.Slow(t)
	t.Parallel()
	db := dbtest.New(t)

	var received buffer
	receiver := httptest.NewServer(http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		body, _ := io.ReadAll(r.Body)
		mac := hmac.New(sha256.New, []byte("her canary secret"))
		mac.Write(body)
		if r.Header.Get("X-Hub-Signature-256") != "sha256="+hex.EncodeToString(mac.Sum(nil)) {
			w.WriteHeader(http.StatusUnauthorized)
			return
		}
		_, _ = received.Write(body)
	}))
	defer receiver.Close()

	shared := []string{
		"DATABASE_URL=" + db.URL,
		"DATABASE_SCHEMA=" + db.Schema,
		"PROVIDER=",
		"ENCRYPTION_KEYS=" + strings.Repeat("A", 43),
		"TENANT_WEBHOOK_ALLOW_CIDRS=127.0.0.0/8",
	}
	api := launch(t, settings.RoleAPI, append(shared, "TENANT_WEBHOOK_TOPICS=invoice.paid", "TENANT_WEBHOOK_BODY=data")...)
	const headers = `TENANT_WEBHOOK_HEADERS=X-Hub-Signature-256: sha256={{hmac "sha256" .Secret .Body | hex}}`
	worker := launch(t, settings.RoleWorker, append(shared, headers)...)
	for _, p := range []*running{api, worker} {
		until(t, "it is ready", func() bool { code, _ := p.get("/readyz"); return code == http.StatusOK })
	}

	create := func(events string) int {
		body := `{"name": "crm", "secret": "her canary secret", "url": "` + receiver.URL + `", "events": ` + events + `}`
		request, err := http.NewRequestWithContext(t.Context(), http.MethodPost, "http://"+api.address+"/webhook-endpoints", strings.NewReader(body))
		require.NoError(t, err)
		request.Header.Set("Content-Type", "application/json")

		response, err := receiver.Client().Do(request)
		require.NoError(t, err)
		require.NoError(t, response.Body.Close())
		return response.StatusCode
	}
	require.Equal(t, http.StatusBadRequest, create(`["notification.*"]`))
	require.Equal(t, http.StatusCreated, create(`["invoice.*"]`))

	client := newClient(t, db)
	waiting := schedule(t, client, canaryRecipient)

	const data = `{"text": "canary"}`
	_, err := db.Pool.Exec(t.Context(), "select "+db.Schema+".send_webhook('', 'invoice.paid', $1)", data)
	require.NoError(t, err)
	until(t, "the event arrives", func() bool { return received.String() == data })

	health, err := client.Health(t.Context(), notifyq.HealthParams{})
	require.NoError(t, err)
	for _, problem := range health.Problems {
		require.NotEqual(t, notifyqtype.ProblemSettingsDiffer, problem.Code, problem)
	}

	require.Zero(t, worker.end())
	requireNoCanary(t, worker)
	ends(t, client, waiting, notifyq.StatusPending) // the mock must not take it
}

package e2e_test

import (
	"net/http"
	"net/http/httptest"
	"net/netip"
	"slices"
	"strings"
	"sync/atomic"
	"testing"

	"github.com/stretchr/testify/require"

	"github.com/notifyq/notifyq"
	"github.com/notifyq/notifyq/internal/test/dbtest"
	"github.com/notifyq/notifyq/notifyqtype"
	"github.com/notifyq/notifyq/publishers/webhook"
)

var (
	relayKey       = strings.Repeat("A", 43) + "="
	sendsWebhooks  = []string{"ENCRYPTION_KEYS=" + relayKey, "TENANT_WEBHOOK_ALLOW_CIDRS=127.0.0.0/8"}
	operatorSecret = "WEBHOOK_SECRET=whsec_" + relayKey
)

// relaySystem has no API and no provider. One delivery waits for a tenant's endpoint.
type relaySystem struct {
	*system
	client   *notifyq.Client
	received atomic.Int64
}

func newRelaySystem(t *testing.T) *relaySystem {
	t.Helper()
	db := dbtest.New(t)
	s := &relaySystem{system: withoutAPI(t, db)}

	receiver := httptest.NewServer(http.HandlerFunc(func(http.ResponseWriter, *http.Request) { s.received.Add(1) }))
	t.Cleanup(receiver.Close)

	sender, err := webhook.NewSender(webhook.SenderConfig{AllowCIDRs: []netip.Prefix{netip.MustParsePrefix("127.0.0.0/8")}})
	require.NoError(t, err)
	webhooks := &notifyq.TenantWebhooks{EncryptionKeys: []string{relayKey}, Sender: sender, Topics: []string{"invoice.paid"}}
	s.client, err = notifyq.NewClient(db.Pool, dbtest.WithMargins(notifyq.ClientConfig{Schema: db.Schema, TenantWebhooks: webhooks}))
	require.NoError(t, err)

	endpoint := notifyq.WebhookSettings{URL: receiver.URL, Events: []string{"invoice.paid"}}
	_, _, err = s.client.ForTenant("acme").WebhookEndpoints().Create(t.Context(), "crm", endpoint, notifyq.Operation{Actor: "ann", Reason: "test"})
	require.NoError(t, err)

	_, err = db.Pool.Exec(t.Context(), "select "+s.table("send_webhook")+`('acme', 'invoice.paid', '{}'::text)`)
	require.NoError(t, err)
	return s
}

// deliveries counts the tenants' deliveries that meet a condition.
func (s *relaySystem) deliveries(condition string) (count int) {
	s.t.Helper()
	require.NoError(s.t, s.db.Pool.QueryRow(s.t.Context(), "select count(*) from "+s.table("webhook_deliveries")+" where "+condition).Scan(&count))
	return count
}

func TestSystemWorkerWithoutAProviderSendsTenantsWebhooks(t *testing.T) {
	begin(t)
	operator := httptest.NewServer(http.HandlerFunc(func(http.ResponseWriter, *http.Request) {}))
	t.Cleanup(operator.Close)
	toOperator := []string{"WEBHOOK_URL=" + operator.URL, operatorSecret, "WEBHOOK_ALLOW_CIDRS=127.0.0.0/8"}

	// A worker with providers would refuse to start with these directories.
	forJobs := []string{
		"USERS=true", "RATE_LIMIT_MAX=1", "REQUEST_EVENTS=true", "SMTP_URL=smtp://127.0.0.1:1",
		"TEMPLATES_DIR=/dev/null/templates", "RETENTION_DAYS=1", "ARCHIVE_DIR=/dev/null/archive",
	}

	for _, c := range []struct {
		name     string
		broker   bool
		settings []string
	}{
		{"broker", true, nil},
		{"broker and WEBHOOK_URL", true, toOperator},
		{"broker and settings for jobs", true, forJobs},
		{"WEBHOOK_URL", false, append(toOperator, "WEBHOOK_TOPICS=*")},
	} {
		t.Run(c.name, func(t *testing.T) {
			t.Parallel()
			s := newRelaySystem(t)
			settings := slices.Concat(sendsWebhooks, c.settings)
			if c.broker {
				settings = append(settings, startNATS(t).setting())
			}

			worker := s.worker(settings...)
			worker.awaitReady()

			s.publish("order.paid", 2)
			s.awaitPublished(2)
			until(t, "the delivery is recorded", func() bool { return s.deliveries("published_at is not null") == 1 })
			require.EqualValues(t, 1, s.received.Load())

			health, err := s.client.Health(t.Context(), notifyq.HealthParams{})
			require.NoError(t, err)
			for _, problem := range health.Problems {
				require.NotEqual(t, notifyqtype.ProblemSettingsDiffer, problem.Code, problem)
			}

			worker.stopping()
			require.Zero(t, worker.code())
		})
	}
}

func TestSystemBrokersWorkerLeavesWebhooksThatItMustNotSend(t *testing.T) {
	begin(t)
	for name, settings := range map[string][]string{
		"no keys":            nil,
		"allowed recipients": append([]string{"ALLOWED_RECIPIENTS=@shop.example"}, sendsWebhooks...),
	} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			s := newRelaySystem(t)
			broker := startNATS(t)

			worker := s.worker(append(settings, broker.setting())...)
			worker.awaitReady()
			s.publish("order.paid", 2)
			s.awaitPublished(2)
			worker.stopping()
			require.Zero(t, worker.code())

			require.Zero(t, s.received.Load())
			require.Equal(t, 1, s.deliveries("published_at is null and parked_at is null and claim_token is null and failure_count = 0"))

			s.worker(append([]string{broker.setting()}, sendsWebhooks...)...)
			until(t, "a worker with the keys sends it", func() bool { return s.received.Load() == 1 })
		})
	}
}

package features

import (
	"encoding/base64"
	"io"
	"net/http"
	"net/http/httptest"
	"net/netip"
	"sync/atomic"
	"testing"
	"time"

	"github.com/jackc/pgx/v5"
	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"

	"github.com/notifyq/notifyq"
	"github.com/notifyq/notifyq/notifyqtest"
	"github.com/notifyq/notifyq/publishers/webhook"
)

var (
	loopback   = []netip.Prefix{netip.MustParsePrefix("127.0.0.0/8"), netip.MustParsePrefix("::1/128")}
	testSecret = base64.StdEncoding.EncodeToString([]byte("thirty-two bytes for these tests"))
)

type webhookRequest struct {
	header http.Header
	body   []byte
}

// webhookReceiver records the requests that it accepts.
type webhookReceiver struct {
	url      string
	gone     atomic.Bool
	accepted chan webhookRequest
}

func newWebhookReceiver(t *testing.T) *webhookReceiver {
	t.Helper()
	receiver := &webhookReceiver{accepted: make(chan webhookRequest, 10)}
	server := httptest.NewServer(http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		if receiver.gone.Load() {
			w.WriteHeader(http.StatusGone)
			return
		}

		body, err := io.ReadAll(r.Body)
		assert.NoError(t, err)
		receiver.accepted <- webhookRequest{header: r.Header, body: body}
	}))
	t.Cleanup(server.Close)

	receiver.url = server.URL
	return receiver
}

func (r *webhookReceiver) next(t *testing.T) (request webhookRequest) {
	t.Helper()
	select {
	case request = <-r.accepted:
	case <-time.After(patience):
		t.Fatal("no webhook arrived")
	}
	return request
}

func TestDisabledWebhookCatchesUpWhenItIsEnabled(t *testing.T) {
	t.Parallel()
	f := newFixture(t)

	receiver := newWebhookReceiver(t)
	receiver.gone.Store(true)
	secrets := []string{testSecret}
	publisher, err := webhook.New(webhook.Config{Name: "crm", URL: receiver.url, Secrets: secrets, AllowCIDRs: loopback})
	require.NoError(t, err)

	id := f.publish(notifyq.Event{Topic: "order.paid", Body: []byte("42")})[0]
	stop := f.startRelay(f.relayConfig(publisher))
	require.Equal(t, notifyq.ParkedDisabled, f.awaitParked().Reason)
	f.eventually(func(c *assert.CollectT) {
		endpoints, err := f.client.Endpoints(t.Context())
		require.NoError(c, err)
		require.Len(c, endpoints, 1)
		require.Equal(c, "gone", endpoints[0].Reason)
	})
	stop() // a running relay takes seconds to notice the change

	receiver.gone.Store(false)
	_, err = f.client.EnableEndpoint(t.Context(), notifyq.EnableParams{Name: "crm"})
	require.NoError(t, err)
	f.startRelay(f.relayConfig(publisher))

	request := receiver.next(t)
	eventID, err := notifyq.VerifyWebhook(request.header, request.body, secrets, 0)
	require.NoError(t, err)
	require.Equal(t, id.String(), eventID)
}

func TestTenantGetsSignedWebhooksAboutItsOwnJobs(t *testing.T) {
	t.Parallel()
	f := newFixture(t)

	sender, err := webhook.NewSender(webhook.SenderConfig{AllowCIDRs: loopback})
	require.NoError(t, err)
	webhooks := &notifyq.TenantWebhooks{EncryptionKeys: []string{testSecret}, Sender: sender}
	f.client = f.newClient(notifyq.ClientConfig{TenantWebhooks: webhooks})

	receiver := newWebhookReceiver(t)
	endpoints := f.client.ForTenant("acme").WebhookEndpoints()
	_, secret, err := endpoints.Create(t.Context(), "crm", notifyq.WebhookSettings{URL: receiver.url}, byOperator)
	require.NoError(t, err)

	cfg := f.workerConfig()
	cfg.TenantWebhooks = webhooks
	f.startWorker(cfg)
	f.send(inTenant("globex", email(bob, "foreign")))
	own := f.send(inTenant("acme", email(ann, "own")))

	request := receiver.next(t)
	require.Contains(t, string(request.body), own.ID.String())
	_, err = notifyq.VerifyWebhook(request.header, request.body, []string{secret}, 0)
	require.NoError(t, err)
	_, err = notifyq.VerifyWebhook(request.header, []byte("forged"), []string{secret}, 0)
	require.ErrorIs(t, err, notifyq.ErrWebhookSignature)

	deliveries, _, err := endpoints.Deliveries(t.Context(), "crm", notifyq.WebhookDeliveryFilter{})
	require.NoError(t, err)
	require.Len(t, deliveries, 1)
}

func TestApplicationSendsAWebhookToItsCustomer(t *testing.T) {
	t.Parallel()
	f := newFixture(t)
	ctx := t.Context()

	sender, err := webhook.NewSender(webhook.SenderConfig{AllowCIDRs: loopback})
	require.NoError(t, err)
	webhooks := &notifyq.TenantWebhooks{EncryptionKeys: []string{testSecret}, Sender: sender, Topics: []string{"invoice.paid"}}
	f.client = f.newClient(notifyq.ClientConfig{TenantWebhooks: webhooks})

	receiver := newWebhookReceiver(t)
	endpoints := f.client.ForTenant("acme").WebhookEndpoints()
	_, secret, err := endpoints.Create(ctx, "erp", notifyq.WebhookSettings{URL: receiver.url, Events: []string{"invoice.*"}}, byOperator)
	require.NoError(t, err)

	const data = `{"total": 1.10, "id": 17}`
	require.NoError(t, pgx.BeginFunc(ctx, f.pool, func(tx pgx.Tx) error {
		_, deliveries, err := endpoints.SendTx(ctx, tx, notifyq.WebhookEvent{Topic: "invoice.paid", Data: []byte(data)})
		require.Equal(t, 1, deliveries)
		return err
	}))

	// This worker has no provider.
	require.NoError(t, notifyqtest.RunDue(ctx, f.pool, notifyq.WorkerConfig{Client: f.client, TenantWebhooks: webhooks}))
	require.Len(t, receiver.accepted, 1)

	request := receiver.next(t)
	require.Contains(t, string(request.body), `"data":`+data+`,"tenant":"acme"}`)
	_, err = notifyq.VerifyWebhook(request.header, request.body, []string{secret}, 0)
	require.NoError(t, err)
}

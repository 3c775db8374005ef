package features

import (
	"context"
	"crypto/hmac"
	"crypto/sha256"
	"encoding/hex"
	"io"
	"net/http"
	"net/http/httptest"
	"slices"
	"testing"

	"github.com/jackc/pgx/v5"
	standardwebhooks "github.com/standard-webhooks/standard-webhooks/libraries/go"
	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"

	"github.com/notifyq/notifyq"
	"github.com/notifyq/notifyq/notifyqtest"
	"github.com/notifyq/notifyq/publishers/webhook"
)

func hubSignature(secret string, body []byte) string {
	mac := hmac.New(sha256.New, []byte(secret))
	mac.Write(body)
	return "sha256=" + hex.EncodeToString(mac.Sum(nil))
}

func TestCustomersMoveWithoutChangingTheirReceivers(t *testing.T) {
	t.Parallel()
	f := newFixture(t)
	ctx := t.Context()

	const plain = "correct horse battery"
	const encoded = "c2l4dGVlbiBieXRlcyBvaw=="
	ofDecoded, err := standardwebhooks.NewWebhook(encoded) // the prefix whsec_ is optional
	require.NoError(t, err)
	ofText, err := standardwebhooks.NewWebhookRaw([]byte(encoded))
	require.NoError(t, err)

	customers := map[string]struct {
		secret string
		verify func(h http.Header, body []byte) bool
	}{
		"hub":      {plain, func(h http.Header, body []byte) bool { return h.Get("X-Signature") == hubSignature(plain, body) }},
		"standard": {"whsec_" + encoded, func(h http.Header, body []byte) bool { return ofDecoded.Verify(body, h) == nil }},
		"bare":     {encoded, func(h http.Header, body []byte) bool { return ofDecoded.Verify(body, h) == nil }},
		"räw":      {encoded, func(h http.Header, body []byte) bool { return ofText.Verify(body, h) == nil }},
	}

	own := map[string]string{"Authorization": "Bearer a", "cookie": "b=1; c=2", "user-agent": "d", "X-Webhook-Secret": "e"}

	const data = `{"event": "paid", "total": 1.10}` + "\n"
	accepted := make(chan string, 100)
	server := httptest.NewUnstartedServer(http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		body, err := io.ReadAll(r.Body)
		assert.NoError(t, err)

		name := r.URL.Path[1:]
		hasHeaders := r.Header.Get("X-Endpoint") == name
		for key, value := range own {
			hasHeaders = hasHeaders && slices.Equal(r.Header.Values(key), []string{value})
		}
		if !hasHeaders || !customers[name].verify(r.Header, body) {
			w.WriteHeader(http.StatusUnauthorized)
			return
		}
		accepted <- name + " " + string(body)
	}))
	server.EnableHTTP2 = true
	server.StartTLS()
	defer server.Close()

	trusting := server.Client().Transport.(*http.Transport).TLSClientConfig
	sender, err := webhook.NewSender(webhook.SenderConfig{AllowCIDRs: loopback, TLS: trusting})
	require.NoError(t, err)
	defer sender.CloseIdleConnections()

	webhooks := &notifyq.TenantWebhooks{
		EncryptionKeys: []string{testSecret},
		Sender:         sender,
		Topics:         []string{"invoice.paid"},
		Body:           notifyq.WebhookBodyData,
		Headers: func(_ context.Context, m notifyq.WebhookMessage) (map[string]string, error) {
			return map[string]string{"X-Signature": hubSignature(m.Secret, m.Body), "X-Endpoint": m.Endpoint.Name}, nil
		},
	}
	f.client = f.newClient(notifyq.ClientConfig{TenantWebhooks: webhooks})
	endpoints := f.client.ForTenant("acme").WebhookEndpoints()

	for name, customer := range customers {
		_, _, err := endpoints.Create(ctx, name, notifyq.WebhookSettings{
			URL:     server.URL + "/" + name,
			Events:  []string{"invoice.paid"},
			Secret:  customer.secret,
			Headers: own,
		}, byOperator)
		require.NoError(t, err)
	}

	require.NoError(t, pgx.BeginFunc(ctx, f.pool, func(tx pgx.Tx) error {
		_, _, err := endpoints.SendTx(ctx, tx, notifyq.WebhookEvent{Topic: "invoice.paid", Data: []byte(data)})
		return err
	}))
	require.NoError(t, notifyqtest.RunDue(ctx, f.pool, notifyq.WorkerConfig{Client: f.client, TenantWebhooks: webhooks}))

	require.Len(t, accepted, 4)
	require.ElementsMatch(t, []string{"hub " + data, "standard " + data, "bare " + data, "räw " + data},
		[]string{<-accepted, <-accepted, <-accepted, <-accepted})
}

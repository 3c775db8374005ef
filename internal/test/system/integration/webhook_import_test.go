package integration

import (
	"context"
	"crypto/hmac"
	"crypto/sha256"
	"encoding/base64"
	"strings"
	"testing"

	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"

	"github.com/notifyq/notifyq"
)

func TestMistakesOfAnImportAreRefusedWithTheirCause(t *testing.T) {
	t.Parallel()
	h := newHookFixture(t)
	create := func(name string, s notifyq.WebhookSettings) error {
		_, _, err := h.client.ForTenant("acme").WebhookEndpoints().Create(t.Context(), name, s, h.op)
		return err
	}

	for url, cause := range map[string]string{
		"":                              "must not be empty",
		"/a b":                          "must not contain spaces",
		"/a\r\n":                        "line breaks",
		"/a\u200b":                      "U+200B",
		"/a\ufeff":                      "U+FEFF",
		"/a\u3164":                      "U+3164",
		"/%zz":                          "is malformed",
		"/" + strings.Repeat("a", 2048): "at most",
	} {
		if url != "" {
			url = h.url + url
		}
		assert.ErrorContains(t, create("crm", notifyq.WebhookSettings{URL: url}), cause)
	}

	for secret, cause := range map[string]string{
		`"whsec_canary"`:               "quotes",
		"'canary'":                     "quotes",
		"WEBHOOK_SECRET=canary":        "NAME=",
		`export SECRET="whsec_canary"`: "NAME=",
		"secret: whsec_canary":         "NAME=",
		"webhook_secret=canary":        "NAME=",
		"SECRET: canary":               "NAME=",
		"whsk_canary":                  "Ed25519",
		"whpk_canary":                  "Ed25519",
		"-----BEGIN PRIVATE KEY-----\ncanary\n-----END PRIVATE KEY-----": "Ed25519",
	} {
		err := create("crm", notifyq.WebhookSettings{URL: h.url, Secret: secret})
		require.ErrorContains(t, err, cause)
		assert.NotContains(t, err.Error(), "canary")
	}
	require.Zero(t, h.count("@tenant_endpoints"))

	for _, secret := range []string{"MFRGGZA=", "QUJDRA==", `a"b'c=d`, "Xy7=kP2"} {
		assert.NoError(t, create(secret, notifyq.WebhookSettings{URL: h.url + "/Köln%20Süd", Secret: secret}))
	}

	h.cfg.Headers = func(context.Context, notifyq.WebhookMessage) (map[string]string, error) { return nil, nil }
	h.offer()
	require.NoError(t, create("hook", notifyq.WebhookSettings{URL: h.url, Secret: "whsk_YQ=="}))
}

func TestMovedEndpointGetsOneSignatureWithItsSecretsWholeText(t *testing.T) {
	t.Parallel()
	const old = "whsec_MfKQ9r8GKYqrTwjUPD8ILPZIo2LaLaSw"
	h := newHookFixture(t)
	h.cfg.Headers = func(_ context.Context, m notifyq.WebhookMessage) (map[string]string, error) {
		return map[string]string{"svix-signature": m.Signature}, nil
	}
	h.offer(invoicePaid)

	_, _, err := h.acme.Create(t.Context(), "crm", notifyq.WebhookSettings{
		URL:     h.url + "/crm",
		Events:  []string{invoicePaid},
		Secret:  "whsec_" + base64.StdEncoding.EncodeToString([]byte(old)),
		Headers: map[string]string{"content-type": "application/json"},
	}, h.op)
	require.NoError(t, err)

	h.sendWebhook("acme", paid("{}"))
	h.worker()
	got := h.awaitRequests("crm", 1)[0]

	mac := hmac.New(sha256.New, []byte(old))
	mac.Write([]byte(got.header.Get("webhook-id") + "." + got.header.Get("webhook-timestamp") + "." + got.body))
	want := "v1," + base64.StdEncoding.EncodeToString(mac.Sum(nil))
	require.Equal(t, want, got.header.Get("webhook-signature"))
	require.Equal(t, want, got.header.Get("svix-signature"))
	require.Equal(t, []string{"application/json"}, got.header.Values("Content-Type"))
}

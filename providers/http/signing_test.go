package httpprovider

import (
	"encoding/base64"
	"io"
	"net/http"
	"strings"
	"testing"

	standardwebhooks "github.com/standard-webhooks/standard-webhooks/libraries/go"
	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"

	"github.com/notifyq/notifyq"
)

func secret(letter string) string {
	return "whsec_" + base64.StdEncoding.EncodeToString([]byte(strings.Repeat(letter, 12)))
}

// Any one of the secrets verifies a request, with our function or with the standard's reference library.
func TestRequestsAreSigned(t *testing.T) {
	t.Parallel()
	type seen struct {
		header http.Header
		body   []byte
	}
	requests := make(chan seen, 1)
	p, _ := endpoint(t, func(_ http.ResponseWriter, r *http.Request) {
		body, _ := io.ReadAll(r.Body)
		requests <- seen{r.Header, body}
	}, func(cfg *Config) { cfg.Secrets = []string{secret("new"), secret("old")} })
	d := delivery()
	_, err := p.Deliver(t.Context(), d)
	require.NoError(t, err)
	got := <-requests
	for _, s := range []string{secret("new"), secret("old")} {
		id, err := notifyq.VerifyWebhook(got.header, got.body, []string{s}, 0)
		require.NoError(t, err)
		require.Equal(t, d.Key.String(), id)
		theirs, err := standardwebhooks.NewWebhook(s)
		require.NoError(t, err)
		require.NoError(t, theirs.Verify(got.body, got.header))
	}
	_, err = notifyq.VerifyWebhook(got.header, append(got.body, ' '), []string{secret("new")}, 0)
	require.ErrorIs(t, err, notifyq.ErrWebhookSignature)
}

func TestARawBodyIsThePayloadWithItsSignatureAndHeaders(t *testing.T) {
	t.Parallel()
	d := delivery()
	d.Payload = []byte(`{ "msg_id": 1.10, "text": "<b>" }`)
	p, _ := endpoint(t, func(_ http.ResponseWriter, r *http.Request) {
		body, _ := io.ReadAll(r.Body)
		assert.Equal(t, string(d.Payload), string(body))
		assert.Equal(t, "key", r.Header.Get("X-Key"))
		assert.Equal(t, d.Key.String(), r.Header.Get("Idempotency-Key"))
		_, err := notifyq.VerifyWebhook(r.Header, body, []string{secret("new")}, 0)
		assert.NoError(t, err)
	}, func(cfg *Config) {
		cfg.RawBody = true
		cfg.Secrets, cfg.Header = []string{secret("new")}, http.Header{"X-Key": {"key"}}
	})
	_, err := p.Deliver(t.Context(), d)
	require.NoError(t, err)
}

func TestInvalidSigningSecretsAreRejected(t *testing.T) {
	t.Parallel()
	own := http.Header{"Webhook-Id": {"1"}}
	_, err := New(Config{URL: "https://gateway.example", Header: own})
	require.NoError(t, err, "without a signature the header is free")
	_, err = New(Config{URL: "https://gateway.example", Header: own, Secrets: []string{secret("a")}})
	require.EqualError(t, err, "notifyq: invalid http Header: must not set webhook-id when Secrets is set")
	_, err = New(Config{URL: "https://gateway.example", Secrets: []string{"canary"}})
	require.ErrorContains(t, err, "notifyq: invalid http Secrets: ")
	require.NotContains(t, err.Error(), "canary")
}

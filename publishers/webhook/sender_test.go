package webhook

import (
	"encoding/base64"
	"net/http"
	"net/http/httptest"
	"net/url"
	"testing"

	"github.com/stretchr/testify/require"

	"github.com/notifyq/notifyq"
	"github.com/notifyq/notifyq/internal/wire/httpclient"
)

func TestSenderChecksTheAddressWhenItConnects(t *testing.T) {
	t.Parallel()
	server := httptest.NewServer(http.HandlerFunc(func(http.ResponseWriter, *http.Request) { t.Error("the request arrived") }))
	defer server.Close()
	s, err := NewSender(SenderConfig{})
	require.NoError(t, err)
	require.Nil(t, s.transport.Proxy)
	secrets := []string{base64.StdEncoding.EncodeToString(make([]byte, 32))}
	_, err = s.Publisher(server.URL, secrets)
	require.ErrorIs(t, err, notifyq.ErrInvalid)

	p, err := s.Publisher("https://example.test", secrets)
	require.NoError(t, err)
	p.(*Publisher).url, err = url.Parse(server.URL) // as if the accepted name now resolved to this server
	require.NoError(t, err)
	pending, err := p.Start(t.Context(), notifyq.Event{Topic: "t", Body: []byte(`{}`)})
	require.NoError(t, err)
	require.ErrorIs(t, pending.Wait(t.Context()), httpclient.ErrAddress)
}

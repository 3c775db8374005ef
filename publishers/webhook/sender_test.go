package webhook

import (
	"net/http"
	"net/http/httptest"
	"net/netip"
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
	require.ErrorContains(t, s.CheckURL(server.URL), "a private range that is allowed")

	_, err = s.Send(t.Context(), requestTo(server.URL))
	require.ErrorIs(t, err, notifyq.ErrInvalid)
	require.True(t, notifyq.IsNotSent(err))

	target, err := url.Parse(server.URL) // as if an accepted name now resolved to this server
	require.NoError(t, err)
	_, err = post(t.Context(), s.transport, target, http.Header{}, nil)
	require.ErrorIs(t, err, httpclient.ErrAddress)
}

func requestTo(url string) notifyq.WebhookRequest {
	r := notifyq.WebhookRequest{Header: http.Header{"X-Own": {"1"}}, Body: []byte(`{}`)}
	r.Endpoint.URL = url
	return r
}

func TestSenderReturnsTheBodyOnlyOfAFailure(t *testing.T) {
	t.Parallel()
	s, err := NewSender(SenderConfig{AllowCIDRs: []netip.Prefix{netip.MustParsePrefix("127.0.0.1/32")}})
	require.NoError(t, err)
	defer s.CloseIdleConnections()

	for code, kept := range map[int]int{http.StatusAccepted: 0, http.StatusFound: 4096, http.StatusGone: 4096} {
		sink := newSink(t, nil, func(w http.ResponseWriter, _ *http.Request) {
			w.Header().Set("Location", "/elsewhere")
			w.WriteHeader(code)
			_, _ = w.Write(make([]byte, 5000))
		})

		response, err := s.Send(t.Context(), requestTo(sink.url))
		require.NoError(t, err)
		require.Equal(t, code, response.Status)
		require.Len(t, response.Body, kept)
		require.Len(t, sink.got(), 1)
		require.Equal(t, "1", sink.got()[0].Header.Get("X-Own"))
	}
}

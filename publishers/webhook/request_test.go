package webhook

import (
	"io"
	"net/http"
	"testing"

	"github.com/stretchr/testify/require"

	"github.com/notifyq/notifyq"
)

func TestEventReplacesTheContentType(t *testing.T) {
	t.Parallel()
	s := newSink(t, nil, status(http.StatusOK))
	p := newPublisher(t, s.url, func(cfg *Config) { cfg.ContentType = "text/plain" })

	e := newEvent("x")
	e.Headers = map[string]string{"CONTENT-TYPE": "application/xml"}
	require.NoError(t, send(t, p, e))
	require.NoError(t, send(t, p, newEvent("x")))

	require.Equal(t, []string{"application/xml"}, s.got()[0].Header.Values("Content-Type"))
	require.Equal(t, []string{"text/plain"}, s.got()[1].Header.Values("Content-Type"))
}

func TestEventCannotSetTransportHeaders(t *testing.T) {
	t.Parallel()
	s := newSink(t, nil, status(http.StatusOK))
	p := newPublisher(t, s.url)
	require.NoError(t, send(t, p, newEvent("x")))

	names := []string{"Host", "authorization", "Transfer-Encoding", "webhook_id", "A\r\nB"}
	for name := range s.got()[0].Header {
		if name != "Content-Type" {
			names = append(names, name)
		}
	}

	for _, name := range names {
		e := newEvent("x")
		e.Headers = map[string]string{name: "1"}
		require.True(t, notifyq.IsPermanent(send(t, p, e)), name)
	}
	require.Len(t, s.got(), 1)
}

func TestErrorOmitsEchoedHeaders(t *testing.T) {
	t.Parallel()
	s := newSink(t, nil, func(w http.ResponseWriter, r *http.Request) {
		w.WriteHeader(http.StatusUnsupportedMediaType)
		_, _ = io.WriteString(w, r.Header.Get("Content-Type")+" for "+r.Header.Get("Customer"))
	})

	e := newEvent("x")
	e.Headers = map[string]string{"Content-Type": "application/xml", "Customer": "ann@example.test"}
	require.EqualError(t, send(t, newPublisher(t, s.url), e), "webhook: 415 Unsupported Media Type: application/xml for […]")
}

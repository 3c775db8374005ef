package webpush

import (
	"context"
	"io"
	"net"
	"net/http"
	"net/http/httptest"
	"net/netip"
	"net/url"
	"testing"
	"testing/synctest"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/notifyq/notifyq"
	"github.com/notifyq/notifyq/providers/internal/vendorapi"
	"github.com/notifyq/notifyq/providers/internal/vendorapi/vendortest"
)

// withTransport returns a provider for which every name resolves to 127.0.0.1.
func withTransport(t *testing.T, cfg Config, transport http.RoundTripper) *Provider {
	cfg.Transport = transport
	p, err := New(cfg)
	require.NoError(t, err)
	p.api.RoundTripper().(*vendorapi.GuardedTransport).Lookup = func(context.Context, string, string) ([]netip.Addr, error) {
		return []netip.Addr{netip.MustParseAddr("127.0.0.1")}, nil
	}
	return p
}

func TestCustomTransportKeepsSSRFProtection(t *testing.T) {
	t.Parallel()
	cfg, d := config(), notification("Hi")
	cfg.AllowCIDRs = nil
	for host, allowed := range map[string]bool{
		"push.example": false, "web.push.apple.com.example": false, "xfcm.googleapis.com": false, "web.push.apple.com": true,
		"[::1%25.push.apple.com]": false, "jmt17.google.com": true, "sites.google.com": false,
	} {
		called := false
		d.Recipient = "https://" + host + "/1"
		_, err := withTransport(t, cfg, vendortest.Transport(func(http.ResponseWriter, *http.Request) { called = true })).Deliver(t.Context(), d)
		require.Equal(t, allowed, called, host)
		require.Equal(t, !allowed, notifyq.IsPermanent(err), host)
	}
}

func TestProxyReceivesTheCheckedAddress(t *testing.T) {
	t.Parallel()
	seen := make(chan string, 2)
	service := httptest.NewTLSServer(http.HandlerFunc(func(_ http.ResponseWriter, r *http.Request) { seen <- r.Host + " " + r.TLS.ServerName }))
	defer service.Close()
	tunnel := http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		seen <- r.Host
		upstream, _ := net.Dial("tcp", service.Listener.Addr().String())
		defer upstream.Close()
		client, _, _ := http.NewResponseController(w).Hijack()
		defer client.Close()
		_, _ = io.WriteString(client, "HTTP/1.1 200 OK\r\n\r\n")
		go func() { _, _ = io.Copy(upstream, client) }()
		_, _ = io.Copy(client, upstream)
	})
	_, port, _ := net.SplitHostPort(service.Listener.Addr().String())
	for _, proxy := range []*httptest.Server{httptest.NewServer(tunnel), httptest.NewTLSServer(tunnel)} {
		t.Cleanup(proxy.Close)
		transport := service.Client().Transport.(*http.Transport).Clone()
		transport.Proxy = func(*http.Request) (*url.URL, error) { return url.Parse(proxy.URL) }
		d := notification("Hi")
		d.Recipient = "https://example.com:" + port // the name in the test certificate
		_, err := withTransport(t, config(), transport).Deliver(t.Context(), d)
		require.NoError(t, err)
		require.Equal(t, "127.0.0.1:"+port, <-seen)
		require.Equal(t, "example.com:"+port+" example.com", <-seen)
	}
}

func TestUrgentMessagesShareOneTokenForAnHour(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		tokens := map[string]bool{}
		transport := vendortest.Transport(func(_ http.ResponseWriter, r *http.Request) {
			tokens[r.Header.Get("Authorization")] = true
			require.Equal(t, "300 high", r.Header.Get("TTL")+" "+r.Header.Get("Urgency"))
		})
		for range 7 {
			d := notification("Hi")
			d.Recipient = "https://push.example/1"
			d.Priority = notifyq.PriorityHigh
			d.ExpiresAt = time.Now().Add(5 * time.Minute)
			_, err := withTransport(t, config(), transport).Deliver(t.Context(), d)
			require.NoError(t, err)
			time.Sleep(10 * time.Minute)
		}
		require.Len(t, tokens, 1)
	})
}

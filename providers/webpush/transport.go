package webpush

import (
	"cmp"
	"context"
	"crypto/tls"
	"net"
	"net/http"
	"net/netip"
	"slices"
	"strings"

	"github.com/notifyq/notifyq/internal/wire/httpclient"
)

// browserDomains belong to the browser vendors, so a subscriber cannot point them at a private address. They are
// requested by name, which works with a proxy's allow-list and on networks without external DNS.
var browserDomains = append([]string{".push.services.mozilla.com", ".push.apple.com", ".notify.windows.com"}, googleDomains...)

// googleDomains are those of Chrome's stable channel, and of its other channels and Chromium.
var googleDomains = []string{".fcm.googleapis.com", ".jmt17.google.com"}

func inDomains(host string, domains []string) bool {
	host = "." + strings.ToLower(host)
	return slices.ContainsFunc(domains, func(domain string) bool { return strings.HasSuffix(host, domain) })
}

// guardedTransport applies SSRF protection to a caller's transport, whose dialer may only see the address of a proxy.
type guardedTransport struct {
	next   http.RoundTripper
	guard  httpclient.Guard
	lookup func(ctx context.Context, network, host string) ([]netip.Addr, error)
}

func (g *guardedTransport) RoundTrip(req *http.Request) (*http.Response, error) {
	host := strings.ToLower(req.URL.Hostname())
	if inDomains(host, browserDomains) {
		return g.next.RoundTrip(req)
	}
	ctx, cancel := context.WithTimeout(req.Context(), httpclient.ConnectTimeout)
	defer cancel()
	addresses, err := g.lookup(ctx, "ip", host)
	if err != nil {
		return nil, err
	}
	if len(addresses) == 0 || slices.ContainsFunc(addresses, func(a netip.Addr) bool { return !g.guard.Allows(a) }) {
		return nil, httpclient.ErrAddress
	}
	if standard, ok := g.next.(*http.Transport); ok && req.URL.Scheme == "https" { // only loopback endpoints use http
		return roundTripTo(addresses[0].Unmap(), standard.Clone(), req)
	}
	return g.next.RoundTrip(req)
}

// roundTripTo sends req to address on a new connection, so that nothing resolves the name again. It modifies t.
func roundTripTo(address netip.Addr, t *http.Transport, req *http.Request) (*http.Response, error) {
	if t.Proxy != nil {
		proxy, err := t.Proxy(req)
		if err != nil {
			return nil, &net.OpError{Op: "proxyconnect", Err: err}
		}
		t.Proxy = http.ProxyURL(proxy)
		if proxy != nil && proxy.Scheme == "https" && t.DialTLSContext == nil { // ServerName must not apply to the proxy
			dialer := tls.Dialer{NetDialer: &net.Dialer{Timeout: httpclient.ConnectTimeout}, Config: httpclient.TLS(t.TLSClientConfig)}
			dialer.Config.NextProtos = nil
			t.DialTLSContext = dialer.DialContext
		}
	}
	t.TLSClientConfig = httpclient.TLS(t.TLSClientConfig)
	t.TLSClientConfig.ServerName, t.DisableKeepAlives = req.URL.Hostname(), true
	req = req.Clone(req.Context())
	req.URL.Host = net.JoinHostPort(address.String(), cmp.Or(req.URL.Port(), "443"))
	return t.RoundTrip(req)
}

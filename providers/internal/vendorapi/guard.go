package vendorapi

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

// Guard restricts a to the addresses that guard allows, for an API whose URLs are untrusted input. custom may be nil. With it,
// the hosts that byName selects are requested by name, which works with a proxy's allow-list and without external DNS. Select only
// hosts that a recipient cannot point at a private address.
func (a *API) Guard(guard httpclient.Guard, custom http.RoundTripper, byName func(host string) bool) error {
	if field, rule := guard.BrokenRule(); rule != "" {
		return a.Invalid(field, rule)
	}

	dialer := &net.Dialer{Timeout: httpclient.ConnectTimeout, ControlContext: guard.Control}
	a.Transport.DialContext = dialer.DialContext

	if custom != nil {
		a.UseTransport(&GuardedTransport{
			next:   custom,
			guard:  guard,
			byName: byName,
			Lookup: net.DefaultResolver.LookupNetIP,
		})
	}
	return nil
}

// GuardedTransport applies SSRF protection to a caller's transport, whose dialer may only see the address of a proxy.
type GuardedTransport struct {
	Lookup func(ctx context.Context, network, host string) ([]netip.Addr, error)

	next   http.RoundTripper
	guard  httpclient.Guard
	byName func(host string) bool
}

// RoundTrip implements http.RoundTripper.
func (g *GuardedTransport) RoundTrip(req *http.Request) (*http.Response, error) {
	host := strings.ToLower(req.URL.Hostname())
	if g.byName(host) {
		return g.next.RoundTrip(req)
	}

	ctx, cancel := context.WithTimeout(req.Context(), httpclient.ConnectTimeout)
	defer cancel()

	addresses, err := g.Lookup(ctx, "ip", host)
	if err != nil {
		return nil, err
	}

	blocked := func(a netip.Addr) bool { return !g.guard.Allows(a) }
	if len(addresses) == 0 || slices.ContainsFunc(addresses, blocked) {
		return nil, httpclient.ErrAddress
	}

	// Connect to the checked address, to prevent DNS rebinding. Only loopback endpoints use plain HTTP.
	if standard, ok := g.next.(*http.Transport); ok && req.URL.Scheme == "https" {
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

		// An HTTPS proxy needs its own TLS configuration, because ServerName is set to the target's host below.
		if proxy != nil && proxy.Scheme == "https" && t.DialTLSContext == nil {
			dialer := tls.Dialer{
				NetDialer: &net.Dialer{Timeout: httpclient.ConnectTimeout},
				Config:    httpclient.TLS(t.TLSClientConfig),
			}
			dialer.Config.NextProtos = nil
			t.DialTLSContext = dialer.DialContext
		}
	}

	t.TLSClientConfig = httpclient.TLS(t.TLSClientConfig)
	t.TLSClientConfig.ServerName = req.URL.Hostname()
	t.DisableKeepAlives = true

	req = req.Clone(req.Context())
	req.URL.Host = net.JoinHostPort(address.String(), cmp.Or(req.URL.Port(), "443"))
	return t.RoundTrip(req)
}

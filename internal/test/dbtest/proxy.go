package dbtest

import (
	"bytes"
	"net/url"
	"testing"

	"github.com/notifyq/notifyq/internal/base/buildinfo"
	"github.com/notifyq/notifyq/internal/test/faultproxy"
)

// Proxy is a [faultproxy.Proxy] that takes connection URLs and is closed when the test ends.
type Proxy struct {
	*faultproxy.Proxy
	url string
}

// NewProxy starts a proxy for the server at the URL address.
func NewProxy(t testing.TB, address string) *Proxy {
	t.Helper()
	u := proxyTarget(t, address)
	proxy, err := faultproxy.Start(t.Context(), u.Host)
	if err != nil {
		t.Fatal(err)
	}

	t.Cleanup(proxy.Close)
	if query := u.Query(); query.Get("sslmode") != "disable" {
		query.Set("sslmode", "disable")
		u.RawQuery = query.Encode()
	}

	u.Host = proxy.Addr()
	return &Proxy{proxy, u.String()}
}

func proxyTarget(t testing.TB, address string) *url.URL {
	t.Helper()
	u, err := url.Parse(address)
	if err != nil {
		t.Fatal("dbtest: the server's URL must be in the form postgres://…")
	}
	return u
}

// URL returns the URL that connects through the proxy.
func (p *Proxy) URL() string { return p.url }

// Lead sends new connections to the server at the URL address. Open connections are not affected.
func (p *Proxy) Lead(t testing.TB, address string) {
	t.Helper()
	p.Redirect(proxyTarget(t, address).Host)
}

// Darken holds all traffic until resume is called.
func (p *Proxy) Darken() (resume func()) { return p.Stall() }

// LoseAnswer drops the response to the next request that contains text. It ignores worker heartbeats, which contain
// the worker's name just as claims do.
func (p *Proxy) LoseAnswer(text string) {
	p.DropResponse(func(request []byte) bool {
		return bytes.Contains(request, []byte(text)) && !bytes.Contains(request, []byte(buildinfo.Version()))
	})
}

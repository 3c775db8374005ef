package provider

import (
	"net/http"
	"net/url"
	"strings"

	"github.com/notifyq/notifyq/cmd/internal/settings"
	"github.com/notifyq/notifyq/internal/wire/httpclient"
)

// Transport returns a transport that uses the configured proxy, or nil for the provider's default transport.
func Transport(s settings.Settings) http.RoundTripper {
	return proxyTransport(s, max(httpclient.MaxIdle, s.WorkerConcurrency))
}

// BrokerTransport is Transport for SQS and SNS. It keeps a connection for each event that a relay can have in flight.
func BrokerTransport(s settings.Settings) http.RoundTripper {
	const maxRelayConcurrency = 10_000
	return proxyTransport(s, maxRelayConcurrency)
}

func proxyTransport(s settings.Settings, maxIdle int) http.RoundTripper {
	if s.ProxyURL == "" {
		return nil
	}
	t := httpclient.NewTransport(httpclient.ConnectTimeout, maxIdle, nil)
	t.Proxy = proxyFunc(s)
	return t
}

// proxyFunc returns the function for http.Transport.Proxy.
func proxyFunc(s settings.Settings) func(*http.Request) (*url.URL, error) {
	if s.ProxyURL == "" {
		return nil
	}

	address, err := url.Parse(s.ProxyURL)
	direct := strings.Fields(strings.ToLower(strings.ReplaceAll(s.NoProxy, ",", " ")))
	return func(r *http.Request) (*url.URL, error) {
		// With the leading dots, example.com matches itself and its subdomains, but not myexample.com.
		host := "." + strings.ToLower(r.URL.Hostname())
		for _, domain := range direct {
			if strings.HasSuffix(host, "."+strings.TrimPrefix(domain, ".")) {
				return nil, nil
			}
		}
		return address, err
	}
}

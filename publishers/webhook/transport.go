package webhook

import (
	"net"
	"net/http"
	"time"

	"github.com/notifyq/notifyq/internal/wire/httpclient"
)

const (
	// maxHeaderBytes bounds the headers of a response, informational ones included.
	maxHeaderBytes  = 64 << 10
	idleConnTimeout = 90 * time.Second
)

// newDialer returns a dialer that checks the resolved address of every connection.
func newDialer(cfg Config) *net.Dialer {
	return &net.Dialer{Timeout: cfg.ConnectTimeout, ControlContext: cfg.guard().Control}
}

// newTransport returns a transport without proxies or decompression. Using it directly also avoids redirects.
func newTransport(cfg Config, dialer *net.Dialer) *http.Transport {
	return &http.Transport{
		DialContext:            dialer.DialContext,
		TLSClientConfig:        httpclient.TLS(cfg.TLS),
		TLSHandshakeTimeout:    cfg.ConnectTimeout,
		ForceAttemptHTTP2:      true,
		DisableCompression:     true,
		MaxIdleConnsPerHost:    cfg.Concurrency,
		IdleConnTimeout:        idleConnTimeout,
		MaxResponseHeaderBytes: maxHeaderBytes,
		// Without pings, a dead connection would be reused for request after request until TCP times out,
		// after about 15 minutes. With HTTP/1.1 only one request fails, because a timeout closes its connection.
		HTTP2: &http.HTTP2Config{SendPingTimeout: cfg.ConnectTimeout, PingTimeout: cfg.ConnectTimeout},
	}
}

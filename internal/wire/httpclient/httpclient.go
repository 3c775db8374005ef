// Package httpclient holds the HTTP client code shared by providers and publishers: error sanitizing, send tracking,
// TLS rules and SSRF protection.
package httpclient

import (
	"context"
	"crypto/tls"
	"crypto/x509"
	"errors"
	"io"
	"net"
	"net/http/httptrace"
	"strings"
	"sync/atomic"
	"syscall"

	"github.com/notifyq/notifyq/internal/base/guard"
)

// SendTracker records whether a request may have been sent. That is true as soon as it has a connection, because the
// transport can still write after returning on cancellation.
type SendTracker struct{ begun atomic.Bool }

// Watch makes the transport report to p. Each connection attempt resets p, because the transport requests another
// connection only if the previous one did not accept the request.
func (p *SendTracker) Watch(ctx context.Context) context.Context {
	return httptrace.WithClientTrace(ctx, &httptrace.ClientTrace{
		GetConn: func(string) { p.begun.Store(false) },
		GotConn: func(httptrace.GotConnInfo) { p.begun.Store(true) },
	})
}

// Begun reports whether the request may have been sent.
func (p *SendTracker) Begun() bool { return p.begun.Load() }

// Reason returns a sanitized form of a transport error, or nil if it is not recognized. The original may quote the
// URL or data from the server.
func Reason(ctx context.Context, err error) error {
	var (
		lookup      *net.DNSError
		certificate *tls.CertificateVerificationError
		noTLS       tls.RecordHeaderError
		operation   *net.OpError
		errno       syscall.Errno
		timeout     net.Error
		proxy       proxyError
	)

	switch {
	case errors.As(err, &certificate):
		return certificateReason(certificate.Err)
	case guard.Crash(err) != nil:
		return guard.Crash(err)
	case ctx.Err() != nil:
		return ctx.Err()
	case errors.As(err, &proxy):
		return proxy
	case errors.As(err, &operation) && operation.Op == "proxyconnect":
		return errors.New("cannot connect to the proxy")
	case errors.As(err, &lookup) && lookup.IsNotFound:
		return errors.New("no such host")
	case errors.As(err, &lookup):
		return errors.New("DNS lookup failed")
	case errors.As(err, &noTLS):
		return errors.New("the server does not support TLS")
	case errors.As(err, &operation) && strings.HasSuffix(operation.Op, " error"): // "remote error", "local error"
		return errors.New(operation.Err.Error()) // a TLS alert: a fixed text for its code
	case errors.As(err, &errno):
		return errno
	case errors.As(err, &timeout) && timeout.Timeout():
		return errors.New("timeout")
	case errors.Is(err, io.EOF), errors.Is(err, io.ErrUnexpectedEOF):
		return errors.New("the connection was closed")
	default:
		return nil
	}
}

func certificateReason(err error) error {
	var (
		authority x509.UnknownAuthorityError
		name      x509.HostnameError
		invalid   x509.CertificateInvalidError
	)

	switch {
	case errors.As(err, &authority):
		return errors.New("the certificate is signed by an unknown authority")
	case errors.As(err, &name):
		return errors.New("the certificate does not match the host name")
	case errors.As(err, &invalid) && invalid.Reason == x509.Expired:
		return errors.New("the certificate has expired or is not valid yet")
	default:
		return errors.New("certificate verification failed")
	}
}

// BrokenTLSRule returns the rule that a TLS configuration violates for a URL, or "". A nil configuration is the default.
func BrokenTLSRule(url string, cfg *tls.Config) string {
	switch {
	case cfg == nil:
		return ""
	case !strings.HasPrefix(strings.ToLower(url), "https:"):
		return "requires an https:// URL"
	case cfg.MinVersion != 0 && cfg.MinVersion < tls.VersionTLS12, cfg.MaxVersion != 0 && cfg.MaxVersion < tls.VersionTLS12:
		return "must not allow versions below TLS 1.2"
	default:
		return ""
	}
}

// TLS returns a copy of cfg, which may be nil, that requires at least TLS 1.2.
func TLS(cfg *tls.Config) *tls.Config {
	if cfg == nil {
		return &tls.Config{MinVersion: tls.VersionTLS12}
	}

	cfg = cfg.Clone()
	guard.TLS(nil, cfg) // net/http shakes hands on its own goroutines
	if cfg.MinVersion == 0 {
		cfg.MinVersion = tls.VersionTLS12
	}
	return cfg
}

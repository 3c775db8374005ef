// Package vendorapi is the HTTP client shared by vendor providers. A vendor supplies a request builder and a response
// table. This package sends each request once and classifies the result:
//
//   - it ignores redirects and proxy environment variables, and Endpoint requires TLS except on loopback;
//   - it reads at most 64 KiB of a response body, for at most 2 s;
//   - its errors contain only the status and the vendor's code, unless API.Refused adds more.
package vendorapi

import (
	"cmp"
	"context"
	"crypto/tls"
	"errors"
	"fmt"
	"io"
	"net"
	"net/http"
	"time"

	"github.com/notifyq/notifyq"
	"github.com/notifyq/notifyq/internal/wire/httpclient"
	"github.com/notifyq/notifyq/internal/wire/retryafter"
)

const (
	// MaxResponseBytes is how much of a response is read. The rest costs its connection.
	MaxResponseBytes = 64 << 10
	// maxReadTime is for how long it is read once its status is known.
	maxReadTime = 2 * time.Second
	// maxHeaderBytes bounds the headers of a response, informational ones included.
	maxHeaderBytes  = 64 << 10
	idleConnTimeout = 90 * time.Second
)

// Reader extracts the vendor's message ID and error code from a response. Either may be empty. body is nil if reading
// it failed.
type Reader func(header http.Header, body []byte) (id, code string)

// API is a client for one vendor. It must not be modified after first use.
type API struct {
	// Name is how errors begin.
	Name string
	// Build makes the request of an attempt. Its errors are permanent, unless they are marked by notifyq.Misconfigured, Unavailable or
	// NotSent, as one without an access token is. Secrets are safe with it: functions print as addresses.
	Build func(context.Context, notifyq.Delivery) (*http.Request, error)
	// Responses classifies the vendor's responses.
	Responses Responses
	Read      Reader
	// Wait returns the retry delay that a response requests. Nil reads Retry-After.
	Wait func(header http.Header, now time.Time) time.Duration
	// WaitInBody reads the delay from the body. If it is nil or returns 0, Wait applies.
	WaitInBody func(body []byte) time.Duration
	// Refused builds the error for an unsuccessful response. Nil builds a *Refusal.
	Refused func(status int, code string, body []byte, d notifyq.Delivery) error
	// HostScope is the scope of every transport error, for an API whose host depends on the notification. If it is empty,
	// a failed connection has the provider scope, and a request without a response has none.
	HostScope notifyq.Scope

	Transport *http.Transport
}

// NewTransport returns a transport without proxies or decompression. Using it directly also avoids redirects.
func NewTransport(connectTimeout time.Duration, maxIdle int, tlsConfig *tls.Config) *http.Transport {
	return &http.Transport{
		DialContext:            (&net.Dialer{Timeout: connectTimeout}).DialContext,
		TLSClientConfig:        httpclient.TLS(tlsConfig),
		TLSHandshakeTimeout:    connectTimeout,
		ForceAttemptHTTP2:      true,
		DisableCompression:     true,
		MaxIdleConnsPerHost:    maxIdle,
		IdleConnTimeout:        idleConnTimeout,
		MaxResponseHeaderBytes: maxHeaderBytes,
		// Without pings a connection whose other end has vanished would be given to one request after another until TCP
		// gives up, which takes a quarter of an hour.
		HTTP2: &http.HTTP2Config{SendPingTimeout: connectTimeout, PingTimeout: connectTimeout},
	}
}

// Deliver makes one attempt, which is one request.
func (a *API) Deliver(ctx context.Context, d notifyq.Delivery) (notifyq.Receipt, error) {
	if err := ctx.Err(); err != nil {
		return notifyq.Receipt{}, a.notSent(err)
	}
	ctx, cancel := context.WithCancel(ctx)
	defer cancel()
	w := &httpclient.SendTracker{}
	req, err := a.Build(ctx, d)
	if err != nil {
		err = fmt.Errorf("%s: %w", a.Name, err)
		if !notifyq.IsMisconfigured(err) && !notifyq.IsNotSent(err) {
			return notifyq.Receipt{}, notifyq.Permanent(err)
		}
		return notifyq.Receipt{}, scoped(err, notifyq.ScopeProvider) // no credentials
	}
	response, err := a.Transport.RoundTrip(req.WithContext(w.Watch(ctx))) // and not what Build has asked for, a token say
	if err != nil {
		return notifyq.Receipt{}, a.failure(ctx, w.Begun(), err)
	}
	defer func() { _ = response.Body.Close() }()
	// The outcome is known: a body that drips in may not hold the delivery up.
	defer time.AfterFunc(maxReadTime, cancel).Stop()
	return a.Classify(response, d, time.Now())
}

// Classify converts a response into a receipt or a classified error.
func (a *API) Classify(response *http.Response, d notifyq.Delivery, now time.Time) (notifyq.Receipt, error) {
	var body []byte
	if response.StatusCode != http.StatusSwitchingProtocols { // whose body is the connection
		var err error
		if body, err = io.ReadAll(io.LimitReader(response.Body, MaxResponseBytes)); err != nil {
			body = nil
		}
	}
	id, code := a.Read(response.Header, body)
	row := a.Responses[a.Responses.Row(response.StatusCode, code, d, now)]
	if row.Outcome == Accepted {
		return notifyq.Receipt{ProviderID: id}, nil
	}
	if !a.Responses.list(code) {
		code = withoutPersonal(code, d)
	}
	err := scoped(a.refused(response.StatusCode, code, body, d), row.Scope)
	return notifyq.Receipt{}, row.mark(err, a.wait(response.Header, body, now))
}

// wait returns the retry delay that a response requests.
func (a *API) wait(header http.Header, body []byte, now time.Time) time.Duration {
	if a.WaitInBody != nil {
		if wait := a.WaitInBody(body); wait > 0 {
			return min(wait, retryafter.Max)
		}
	}
	if a.Wait != nil {
		return a.Wait(header, now)
	}
	return retryafter.Of(header, now)
}

func (a *API) refused(status int, code string, body []byte, d notifyq.Delivery) error {
	if a.Refused != nil {
		return a.Refused(status, code, body, d)
	}
	return &Refusal{API: a.Name, Status: status, Code: code}
}

// failure classifies a request that got no response. It drops the transport's error, which may quote the URL or data
// from the server.
func (a *API) failure(ctx context.Context, begun bool, err error) error {
	var certificate *tls.CertificateVerificationError
	cause, host := httpclient.Reason(ctx, err), cmp.Or(a.HostScope, notifyq.ScopeProvider)
	switch {
	case errors.Is(err, httpclient.ErrAddress): // the recipient's, as only those are guarded
		return notifyq.Permanent(fmt.Errorf("%s: no connection: %w", a.Name, httpclient.ErrAddress))
	case errors.As(err, &certificate):
		return scoped(notifyq.Misconfigured(fmt.Errorf("%s: %w", a.Name, cause)), host)
	case !begun:
		return scoped(a.notSent(cause), host)
	case cause == nil:
		return scoped(notifyq.Ambiguous(errors.New(a.Name+": malformed HTTP response")), a.HostScope)
	default:
		return scoped(notifyq.Ambiguous(fmt.Errorf("%s: no response: %w", a.Name, cause)), a.HostScope)
	}
}

// notSent is the outcome of an attempt that has not left.
func (a *API) notSent(reason error) error {
	err := errors.New(a.Name + ": no connection")
	if reason != nil {
		err = fmt.Errorf("%s: no connection: %w", a.Name, reason)
	}
	return notifyq.Unavailable(err)
}

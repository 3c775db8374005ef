// Package vendorapi is what providers for the HTTP APIs of others share. A vendor is a package with a table of answers and a function that
// makes its request. This one sends it, once, and says what came of it:
//
//   - it follows no redirect and takes no proxy from the environment, and New demands TLS outside of the machine itself;
//   - it reads 64 KiB of an answer at most, for no longer than 2 s once the status is known;
//   - its errors hold the status and the vendor's code, and nothing else of the answer unless API.Refused adds it, and nothing of
//     the URL, the headers, the recipient and the payload.
package vendorapi

import (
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
	// MaxAnswerBytes is how much of an answer is read. The rest costs its connection.
	MaxAnswerBytes = 64 << 10
	// maxReadTime is for how long it is read once its status is known.
	maxReadTime = 2 * time.Second
	// maxHeaderBytes bounds the headers of an answer, informational ones included.
	maxHeaderBytes  = 64 << 10
	idleConnTimeout = 90 * time.Second
)

// Reader finds in an answer what the vendor calls the message, and its code for a refusal. Either may be empty, and body is if it
// could not be read.
type Reader func(header http.Header, body []byte) (id, code string)

// API is one that takes notifications. It is not changed once it is used.
type API struct {
	// Name is how errors begin.
	Name string
	// Build makes the request of an attempt. Its errors are permanent, unless they are marked by notifyq.Misconfigured, Unavailable or
	// NotSent, as one without an access token is. Secrets are safe with it: functions print as addresses.
	Build func(context.Context, notifyq.Delivery) (*http.Request, error)
	// Answers say what an answer means.
	Answers Answers
	Read    Reader
	// Wait is for how long an answer asks to wait. Nil reads Retry-After.
	Wait func(header http.Header, now time.Time) time.Duration
	// WaitInBody is the same for a vendor that says it in the body. Nil, and an answer of 0, leave it to Wait.
	WaitInBody func(body []byte) time.Duration
	// Refused makes the error of an answer that accepts nothing. Nil makes a *Refusal.
	Refused func(status int, code string, body []byte, d notifyq.Delivery) error

	Transport *http.Transport
}

// NewTransport is one without a proxy, without decompression and, as nobody but http.Client follows them, without
// redirects.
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
	w := &httpclient.Passage{}
	req, err := a.Build(ctx, d)
	if err != nil {
		err = fmt.Errorf("%s: %w", a.Name, err)
		if !notifyq.IsMisconfigured(err) && !notifyq.IsNotSent(err) {
			err = notifyq.Permanent(err)
		}
		return notifyq.Receipt{}, err
	}
	answer, err := a.Transport.RoundTrip(req.WithContext(w.Watch(ctx))) // and not what Build has asked for, a token say
	if err != nil {
		return notifyq.Receipt{}, a.failure(ctx, w.Begun(), err)
	}
	defer func() { _ = answer.Body.Close() }()
	// The outcome is known: a body that drips in may not hold the delivery up.
	defer time.AfterFunc(maxReadTime, cancel).Stop()
	return a.Judge(answer, d, time.Now())
}

// Judge gives an answer its outcome.
func (a *API) Judge(answer *http.Response, d notifyq.Delivery, now time.Time) (notifyq.Receipt, error) {
	var body []byte
	if answer.StatusCode != http.StatusSwitchingProtocols { // whose body is the connection
		var err error
		if body, err = io.ReadAll(io.LimitReader(answer.Body, MaxAnswerBytes)); err != nil {
			body = nil
		}
	}
	id, code := a.Read(answer.Header, body)
	outcome := a.Answers.of(answer.StatusCode, code, d, now)
	if outcome == Accepted {
		return notifyq.Receipt{ProviderID: id}, nil
	}
	if !a.Answers.list(code) {
		code = withoutPersonal(code, d)
	}
	return notifyq.Receipt{}, outcome.mark(a.refused(answer.StatusCode, code, body, d), a.wait(answer.Header, body, now))
}

// wait is for how long an answer asks to wait.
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

// failure is what is told of a request that got no answer. The error of the transport is not in it: it may quote the
// URL, and what the other side sent.
func (a *API) failure(ctx context.Context, begun bool, err error) error {
	var certificate *tls.CertificateVerificationError
	told := httpclient.Reason(ctx, err)
	switch {
	case errors.Is(err, httpclient.ErrAddress): // the recipient's, as only those are guarded
		return notifyq.Permanent(fmt.Errorf("%s: no connection: %w", a.Name, httpclient.ErrAddress))
	case errors.As(err, &certificate):
		return notifyq.Misconfigured(fmt.Errorf("%s: %w", a.Name, told))
	case !begun:
		return a.notSent(told)
	case told == nil:
		return notifyq.Ambiguous(errors.New(a.Name + ": malformed HTTP response"))
	default:
		return notifyq.Ambiguous(fmt.Errorf("%s: no response: %w", a.Name, told))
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

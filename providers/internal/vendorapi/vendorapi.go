// Package vendorapi is the HTTP client shared by vendor providers. A vendor supplies a request builder and a response
// table. This package sends each request once and classifies the result:
//
//   - it ignores redirects and proxy environment variables, and Endpoint requires TLS except on loopback;
//   - it reads at most 64 KiB of a response body, for at most 2 s;
//   - its errors contain only the status, the vendor's code and a redacted message.
package vendorapi

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"io"
	"net/http"
	"strings"
	"time"

	"github.com/notifyq/notifyq"
	"github.com/notifyq/notifyq/internal/policy/members"
	"github.com/notifyq/notifyq/internal/wire/httpclient"
)

const (
	// MaxResponseBytes is the read limit for a response body. A longer body closes the connection.
	MaxResponseBytes = 64 << 10
	// maxReadTime limits reading a body of up to MaxResponseBytes.
	maxReadTime = 2 * time.Second
	// maxCallTime limits a call whose context has no deadline. Workers always set one.
	maxCallTime = 5 * time.Minute
)

// Reader extracts the vendor's message ID and error code from a response. Either may be empty. body is nil if reading
// it failed.
type Reader func(header http.Header, body []byte) (id, code string)

// API is a client for one vendor. It must not be modified after first use.
type API struct {
	// Name is the prefix of errors.
	Name string

	// Build creates an attempt's request. Its errors are permanent unless they are marked by notifyq.Misconfigured, Unavailable
	// or NotSent, as for a missing access token. It can hold secrets, because functions print as addresses.
	Build func(context.Context, notifyq.Delivery) (*http.Request, error)

	// Responses classifies the vendor's responses.
	Responses Responses

	Read Reader

	// Wait returns the retry delay that a response requests. Nil reads Retry-After.
	Wait func(header http.Header, now time.Time) time.Duration

	// WaitInBody reads the delay from the body. If it is nil or returns 0, Wait applies.
	WaitInBody func(body []byte) time.Duration

	// InvalidSince optionally reads when a refused recipient became invalid.
	InvalidSince func(body []byte) time.Time

	// Message optionally extracts the vendor's error message, which is redacted and added to the error.
	Message func(body []byte) string

	// Remedy optionally returns advice from a structured field, such as a chat's new ID. It follows the message and is not
	// redacted, so it must not contain a string from the response.
	Remedy func(body []byte) string

	// Secrets optionally lists more of a request's credentials than secretsOf finds. They must be in lower case.
	Secrets func(*http.Request) []string

	// Refused optionally converts a Refusal to the provider's own error type.
	Refused func(Refusal) error

	// HostScope is the scope of every transport error, for an API whose host depends on the notification. If it is empty,
	// a failed connection has the provider scope, and a request without a response has none.
	HostScope notifyq.Scope

	// AcceptsPages is set if the server may confirm a notification with a web page. The receipt then has a warning.
	AcceptsPages bool

	// Transport is the default transport.
	Transport *http.Transport

	customTransport http.RoundTripper
	throttled       throttledRecipients
}

// UseTransport replaces the default transport, unless t is nil. The caller remains responsible for t's connections.
func (a *API) UseTransport(t http.RoundTripper) { a.customTransport = t }

// RoundTripper returns the transport in use.
func (a *API) RoundTripper() http.RoundTripper {
	if a.customTransport != nil {
		return a.customTransport
	}
	return a.Transport
}

// Deliver makes one attempt, which is one request.
func (a *API) Deliver(ctx context.Context, d notifyq.Delivery) (notifyq.Receipt, error) {
	reply, err := a.Send(ctx, MaxResponseBytes, func(ctx context.Context) (*http.Request, error) {
		return a.Build(ctx, d)
	})
	if err != nil {
		return notifyq.Receipt{}, err
	}
	return a.Classify(reply, d, time.Now())
}

// DeliverMessage is Deliver for a provider that reads only a format's members. The receipt warns about the others.
func (a *API) DeliverMessage(ctx context.Context, d notifyq.Delivery, format members.Format) (notifyq.Receipt, error) {
	receipt, err := a.Deliver(ctx, d)
	if err != nil {
		return notifyq.Receipt{}, err
	}

	receipt.Warning = strings.Trim(receipt.Warning+"; "+format.Ignored(d.Payload), "; ")
	return receipt, nil
}

// Send sends the request that build returns, and reads up to maxBytes of the response. It returns a classified error if
// there is no response. Errors from build are treated like those from API.Build.
func (a *API) Send(ctx context.Context, maxBytes int64, build func(context.Context) (*http.Request, error)) (Reply, error) {
	if err := ctx.Err(); err != nil {
		return Reply{}, a.notSentError(err)
	}

	ctx, cancel := ensureDeadline(ctx)
	defer cancel()

	req, err := build(ctx)
	if err != nil {
		err = fmt.Errorf("%s: %w", a.Name, err)
		if !notifyq.IsMisconfigured(err) && !notifyq.IsNotSent(err) {
			return Reply{}, notifyq.Permanent(err)
		}
		return Reply{}, withDefaultScope(err, notifyq.ScopeProvider) // no credentials
	}

	response, sent, err := httpclient.Send(ctx, a.RoundTripper(), req)
	if err != nil {
		return Reply{}, &endpointError{a.classifyTransportError(ctx, sent, err)}
	}
	defer func() { _ = response.Body.Close() }()

	// A single response gets only a short time for its body. A batch has a larger maxBytes and gets the whole timeout,
	// because its results are in the body.
	if maxBytes <= MaxResponseBytes {
		timer := time.AfterFunc(maxReadTime, cancel)
		defer timer.Stop()
	}

	return Reply{
		Status:  response.StatusCode,
		Header:  response.Header,
		Body:    readBody(response, maxBytes),
		request: req,
	}, nil
}

// readBody returns nil if the body cannot be read. The status still decides the outcome.
func readBody(response *http.Response, maxBytes int64) []byte {
	if response.StatusCode == http.StatusSwitchingProtocols { // its body is the connection
		return nil
	}

	body, err := io.ReadAll(io.LimitReader(response.Body, maxBytes))
	if err != nil {
		return nil
	}
	return body
}

func ensureDeadline(ctx context.Context) (context.Context, context.CancelFunc) {
	if _, ok := ctx.Deadline(); ok {
		return context.WithCancel(ctx)
	}
	return context.WithTimeout(ctx, maxCallTime)
}

// classifyTransportError classifies a request that got no response. It drops the transport's error, which may quote the URL or data
// from the server.
func (a *API) classifyTransportError(ctx context.Context, begun bool, err error) error {
	cause := httpclient.Reason(ctx, err)
	hostScope := cmp.Or(a.HostScope, notifyq.ScopeProvider)
	switch {
	case errors.Is(err, httpclient.ErrAddress): // only a recipient's address is guarded
		return notifyq.Permanent(fmt.Errorf("%s: no connection: %w", a.Name, httpclient.ErrAddress))
	case httpclient.IsMisconfigured(err):
		return withDefaultScope(notifyq.Misconfigured(fmt.Errorf("%s: %w", a.Name, cause)), hostScope)
	case !begun:
		return withDefaultScope(a.notSentError(cause), hostScope)
	case cause == nil:
		return withDefaultScope(notifyq.Ambiguous(errors.New(a.Name+": malformed HTTP response")), a.HostScope)
	default:
		return withDefaultScope(notifyq.Ambiguous(fmt.Errorf("%s: no response: %w", a.Name, cause)), a.HostScope)
	}
}

// notSentError classifies an attempt whose request was never sent.
func (a *API) notSentError(reason error) error {
	err := errors.New(a.Name + ": no connection")
	if reason != nil {
		err = fmt.Errorf("%s: no connection: %w", a.Name, reason)
	}
	return notifyq.Unavailable(err)
}

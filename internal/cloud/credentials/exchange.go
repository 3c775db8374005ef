package credentials

import (
	"context"
	"errors"
	"fmt"
	"io"
	"net/http"
	"sync"

	"github.com/notifyq/notifyq"
	"github.com/notifyq/notifyq/internal/base/guard"
	"github.com/notifyq/notifyq/internal/base/lazyregexp"
	"github.com/notifyq/notifyq/internal/wire/httpclient"
)

// directTransport bypasses the proxy for metadata services. A proxy would reach its own machine's service, or none.
var directTransport = httpclient.NewTransport(httpclient.ConnectTimeout, 0, nil)

// Exchange carries the requests of one refresh. It records the last outcome, because the libraries' errors are often
// plain text that quotes URLs and responses.
type Exchange struct {
	ctx       context.Context
	transport http.RoundTripper

	mu     sync.Mutex
	status int
	err    error
}

// NewExchange returns an Exchange whose requests end with ctx.
func NewExchange(ctx context.Context, transport http.RoundTripper) *Exchange {
	return &Exchange{ctx: ctx, transport: transport}
}

// Client returns a client for the vendor's library. It does not follow redirects, which could leak a signed request.
func (e *Exchange) Client() *http.Client {
	return &http.Client{
		Transport:     e,
		CheckRedirect: func(*http.Request, []*http.Request) error { return http.ErrUseLastResponse },
	}
}

// RoundTrip implements http.RoundTripper.
func (e *Exchange) RoundTrip(req *http.Request) (*http.Response, error) {
	transport := e.transport

	// Plain HTTP with any method but POST is a request to a metadata service. Token servers use POST.
	if req.URL.Scheme == "http" && req.Method != http.MethodPost {
		transport = directTransport
	}

	ctx, cancel := context.WithCancel(req.Context())
	context.AfterFunc(e.ctx, cancel) //nolint:contextcheck // ends with the request or with the exchange
	req = req.WithContext(ctx)
	req.Close = true // the next refresh is far off

	// The AWS SDK makes the request, and reads the response, on a goroutine of its own.
	response, err := guard.Go(transportHook, func() (*http.Response, error) {
		response, err := transport.RoundTrip(req)
		if err == nil && response.Body != nil {
			response.Body = &guardedBody{next: response.Body, exchange: e}
		}
		return response, err
	}).Result()
	if err != nil {
		e.record(0, err)
		return response, err
	}

	e.record(response.StatusCode, nil)
	return response, nil
}

var transportHook = guard.Hook{Name: "Transport"}

// guardedBody is the body of a response, which the application's transport may implement.
type guardedBody struct {
	next     io.ReadCloser
	exchange *Exchange
}

func (b *guardedBody) Read(p []byte) (int, error) {
	n, err := guard.Func(nil, transportHook.Name, b.next.Read)(p)
	if guard.Crash(err) != nil {
		b.exchange.record(0, err)
	}
	return n, err
}

func (b *guardedBody) Close() error { return guard.Func(nil, transportHook.Name, b.next.Close)() }

func (e *Exchange) record(status int, err error) {
	e.mu.Lock()
	defer e.mu.Unlock()

	e.status = status
	e.err = err
}

// Failure returns a classified error if the last request failed, and nil otherwise. code is the server's error code, if
// known.
func (e *Exchange) Failure(code string) error {
	e.mu.Lock()
	defer e.mu.Unlock()

	reason := httpclient.Reason(e.ctx, e.err)
	switch {
	case guard.Crash(e.err) != nil:
		return notifyq.NotSent(reason)
	case httpclient.IsMisconfigured(e.err):
		return notifyq.Misconfigured(fmt.Errorf("token server: %w", reason))
	case reason != nil:
		return notifyq.Unavailable(fmt.Errorf("no response from the token server: %w", reason))
	case e.err != nil:
		return notifyq.Unavailable(errors.New("no response from the token server"))
	case e.status < 300:
		return nil
	}

	err := fmt.Errorf("the token server returned status %d", e.status)
	if codeForm.MatchString(code) {
		err = notifyq.WithCode(fmt.Errorf("%w: %s", err, code), code)
	}

	if e.status >= 500 || e.status == http.StatusTooManyRequests {
		return notifyq.Unavailable(err)
	}

	return notifyq.Misconfigured(err)
}

var codeForm = lazyregexp.New(`^[A-Za-z_]{1,64}$`)

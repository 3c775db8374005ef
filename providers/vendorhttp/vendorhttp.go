// Package vendorhttp sends a custom provider's HTTP request, and classifies the result as the built-in providers do. See
// [docs/providers/custom.md].
//
// [docs/providers/custom.md]: https://github.com/notifyq/notifyq/blob/main/docs/providers/custom.md
package vendorhttp

import (
	"context"
	"errors"
	"fmt"
	"net/http"
	"slices"
	"strings"
	"time"

	"github.com/notifyq/notifyq"
	"github.com/notifyq/notifyq/providers/internal/vendorapi"
)

// name is the prefix of errors. The host is not used, because it can identify a recipient.
const name = "vendor"

// responses is matched in order. The comment of Send shows the same table. No row states a scope, because the credentials may be
// one tenant's.
var responses = vendorapi.Responses{
	{Status: "2xx", Outcome: vendorapi.Accepted},
	vendorapi.WrongURL,
	{Status: "401, 402, 403, 406, 407, 410, 411, 415, 426, 451", Outcome: vendorapi.Misconfigured},
	vendorapi.NotProcessed,
	{Status: "409", Outcome: vendorapi.Ambiguous}, // an earlier attempt with the same key may be running
	{Status: "420, 429", Outcome: vendorapi.Throttled},
	{Status: "4xx", Outcome: vendorapi.Permanent},
	{Status: "503", Outcome: vendorapi.ServerError},
	vendorapi.NoHTTP,
}

// Response is a vendor's response. It is the zero value if there was none.
type Response struct {
	Status int
	Header http.Header

	// Body has at most 64 KiB. It is nil if it could not be read within 2 s.
	Body []byte

	redact func(string) string
}

// Redact makes a text from the response safe for an error, as [Send] does with the vendor's reason. Use it if the vendor reports
// errors with status 200, or in an unusual member. The result has about 300 bytes at most.
func (r Response) Redact(text string) string {
	if r.redact == nil {
		return ""
	}
	return r.redact(text)
}

// Send makes the request for one attempt to deliver d. It returns an error that Deliver can return unchanged:
//
//	2xx                             nil, but notifyq.Ambiguous if the body is a web page
//	3xx, 401 to 407, 410, 411,
//	415, 426, 451                   notifyq.Misconfigured
//	408, 421, 425                   notifyq.Rejected
//	420, 429                        notifyq.SlowDown
//	other 4xx, except 409           notifyq.Permanent
//	503                             notifyq.Rejected, or notifyq.SlowDown with Retry-After
//	any other status                notifyq.AmbiguousResponse
//	no connection                   notifyq.Unavailable
//	invalid certificate or request  notifyq.Misconfigured
//	no response                     notifyq.Ambiguous
//
// The error's code is the status. Its text has the vendor's reason, if the body is plain text or JSON with a member such as
// "message" or "error". Addresses, long numbers and quotations of d are removed from it. So are the credentials in the request's
// URL, its headers, and a JSON or form body.
//
// The response is returned with the error. To follow a vendor's own codes, mark the error again, for example with notifyq.Suppress.
//
// Send follows no redirects, never repeats the request, and ends with the request's context. A nil transport means
// [http.DefaultTransport]. Any other must not retry requests.
//
// The host must be the vendor's, and not come from a recipient. Send does not block private addresses, and a failed connection
// has notifyq.ScopeProvider.
func Send(transport http.RoundTripper, req *http.Request, d notifyq.Delivery) (Response, error) {
	if req.Body != nil {
		defer func() { _ = req.Body.Close() }() // also if the transport is never called
	}
	if err := checkRequest(req); err != nil {
		return Response{}, notifyq.Misconfigured(fmt.Errorf("%s: %w", name, err))
	}
	if transport == nil {
		transport = http.DefaultTransport
	}

	api := vendorapi.API{
		Name:      name,
		Responses: responses,
		Read:      func(http.Header, []byte) (id, code string) { return "", "" },
		Message:   vendorapi.ErrorMessage,
		Secrets:   vendorapi.PossibleSecrets,
	}
	api.UseTransport(transport)

	ctx, cancel := context.WithCancel(req.Context())
	defer cancel()

	var repeat repeatGuard
	if isRepeatable(req.Method) {
		ctx = repeat.watch(ctx, cancel)
	}

	reply, err := api.Send(ctx, vendorapi.MaxResponseBytes, func(ctx context.Context) (*http.Request, error) {
		return outgoing(ctx, req), nil
	})
	if repeat.stopped.Load() {
		return Response{}, notifyq.Ambiguous(errors.New(name + ": no response: the connection was closed"))
	}
	if err != nil {
		return Response{}, err
	}

	_, err = api.Classify(reply, d, time.Now())
	return Response{
		Status: reply.Status,
		Header: reply.Header,
		Body:   reply.Body,
		redact: func(text string) string { return api.Redact(text, reply, d) },
	}, err
}

// checkRequest finds common mistakes in settings. The transport refuses them too, but its error could quote a secret.
func checkRequest(req *http.Request) error {
	if (req.URL.Scheme != "https" && req.URL.Scheme != "http") || req.URL.Host == "" {
		return errors.New("the URL must begin with https:// and a host")
	}

	hasLineBreak := func(value string) bool { return strings.ContainsAny(value, "\r\n") }
	for header, values := range req.Header {
		if slices.ContainsFunc(values, hasLineBreak) {
			return fmt.Errorf("the header %s must not contain a line break", header)
		}
	}
	return nil
}

// outgoing returns the copy of req to send. Its idempotency key has a name in lower case, or net/http would repeat it like a GET.
func outgoing(ctx context.Context, req *http.Request) *http.Request {
	req = req.Clone(ctx)
	for _, header := range []string{"Idempotency-Key", "X-Idempotency-Key"} {
		if values, ok := req.Header[header]; ok {
			delete(req.Header, header)
			req.Header[strings.ToLower(header)] = values
		}
	}

	// Only http.Client does this by itself.
	if user := req.URL.User; user != nil && req.Header.Get("Authorization") == "" {
		password, _ := user.Password()
		req.SetBasicAuth(user.Username(), password)
	}
	return req
}

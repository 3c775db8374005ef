package aws

import (
	"bytes"
	"cmp"
	"context"
	"errors"
	"fmt"
	"io"
	"net/http"
	"sync/atomic"
	"time"

	"github.com/notifyq/notifyq"
	"github.com/notifyq/notifyq/internal/cloud/awsauth"
	"github.com/notifyq/notifyq/internal/wire/httpclient"
)

const (
	// maxAnswerBytes allows for a topic's attributes, which include its policy of up to 30 KB in escaped form.
	maxAnswerBytes = 256 << 10

	// minSkew ignores the delay of an answer. AWS tolerates five minutes.
	minSkew = time.Minute
)

var (
	errForeignAnswer = errors.New("the answer is no acknowledgement from AWS; check the URL's endpoint and any proxy")
	errNoReason      = errors.New("the HTTP request failed")
)

// client signs and sends requests.
type client struct {
	endpoint  string
	transport http.RoundTripper
	signer    awsauth.Signer
	skew      atomic.Int64 // how far AWS's clock is ahead, in nanoseconds
}

// signedRequest is ready to be sent once.
type signedRequest struct {
	http    *http.Request
	skew    time.Duration
	confirm func(body []byte) error
}

// sign may wait for credentials. Its error is classified.
func (c *client) sign(ctx context.Context, r request) (signedRequest, error) {
	req, err := http.NewRequestWithContext(ctx, http.MethodPost, c.endpoint+"/", bytes.NewReader(r.body))
	if err != nil {
		return signedRequest{}, notifyq.NotSent(errors.New("the URL's endpoint is invalid"))
	}
	req.Header = r.header
	req.Header.Set("User-Agent", "notifyq")

	skew := time.Duration(c.skew.Load())
	if err := c.signer.SignWithSkew(ctx, req, skew); err != nil {
		return signedRequest{}, notifyq.Unavailable(fmt.Errorf("%w; %s", err, credentialsRemedy))
	}
	return signedRequest{http: req, skew: skew, confirm: r.confirm}, nil
}

// send returns nil if AWS confirmed the request, and a *refusal for any status but 200. Other errors are classified.
func (c *client) send(ctx context.Context, r signedRequest) error {
	response, sent, err := httpclient.Send(ctx, c.transport, r.http)
	if err != nil {
		reason := cmp.Or(httpclient.Reason(ctx, err), errNoReason)
		if sent {
			return fmt.Errorf("no answer: %w", reason)
		}
		return notifyq.Unavailable(fmt.Errorf("no connection: %w; check the URL's region and endpoint, the network and any proxy", reason))
	}
	defer func() { _ = response.Body.Close() }()

	if response.StatusCode == http.StatusSwitchingProtocols { // its body is the connection
		return errForeignAnswer
	}

	body, err := io.ReadAll(io.LimitReader(response.Body, maxAnswerBytes))
	if err != nil {
		return fmt.Errorf("incomplete answer: %w", cmp.Or(httpclient.Reason(ctx, err), errNoReason))
	}
	if response.StatusCode == http.StatusOK {
		return r.confirm(body)
	}

	code := errorCode(response.Header, body)
	refused := &refusal{status: response.StatusCode, code: code, cause: causeOf(response.StatusCode, code)}
	if refused.cause == causeCredentials {
		c.signer.Invalidate()
		refused.skew = c.adoptClock(response.Header, r.skew)
	}
	return refused
}

// adoptClock makes later signatures use the server's time. It returns the error in the time of a request that was signed with
// the skew used, or 0 if that time was right.
func (c *client) adoptClock(header http.Header, used time.Duration) time.Duration {
	date, err := http.ParseTime(header.Get("Date"))
	if err != nil {
		return 0
	}

	skew := time.Until(date)
	if (skew - used).Abs() < minSkew {
		return 0
	}

	c.skew.Store(int64(skew))
	return skew - used
}

package webhook

import (
	"bytes"
	"context"
	"errors"
	"fmt"
	"io"
	"net/http"
	"net/url"

	"github.com/notifyq/notifyq"
	"github.com/notifyq/notifyq/internal/wire/httpclient"
	"github.com/notifyq/notifyq/internal/wire/webhookhttp"
)

// maxDrainBytes is how much of a 2xx is read to keep its connection. Making a new one is cheaper than reading more.
const maxDrainBytes = 64 << 10

// post sends one request and reads the response.
func post(ctx context.Context, transport *http.Transport, target *url.URL, header http.Header, body []byte) (notifyq.WebhookResponse, error) {
	var tracker httpclient.SendTracker
	req, err := http.NewRequestWithContext(tracker.Watch(ctx), http.MethodPost, "", bytes.NewReader(body))
	if err != nil {
		return notifyq.WebhookResponse{}, notifyq.NotSent(err)
	}

	req.URL = target // which is parsed already
	req.Header = header

	response, err := transport.RoundTrip(req)
	if err != nil {
		return notifyq.WebhookResponse{}, classifyTransportError(ctx, tracker.Begun(), err)
	}
	defer func() { _ = response.Body.Close() }()

	// The status decides the outcome, so errors in reading the body do not matter.
	result := notifyq.WebhookResponse{Status: response.StatusCode, Header: response.Header}
	switch {
	case webhookhttp.Status(result.Status).IsAccepted():
		_, _ = io.Copy(io.Discard, io.LimitReader(response.Body, maxDrainBytes))
	case result.Status != http.StatusSwitchingProtocols: // whose body is the connection itself
		result.Body, _ = io.ReadAll(io.LimitReader(response.Body, webhookhttp.MaxBodyBytes))
	}
	return result, nil
}

// classifyTransportError classifies a request that got no response. It drops the transport's error, which may quote the URL or data
// from the server.
func classifyTransportError(ctx context.Context, begun bool, err error) error {
	cause := httpclient.Reason(ctx, err)
	if errors.Is(err, httpclient.ErrAddress) {
		cause = httpclient.ErrAddress
	}

	switch {
	case begun && cause == nil:
		return errors.New("webhook: malformed HTTP response")
	case begun:
		return fmt.Errorf("webhook: no response: %w", cause)
	case cause == nil:
		return notifyq.NotSent(errors.New("webhook: no connection"))
	default:
		return notifyq.NotSent(fmt.Errorf("webhook: no connection: %w", cause))
	}
}

package webhook

import (
	"context"
	"errors"
	"fmt"

	"github.com/notifyq/notifyq"
	"github.com/notifyq/notifyq/internal/wire/httpclient"
)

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

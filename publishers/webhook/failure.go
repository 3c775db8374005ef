package webhook

import (
	"context"
	"errors"
	"fmt"

	"github.com/notifyq/notifyq"
	"github.com/notifyq/notifyq/internal/wire/httpclient"
)

// failure is what is told of a request that got no answer. The error of the transport is not in it: it may quote the
// URL, and what the other side sent, which is nobody's business if that was no webhook.
func failure(ctx context.Context, begun bool, err error) error {
	told := httpclient.Reason(ctx, err)
	if errors.Is(err, httpclient.ErrAddress) {
		told = httpclient.ErrAddress
	}
	switch {
	case begun && told == nil:
		return errors.New("webhook: malformed HTTP response")
	case begun:
		return fmt.Errorf("webhook: no response: %w", told)
	case told == nil:
		return notifyq.NotSent(errors.New("webhook: no connection"))
	default:
		return notifyq.NotSent(fmt.Errorf("webhook: no connection: %w", told))
	}
}

package users

import (
	"context"
	"errors"

	"github.com/notifyq/notifyq"
)

// Erase removes a user and their personal data.
func (c *Client) Erase(ctx context.Context, id string, op notifyq.Operation) (notifyq.Erased, error) {
	return notifyq.Erased{}, errors.ErrUnsupported
}

package action

import (
	"context"

	"github.com/notifyq/notifyq/internal/base/timing"
)

// ServedChannels returns the channels of the registered workers as of a second ago, or none after an error.
func (c *Client) ServedChannels(ctx context.Context) []string {
	ctx, cancel := context.WithTimeout(ctx, timing.WarningTimeout+c.Margins.Warning)
	defer cancel()
	return c.Channels.Served(ctx, c.Store, c.Pool)
}

// KnownChannels returns the channels of the client's configuration and, unless it fails, of the registered workers.
func (c *Client) KnownChannels(ctx context.Context) ([]string, error) {
	if c.ScopeErr != nil {
		return nil, c.ScopeErr
	}

	names, err := c.Store.ServedChannels(ctx, c.Pool)
	for _, channel := range c.CustomChannels {
		names = append(names, string(channel))
	}
	for channel := range c.Converters {
		names = append(names, string(channel))
	}

	return names, DatabaseError("read channels", err)
}

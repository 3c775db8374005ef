package users

import "context"

// RemoveDeadDevices runs one of Run's tasks.
func (c *Client) RemoveDeadDevices(ctx context.Context) error { return c.removeDeadDevices(ctx) }

// PruneNotices runs the other.
func (c *Client) PruneNotices(ctx context.Context) (int, error) { return c.pruneNotices(ctx) }

//go:build system

package users

import "context"

// RemoveDeadDevices runs one of Run's tasks.
func (c *Client) RemoveDeadDevices(ctx context.Context) error { return c.removeDeadDevices(ctx) }

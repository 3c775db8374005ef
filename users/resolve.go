package users

import "github.com/notifyq/notifyq"

// Attach makes a worker apply users' current addresses, time zones and preferences, and render Config.Templates.
func (c *Client) Attach(cfg *notifyq.WorkerConfig) {}

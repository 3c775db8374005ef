// Package probe lets the HTTP API test a client's database without adding to the public API.
package probe

import "context"

// Client is a *notifyq.Client, which this package cannot import.
type Client interface{ Wake() }

// Database runs store.Probe on the client's pool. The root package sets it during initialization.
var Database func(ctx context.Context, client Client) error

// Package sibling lets the packages beside the root, such as users and the console, pass options to a notifyq.Client.
package sibling

import (
	"github.com/notifyq/notifyq"
	"github.com/notifyq/notifyq/internal/action"
	"github.com/notifyq/notifyq/internal/core"
)

// With returns a copy of client that has these options instead of its own. It serves scheduling and handles such as
// notifyq.Group. A function in internal/operate only needs the result of action.Client.With.
func With(client *notifyq.Client, options action.Options) *notifyq.Client {
	clone := *client
	*core.Of(&clone) = *core.Of(client).With(options)
	return &clone
}

// ForCustomer returns the client of a tenant as that tenant's customer sees it. Its WebhookEndpoints hides notifyq's own events and
// the endpoints that take them, unless the application's topics list @notifyq. No other method is restricted beyond the tenant.
// With and ForTenant keep the restriction.
func ForCustomer(client *notifyq.Client, tenant string) *notifyq.Client {
	customer := client.ForTenant(tenant)
	core.Of(customer).IsCustomer = true
	return customer
}

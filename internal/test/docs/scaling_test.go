package docs_test

import (
	"context"
	"fmt"

	"github.com/notifyq/notifyq"
)

// Snippets from docs/guides/scale.md.

type clients map[string]*notifyq.Client

func (c clients) of(tenant string) (*notifyq.Client, error) {
	client, ok := c[tenant]
	if !ok {
		return nil, fmt.Errorf("no database for tenant %q", tenant)
	}
	return client.ForTenant(tenant), nil
}

var _ = clients.of

func _(ctx context.Context, client *notifyq.Client) {
	purge, err := client.PurgeTenant(ctx, "acme", notifyq.Operation{Actor: "ann", Reason: "Contract ended"})
	use(purge, err)
}

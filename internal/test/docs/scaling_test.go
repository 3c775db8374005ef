package docs_test

import (
	"context"
	"fmt"

	"github.com/jackc/pgx/v5/pgxpool"

	"github.com/notifyq/notifyq"
)

// What docs/scaling.md shows.

type clients map[string]*notifyq.Client

func (c clients) of(tenant string) (*notifyq.Client, error) {
	client, ok := c[tenant]
	if !ok {
		return nil, fmt.Errorf("no database is known for the tenant %q", tenant)
	}
	return client.ForTenant(tenant), nil
}

func (c clients) add(ctx context.Context, url, schema string, tenants ...string) error {
	cfg, err := pgxpool.ParseConfig(url)
	if err != nil {
		return err
	}
	notifyq.TendPool(cfg) // for failovers
	pool, err := pgxpool.NewWithConfig(ctx, cfg)
	if err != nil {
		return err
	}
	client, err := notifyq.NewClient(pool, notifyq.ClientConfig{Schema: schema})
	if err != nil {
		return err
	}
	for _, tenant := range tenants {
		c[tenant] = client
	}
	return nil
}

var _ = []any{clients.of, clients.add}

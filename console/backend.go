package console

import (
	"context"

	"github.com/jackc/pgx/v5/pgxpool"

	"github.com/notifyq/notifyq"
	"github.com/notifyq/notifyq/internal/core"
	"github.com/notifyq/notifyq/internal/store"
)

// backend is where pages read their data, for all tenants or for one.
type backend struct {
	client *notifyq.Client
	core   core.Client
}

func newBackend(client *notifyq.Client) backend {
	return backend{client: client, core: core.InterfaceOf(client)}
}

func (b backend) forTenant(tenant string) backend {
	return backend{client: b.client.ForTenant(tenant), core: b.core.ForTenant(tenant)}
}

func (b backend) recentReports(ctx context.Context) (reports store.RecentReports, err error) {
	err = b.core.ReadStats(ctx, "recent reports", func(ctx context.Context, pool *pgxpool.Pool) (err error) {
		reports, err = b.core.Store().RecentReports(ctx, pool, b.core.Tenant())
		return err
	})
	return reports, err
}

func (b backend) cancellations(ctx context.Context) (counts store.Cancellations, err error) {
	err = b.core.ReadStats(ctx, "cancellations", func(ctx context.Context, pool *pgxpool.Pool) (err error) {
		counts, err = b.core.Store().Cancellations(ctx, pool, b.core.Tenant())
		return err
	})
	return counts, err
}

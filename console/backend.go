package console

import (
	"context"
	"log/slog"

	"github.com/jackc/pgx/v5/pgxpool"

	"github.com/notifyq/notifyq"
	"github.com/notifyq/notifyq/internal/action"
	"github.com/notifyq/notifyq/internal/core"
	"github.com/notifyq/notifyq/internal/sibling"
	"github.com/notifyq/notifyq/internal/store"
)

// backend is where pages read their data, for all tenants or for one.
type backend struct {
	client *notifyq.Client
	base   *action.Client
	parts  partConfig
}

func newBackend(client *notifyq.Client, log *slog.Logger) backend {
	b := backend{client: client, parts: partConfig{log: log}}
	if client != nil { // assets and refusals need no client
		b.base = core.Of(client)
		b.parts.margin = b.base.Margins.Timeout
	}
	return b
}

func (b backend) forTenant(tenant string) backend {
	b.client = b.client.ForTenant(tenant)
	b.base = b.base.ForTenant(tenant)
	return b
}

func (b backend) forCustomer(tenant string) backend {
	b.client = sibling.ForCustomer(b.client, tenant)
	b.base = core.Of(b.client)
	return b
}

func (b backend) recentReports(ctx context.Context) (reports store.RecentReports, err error) {
	err = b.base.ReadStats(ctx, "recent reports", func(ctx context.Context, pool *pgxpool.Pool) (err error) {
		reports, err = b.base.Store.RecentReports(ctx, pool, b.base.Tenant)
		return err
	})
	return reports, err
}

func (b backend) cancellations(ctx context.Context) (counts store.Cancellations, err error) {
	err = b.base.ReadStats(ctx, "cancellations", func(ctx context.Context, pool *pgxpool.Pool) (err error) {
		counts, err = b.base.Store.Cancellations(ctx, pool, b.base.Tenant)
		return err
	})
	return counts, err
}

package docs_test

import (
	"context"

	"github.com/jackc/pgx/v5"
	"github.com/jackc/pgx/v5/pgxpool"
)

// Snippets from docs/guides/connect.md.

func selectTenant(cfg *pgxpool.Config) {
	type tenantKey struct{}
	cfg.PrepareConn = func(ctx context.Context, conn *pgx.Conn) (bool, error) {
		tenant, _ := ctx.Value(tenantKey{}).(string)
		_, err := conn.Exec(ctx, "select set_config('app.tenant', $1, false)", tenant)
		return err == nil, err
	}
}

var _ = selectTenant

package app

import (
	"context"
	"errors"
	"fmt"
	"sync"
	"time"

	"github.com/jackc/pgx/v5/pgxpool"

	"github.com/notifyq/notifyq"
	"github.com/notifyq/notifyq/cmd/internal/settings"
	"github.com/notifyq/notifyq/internal/postgres/dbpool"
	"github.com/notifyq/notifyq/internal/postgres/dsn"
)

// closeTimeout limits how long an unresponsive server can delay exit.
const closeTimeout = time.Second

// openPool creates a pool without connecting. Its errors never include the URL.
func openPool(ctx context.Context, s settings.Settings, name string) (*pgxpool.Pool, error) {
	cfg, err := dsn.Parse(s.DatabaseURL)
	if err != nil {
		return nil, fmt.Errorf("DATABASE_URL: %w", err)
	}

	cfg.MaxConns = int32(s.DatabasePoolMax)
	cfg.MinConns = min(cfg.MinConns, cfg.MaxConns)
	cfg.MinIdleConns = min(cfg.MinIdleConns, cfg.MaxConns)
	notifyq.TendPool(cfg)

	if cfg.ConnConfig.RuntimeParams["application_name"] == "" {
		cfg.ConnConfig.RuntimeParams["application_name"] = name // for pg_stat_activity
	}

	pool, err := pgxpool.NewWithConfig(context.WithoutCancel(ctx), cfg)
	if err != nil {
		return nil, errors.New("DATABASE_URL: cannot create a connection pool")
	}
	return pool, nil
}

// closePools stops waiting after closeTimeout, because pgx waits up to 15 s for each unresponsive connection.
func closePools(pools ...*pgxpool.Pool) {
	var closing sync.WaitGroup
	for _, pool := range pools {
		closing.Go(pool.Close)
	}
	dbpool.Within(closeTimeout, closing.Wait)
}

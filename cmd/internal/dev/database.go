package dev

import (
	"context"
	"fmt"

	"github.com/jackc/pgx/v5/pgxpool"

	"github.com/notifyq/notifyq/cmd/internal/settings"
	"github.com/notifyq/notifyq/internal/dev/demo"
	"github.com/notifyq/notifyq/internal/postgres/dsn"
	"github.com/notifyq/notifyq/migrate"
)

// prepareDatabase migrates the schema and marks it as used by -dev.
func prepareDatabase(ctx context.Context, s settings.Settings, temporaryDB bool, show screen) error {
	cfg, err := dsn.Parse(s.DatabaseURL)
	if err != nil {
		return fmt.Errorf("DATABASE_URL: %w", err)
	}

	pool, err := pgxpool.NewWithConfig(ctx, cfg)
	if err != nil {
		return err
	}
	defer pool.Close()

	if !temporaryDB {
		if err := refuseForeign(ctx, pool, s); err != nil {
			return err
		}
		show.printDatabase(pool.Config().ConnConfig, s.DatabaseSchema)
	}

	if _, err := migrate.Up(ctx, pool, migrate.Options{Schema: s.DatabaseSchema}); err != nil {
		return err
	}

	// Create the table now, because the next run uses it to recognize unfinished work as demo data.
	receiver, err := demo.NewReceiver(pool, demo.ReceiverConfig{Schema: s.DatabaseSchema})
	if err != nil {
		return err
	}

	return receiver.Setup(ctx)
}

// refuseForeign stops -dev from processing a real system's queue through an inherited DATABASE_URL. The mock provider
// would mark jobs as sent without delivering them.
func refuseForeign(ctx context.Context, pool *pgxpool.Pool, s settings.Settings) error {
	foreign, err := demo.Foreign(ctx, pool, s.DatabaseSchema)
	if err != nil {
		return err
	}
	if foreign {
		return fmt.Errorf("DATABASE_URL: the schema %s has unfinished notifications or events that -dev did not create "+
			"but would deliver; unset DATABASE_URL or choose a different DATABASE_SCHEMA", s.DatabaseSchema)
	}
	return nil
}

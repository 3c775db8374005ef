package main

import (
	"context"
	"errors"
	"fmt"
	"os"
	"time"

	"github.com/jackc/pgx/v5"
	"github.com/jackc/pgx/v5/pgxpool"

	"github.com/notifyq/notifyq/internal/dev/devdb"
	"github.com/notifyq/notifyq/migrate"
)

// database holds two temporary schemas, one for notifyq and one for the shop.
type database struct {
	server *devdb.Server
	pool   *pgxpool.Pool
	schema string // schema of the notifyq tables
	shop   string // schema of the orders table
}

func openDatabase(ctx context.Context, url string) (*database, error) {
	server, err := devdb.Start(ctx, devdb.Config{URL: url})
	if err != nil {
		const hint = "Set DATABASE_URL, or install the PostgreSQL server (Debian and Ubuntu: apt-get install postgresql)"
		return nil, fmt.Errorf("%w\n%s", err, hint)
	}

	schema := fmt.Sprintf("notifyq_quickstart_%d", os.Getpid())
	db := &database{server: server, schema: schema, shop: schema + "_shop"}
	if err := db.setUp(ctx); err != nil {
		return nil, errors.Join(err, db.close())
	}

	return db, nil
}

// setUp connects to the server and creates the tables.
func (db *database) setUp(ctx context.Context) error {
	pool, err := pgxpool.New(ctx, db.server.URL())
	if err != nil {
		return err
	}
	db.pool = pool

	if _, err := migrate.Up(ctx, pool, migrate.Options{Schema: db.schema}); err != nil {
		return err
	}

	const createShop = `
		create schema %[1]s;
		create table %[1]s.orders (id bigint primary key, customer text not null, placed_at timestamptz not null default now())`
	_, err = pool.Exec(ctx, fmt.Sprintf(createShop, db.shop))
	return err
}

// close drops the schemas and stops the server if the example started it.
//
//nolint:contextcheck // cleanup must also run after cancellation
func (db *database) close() error {
	ctx, cancel := context.WithTimeout(context.Background(), 10*time.Second)
	defer cancel()

	var err error
	if db.pool != nil {
		for _, schema := range []string{db.shop, db.schema} {
			_, dropErr := db.pool.Exec(ctx, "drop schema if exists "+pgx.Identifier{schema}.Sanitize()+" cascade")
			err = errors.Join(err, dropErr)
		}
		db.pool.Close()
	}

	return errors.Join(err, db.server.Stop())
}

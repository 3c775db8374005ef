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

// database holds a temporary schema with the notifyq tables and the shop's orders table.
type database struct {
	server *devdb.Server
	pool   *pgxpool.Pool
	schema string
	orders string
}

func openDatabase(ctx context.Context) (*database, error) {
	server, err := devdb.Start(ctx, devdb.Config{URL: os.Getenv("DATABASE_URL")})
	if err != nil {
		return nil, err
	}

	schema := fmt.Sprintf("notifyq_nats_%d", os.Getpid())
	db := &database{server: server, schema: schema, orders: schema + ".orders"}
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

	_, err = pool.Exec(ctx, "create table "+db.orders+" (id bigint primary key, item text not null)")
	return err
}

// close drops the schema and stops the server if the example started it.
//
//nolint:contextcheck // cleanup must also run after cancellation
func (db *database) close() error {
	ctx, cancel := context.WithTimeout(context.Background(), 10*time.Second)
	defer cancel()

	var err error
	if db.pool != nil {
		_, err = db.pool.Exec(ctx, "drop schema if exists "+pgx.Identifier{db.schema}.Sanitize()+" cascade")
		db.pool.Close()
	}

	return errors.Join(err, db.server.Stop())
}

// Command transactions stores an order and schedules its email in one transaction, using database/sql, GORM, Bun, sqlx
// and Ent. Each library has its own file. The example is a separate module and starts a temporary PostgreSQL server:
//
//	cd examples/transactions && go run .
package main

import (
	"context"
	"database/sql"
	"errors"
	"fmt"
	"log"
	"maps"
	"slices"
	"time"

	"github.com/jackc/pgx/v5/pgxpool"
	"github.com/jackc/pgx/v5/stdlib"

	"github.com/notifyq/notifyq"
	"github.com/notifyq/notifyq/internal/dev/devdb"
	"github.com/notifyq/notifyq/migrate"
)

// Order is a row of the application's orders table.
type Order struct {
	ID    string
	Email string
}

// libraries maps each library to its implementation.
var libraries = map[string]func(ctx context.Context, db *sql.DB, client *notifyq.Client, order Order) error{
	"database/sql": placeWithSQL,
	"gorm":         placeWithGORM,
	"bun":          placeWithBun,
	"sqlx":         placeWithSqlx,
	"ent":          placeWithEnt,
}

func main() {
	if err := run(); err != nil {
		log.Fatal(err)
	}
}

func run() (err error) {
	ctx, cancel := context.WithTimeout(context.Background(), time.Minute)
	defer cancel()

	server, err := devdb.Start(ctx, devdb.Config{})
	if err != nil {
		return err
	}
	defer func() { err = errors.Join(err, server.Stop()) }()

	pool, err := pgxpool.New(ctx, server.URL())
	if err != nil {
		return err
	}
	defer pool.Close()

	client, err := open(ctx, pool)
	if err != nil {
		return err
	}

	db := stdlib.OpenDBFromPool(pool) // shares the client's connection pool
	defer db.Close()

	for _, name := range slices.Sorted(maps.Keys(libraries)) {
		placeOrder := libraries[name]
		if err := placeOrder(ctx, db, client, Order{ID: name, Email: "ann@example.com"}); err != nil {
			return fmt.Errorf("%s: %w", name, err)
		}

		job, err := client.GetByKey(ctx, "order-"+name)
		if err != nil {
			return err
		}
		fmt.Printf("%-12s confirmation email is %s\n", name, job.Status)
	}

	return nil
}

// open creates the tables and the client.
func open(ctx context.Context, pool *pgxpool.Pool) (*notifyq.Client, error) {
	if _, err := migrate.Up(ctx, pool, migrate.Options{}); err != nil {
		return nil, err
	}
	if _, err := pool.Exec(ctx, `create table orders (id text primary key, email text not null)`); err != nil {
		return nil, err
	}
	return notifyq.NewClient(pool, notifyq.ClientConfig{})
}

// confirmation returns the confirmation email for an order.
func confirmation(order Order) notifyq.Notification {
	return notifyq.Notification{
		IdempotencyKey: "order-" + order.ID,
		Recipient:      order.Email,
		Channel:        notifyq.ChannelEmail,
		Payload:        []byte(`{"subject":"Thank you for your order","text":"It is on its way."}`),
	}
}

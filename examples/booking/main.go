// Command booking is a multi-tenant booking service with reminders, a newsletter with bounces and unsubscribe links, quiet
// hours, login codes, a fallback and a digest. service.go and render.go hold the code to copy. It uses DATABASE_URL if set,
// and otherwise starts a temporary PostgreSQL server.
//
//	go run ./examples/booking
package main

import (
	"context"
	"errors"
	"log"
	"os"
	"os/signal"
	"syscall"
	_ "time/tzdata" // for systems without time zone files

	"github.com/jackc/pgx/v5/pgxpool"

	"github.com/notifyq/notifyq/internal/dev/devdb"
	"github.com/notifyq/notifyq/migrate"
)

func main() {
	ctx, stop := signal.NotifyContext(context.Background(), os.Interrupt, syscall.SIGTERM)
	err := run(ctx)
	interrupted := ctx.Err() != nil
	stop()

	switch {
	case interrupted:
		os.Exit(130)
	case err != nil:
		log.Fatal(err)
	}
}

func run(ctx context.Context) (err error) {
	server, err := devdb.Start(ctx, devdb.Config{URL: os.Getenv("DATABASE_URL")})
	if err != nil {
		return err
	}
	defer func() { err = errors.Join(err, server.Stop()) }()

	pool, err := pgxpool.New(ctx, server.URL())
	if err != nil {
		return err
	}
	defer pool.Close()

	const schema = "notifyq_booking"
	if _, err := migrate.Up(ctx, pool, migrate.Options{Schema: schema}); err != nil {
		return err
	}
	defer func() {
		_, dropErr := pool.Exec(context.WithoutCancel(ctx), "drop schema "+schema+" cascade")
		err = errors.Join(err, dropErr)
	}()

	return play(ctx, pool, schema, log.New(os.Stdout, "", 0))
}

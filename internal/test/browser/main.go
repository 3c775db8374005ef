// Command browser serves the console with a simulated incident, for manual review and screenshots:
//
//	go run . -address 127.0.0.1:8055     serves it until Ctrl-C
//	go run . -pictures DIR               writes a PNG of each page, light and dark, wide and narrow
//	go run . -pictures ../../../docs/console -only home-light-1280,user-light-1280
//	                                     writes the README's screenshots
//
// It starts its own PostgreSQL unless DATABASE_URL is set. The tests in this package drive the console in Chromium.
package main

import (
	"context"
	"errors"
	"flag"
	"fmt"
	"log"
	"net"
	"net/http"
	"os"
	"os/signal"
	"syscall"
	"time"

	"github.com/jackc/pgx/v5/pgxpool"

	"github.com/notifyq/notifyq/internal/dev/devdb"
	"github.com/notifyq/notifyq/migrate"
)

func main() {
	address := flag.String("address", "127.0.0.1:8055", "listen address")
	pictures := flag.String("pictures", "", "directory to write screenshots to")
	only := flag.String("only", "", "comma-separated screenshot names, cropped to one screen (default all, at full height)")
	flag.Parse()
	ctx, stop := signal.NotifyContext(context.Background(), os.Interrupt, syscall.SIGTERM)
	err := run(ctx, *address, *pictures, *only)
	interrupted := ctx.Err() != nil
	stop()

	if err != nil && !interrupted {
		log.Fatal(err)
	}
}

func run(ctx context.Context, address, pictures, only string) (err error) {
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
	const schema = "notifyq_incident"
	if _, err := migrate.Up(ctx, pool, migrate.Options{Schema: schema}); err != nil {
		return err
	}
	defer func() {
		_, dropped := pool.Exec(context.WithoutCancel(ctx), "drop schema "+schema+" cascade")
		err = errors.Join(err, dropped)
	}()
	if err := seedSent(ctx, pool, schema); err != nil {
		return err
	}
	m, err := begin(ctx, pool, schema, allOrders)
	if err != nil {
		return err
	}
	defer m.end()

	listener, err := (&net.ListenConfig{}).Listen(ctx, "tcp", address)
	if err != nil {
		return err
	}
	serving := &http.Server{Handler: m.service(), ReadHeaderTimeout: 5 * time.Second} //nolint:contextcheck // handlers use the request's
	go func() { _ = serving.Serve(listener) }()
	defer func() { _ = serving.Close() }()
	base := "http://" + listener.Addr().String() + prefix
	if pictures != "" {
		time.Sleep(11 * time.Second) // until the workers have reported their counts for the charts
		return takePictures(ctx, base, pictures, only, m)
	}
	fmt.Println("The console is at", base)
	<-ctx.Done()
	return nil
}

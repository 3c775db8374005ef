// Command tracker is an issue tracker with 50 users, a live bell and a preference page. needs.go holds the code to copy.
// It uses DATABASE_URL if set, and otherwise starts a temporary PostgreSQL server.
//
//	go run ./examples/tracker
package main

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"log"
	"log/slog"
	"net"
	"net/http"
	"os"
	"os/signal"
	"strings"
	"syscall"
	"time"
	_ "time/tzdata" // for systems without time zone files

	"github.com/jackc/pgx/v5/pgxpool"
	"golang.org/x/sync/errgroup"

	"github.com/notifyq/notifyq"
	"github.com/notifyq/notifyq/internal/dev/devdb"
	"github.com/notifyq/notifyq/migrate"
)

func main() {
	slog.SetLogLoggerLevel(slog.LevelWarn)
	ctx, stop := signal.NotifyContext(context.Background(), os.Interrupt, syscall.SIGTERM)
	err := run(ctx)
	stop()

	if err != nil && !errors.Is(err, context.Canceled) {
		log.Fatal(err)
	}
}

// run serves the tracker from a temporary schema.
func run(ctx context.Context) (err error) {
	database, err := devdb.Start(ctx, devdb.Config{URL: os.Getenv("DATABASE_URL")})
	if err != nil {
		return err
	}
	defer func() { err = errors.Join(err, database.Stop()) }()

	schema := fmt.Sprint("notifyq_tracker_", os.Getpid())
	pool, err := connect(ctx, database.URL(), schema)
	if err != nil {
		return err
	}
	defer pool.Close()
	defer func() {
		_, dropErr := pool.Exec(context.WithoutCancel(ctx), "drop schema if exists "+schema+" cascade")
		err = errors.Join(err, dropErr)
	}()

	if _, err := migrate.Up(ctx, pool, migrate.Options{Schema: schema}); err != nil {
		return err
	}

	return serve(ctx, pool, schema)
}

// connect returns a pool that finds the tracker's own tables in schema.
func connect(ctx context.Context, url, schema string) (*pgxpool.Pool, error) {
	cfg, err := pgxpool.ParseConfig(url)
	if err != nil {
		return nil, err
	}
	cfg.ConnConfig.RuntimeParams["search_path"] = schema
	return pgxpool.NewWithConfig(ctx, cfg)
}

func serve(ctx context.Context, pool *pgxpool.Pool, schema string) error {
	var lc net.ListenConfig
	listener, err := lc.Listen(ctx, "tcp", "127.0.0.1:0")
	if err != nil {
		return err
	}
	defer listener.Close()

	t, err := newTracker(ctx, pool, schema, "http://"+listener.Addr().String(), notifyq.ProviderFunc(printMessage))
	if err != nil {
		return err
	}

	if err := t.seed(ctx); err != nil {
		return err
	}

	server := &http.Server{Handler: t.routes(), ReadHeaderTimeout: 10 * time.Second}
	fmt.Printf("Open %s to use the tracker as Ann. Her messages are printed here. Ctrl-C stops it.\n", t.url)

	group, ctx := errgroup.WithContext(ctx)
	context.AfterFunc(ctx, func() { _ = server.Close() })
	group.Go(func() error { return t.app.Run(ctx) })
	group.Go(func() error {
		if err := server.Serve(listener); !errors.Is(err, http.ErrServerClosed) {
			return err
		}
		return nil
	})
	return group.Wait()
}

// printMessage stands in for the email, Slack and push providers.
func printMessage(_ context.Context, d notifyq.Delivery) (notifyq.Receipt, error) {
	if d.User == signedIn {
		fmt.Printf("\n%s to %s\n%s\n", d.Channel, d.Recipient, readable(d.Payload))
	}
	return notifyq.Receipt{}, nil
}

func readable(payload []byte) string {
	var m struct{ Subject, Title, Text, Body string }
	if err := json.Unmarshal(payload, &m); err != nil {
		return string(payload)
	}

	text := strings.TrimSpace(m.Subject + m.Title + "\n" + m.Text + m.Body)
	return "  " + strings.ReplaceAll(text, "\n", "\n  ")
}

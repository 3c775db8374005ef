// Package exampledb gives each Example function a whole database, so that it can use the default schema. The package's
// TestMain must call dbtest.Main.
package exampledb

import (
	"context"
	"fmt"
	"log/slog"
	"slices"
	"testing"

	"github.com/jackc/pgx/v5/pgxpool"

	"github.com/notifyq/notifyq"
	"github.com/notifyq/notifyq/internal/test/dbtest"
	"github.com/notifyq/notifyq/migrate"
)

// Empty returns a pool for a new database without tables.
func Empty(ctx context.Context) (pool *pgxpool.Pool, cleanup func()) {
	t := &exampleT{}
	pool, err := pgxpool.New(ctx, dbtest.NewDatabase(t)) //nolint:contextcheck // the server outlives the example
	if err != nil {
		panic(err)
	}

	t.Cleanup(pool.Close)
	return pool, t.close
}

// Open returns a pool and a client for a new, migrated database.
func Open(ctx context.Context) (pool *pgxpool.Pool, client *notifyq.Client, cleanup func()) {
	pool, cleanup = Empty(ctx)
	if _, err := migrate.Up(ctx, pool, migrate.Options{}); err != nil {
		panic(err)
	}

	client, err := notifyq.NewClient(pool, notifyq.ClientConfig{Logger: slog.New(slog.DiscardHandler)})
	if err != nil {
		panic(err)
	}
	return pool, client, cleanup
}

// exampleT implements the methods of testing.TB that dbtest.NewDatabase calls, because examples have no *testing.T.
type exampleT struct {
	testing.TB
	cleanups []func()
}

func (*exampleT) Helper() {}

func (*exampleT) Context() context.Context { return context.Background() }

func (*exampleT) Fatal(args ...any) { panic(fmt.Sprint(args...)) }

func (*exampleT) Fatalf(format string, args ...any) { panic(fmt.Sprintf(format, args...)) }

func (*exampleT) Errorf(format string, args ...any) { panic(fmt.Sprintf(format, args...)) }

func (t *exampleT) Cleanup(f func()) { t.cleanups = append(t.cleanups, f) }

func (t *exampleT) close() {
	for _, f := range slices.Backward(t.cleanups) {
		f()
	}
}

// Package exampledb gives Example functions a database. The package's TestMain must call dbtest.Main.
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
)

// URL returns the URL of a new database without tables.
func URL() (url string, cleanup func()) {
	t := &exampleT{}
	return dbtest.NewDatabase(t), t.close
}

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

// Open returns a pool and a client for an empty, migrated schema. It reuses the tests' schemas, because migrating costs more
// than an example. The schema's name is random, so a worker or relay needs the client in its configuration.
func Open(ctx context.Context) (pool *pgxpool.Pool, client *notifyq.Client, cleanup func()) {
	t := &exampleT{}
	db := dbtest.New(t) //nolint:contextcheck // the server outlives the example

	cfg := db.Pool.Config()
	cfg.ConnConfig.RuntimeParams["search_path"] = db.Schema // an example's own tables are dropped with the schema
	pool, err := pgxpool.NewWithConfig(ctx, cfg)
	if err != nil {
		panic(err)
	}
	t.Cleanup(pool.Close)

	client, err = notifyq.NewClient(pool, notifyq.ClientConfig{Schema: db.Schema, Logger: slog.New(slog.DiscardHandler)})
	if err != nil {
		panic(err)
	}
	return pool, client, t.close
}

// Migrated is like Open, for an example that configures its own client.
func Migrated() (pool *pgxpool.Pool, schema string, cleanup func()) {
	t := &exampleT{}
	db := dbtest.New(t)
	return db.Pool, db.Schema, t.close
}

// exampleT implements the methods of testing.TB that dbtest calls, because examples have no *testing.T.
type exampleT struct {
	testing.TB
	cleanups []func()
}

func (*exampleT) Helper() {}

func (*exampleT) Name() string { return "Example" }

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

package notifyqtest

import (
	"context"
	"crypto/rand"
	_ "embed"
	"strings"
	"testing"
	"time"

	"github.com/jackc/pgx/v5/pgxpool"

	"github.com/notifyq/notifyq/internal/store/schema"
	_ "github.com/notifyq/notifyq/migrate" // sets schema.Install
)

// dropTimeout makes a test that leaves a transaction open fail instead of hang.
const dropTimeout = time.Minute

//go:embed schema.sql
var schemaScript string

// NewSchema creates a migrated schema and returns its name, for ClientConfig.Schema and WorkerConfig.Schema. Each call
// creates a separate schema, so tests can run in parallel.
//
// The schema is dropped when the test ends. pool must still be open then, so close it with t.Cleanup instead of defer.
func NewSchema(t testing.TB, pool *pgxpool.Pool) string {
	t.Helper()
	name := "notifyqtest_" + strings.ToLower(rand.Text())
	t.Cleanup(func() {
		ctx, cancel := context.WithTimeout(context.WithoutCancel(t.Context()), dropTimeout)
		defer cancel()
		if _, err := pool.Exec(ctx, "drop schema if exists "+schema.Quote(name)+" cascade"); err != nil {
			t.Errorf("notifyqtest: drop schema %s: %v", name, err)
		}
	})

	if err := schema.Install(t.Context(), pool, name, schemaScript); err != nil {
		t.Fatalf("notifyqtest: create a schema: %v", err)
	}
	return name
}

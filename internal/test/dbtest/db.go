package dbtest

import (
	"context"
	"crypto/rand"
	"fmt"
	"strings"
	"testing"
	"time"

	"github.com/jackc/pgx/v5"
	"github.com/jackc/pgx/v5/pgxpool"
)

// cleanupTimeout bounds cleanup, so that a test that still holds a lock fails instead of hanging.
const cleanupTimeout = 20 * time.Second

// DB is a migrated schema that belongs to one test.
type DB struct {
	Pool   *pgxpool.Pool
	Schema string
	URL    string // a superuser's URL of the schema's database

	admin *pgxpool.Pool // for checks and cleanup, whatever the test did to Pool
	node  *node         // nil unless the schema is distributed
}

// New returns an empty, migrated schema that the test may use and alter freely. Its invariants are checked when the
// test ends, and so are the statements that the product sent through Pool; see [CheckStatements].
// Schemas share a database only if they were created with the same t, or on Citus.
func New(t testing.TB) *DB {
	t.Helper()
	skipIfExcluded(t)

	d, err := shared.start(t).lend(t)
	if err != nil {
		t.Fatalf("dbtest: %v", err)
	}

	s, err := d.acquire(t.Context())
	if err != nil {
		t.Fatalf("dbtest: %v", err)
	}

	t.Cleanup(func() {
		ctx, cancel := context.WithTimeout(context.WithoutCancel(t.Context()), cleanupTimeout)
		defer cancel()
		if err := d.release(ctx, s); err != nil {
			t.Errorf("release schema %s: %v", s.name, err)
		}
	})

	db := d.open(t, s.name)
	if d.citus {
		db.node = db.connectToNode(t)
	}

	t.Cleanup(func() { db.CheckInvariants(t) })
	return db
}

func newDB(t testing.TB, url, schema string, admin *pgxpool.Pool) *DB {
	t.Helper()
	tracer := CheckStatements(t)
	pool, err := connect(t.Context(), url, func(cfg *pgxpool.Config) { cfg.ConnConfig.Tracer = tracer })
	if err != nil {
		t.Fatalf("dbtest: %v", err)
	}

	db := &DB{Pool: pool, Schema: schema, URL: url, admin: admin}
	t.Cleanup(func() { db.closePool(t, cleanupTimeout) })
	return db
}

// CheckInvariants reports each row of check_invariants() as a test error. It runs automatically when the test ends.
func (db *DB) CheckInvariants(t testing.TB) {
	t.Helper()
	ctx, cancel := context.WithTimeout(context.WithoutCancel(t.Context()), cleanupTimeout)
	defer cancel()

	sql := fmt.Sprintf("select invariant, job_id::text, detail from %s.check_invariants()", db.Schema)
	rows, err := db.admin.Query(ctx, sql, pgx.QueryExecModeExec) // not cached: the text is new for each test
	if err != nil {
		t.Errorf("check the invariants: %v", err)
		return
	}

	broken, err := pgx.CollectRows(rows, pgx.RowToStructByPos[violation])
	if err != nil {
		t.Errorf("check the invariants: %v", err)
	}

	for _, v := range broken {
		t.Errorf("broken invariant: %s: job %s: %s", v.Invariant, v.Job, v.Detail)
	}
}

type violation struct {
	Invariant string
	Job       string
	Detail    string
}

// closePool fails the test if it still holds a connection, in which case Close alone would block forever.
func (db *DB) closePool(t testing.TB, timeout time.Duration) {
	t.Helper()
	closed := make(chan struct{})
	go func() {
		defer close(closed)
		db.Pool.Close()
	}()

	select {
	case <-closed:
	case <-time.After(timeout):
		t.Errorf("the test still holds %d of the pool's connections", db.Pool.Stat().AcquiredConns())
	}
}

// uniqueName returns a random identifier that needs no quoting.
func uniqueName(prefix string) string { return prefix + "_" + strings.ToLower(rand.Text()[:16]) }

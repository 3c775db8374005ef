// Package dbtest gives tests a real PostgreSQL: one server per test binary, started on first use, and one database per
// running test. Each package that uses it has
//
//	func TestMain(m *testing.M) { dbtest.Main(m) }
//
// and its tests begin with
//
//	t.Parallel()
//	db := dbtest.New(t)
//
// It uses the first of these that is available: the server at NOTIFYQ_TEST_DATABASE_URL (a superuser's URL), installed
// binaries (PATH first), a container, or binaries that devdb downloads. If none is, the tests fail, because a suite that
// skips everything looks like one that passes. It never uses DATABASE_URL, which may name a database that matters.
//
// NOTIFYQ_TEST_POSTGRES_MAJOR fails the tests unless the server has that major version. NOTIFYQ_TEST_CTID=off makes
// the servers that dbtest starts look like Citus, which disables the ctid fast path.
package dbtest

import (
	"context"
	"errors"
	"fmt"
	"os"
	"sync"
	"testing"
	"time"

	"github.com/jackc/pgx/v5/pgxpool"
	"go.uber.org/goleak"

	"github.com/notifyq/notifyq/internal/dev/devdb"
)

// urlVariable names an existing server for the tests.
const urlVariable = "NOTIFYQ_TEST_DATABASE_URL"

// startTimeout allows for pulling a container image or downloading the binaries.
const startTimeout = 5 * time.Minute

// maxConns is the size of every pool a test gets.
const maxConns = 10

// binary is the state that the tests of one test binary share. It must be a package variable, because tests receive only their T.
type binary struct {
	mu     sync.Mutex
	main   bool
	server *devdb.Server
	err    error

	databases *databasePool
	excluded  map[string][]string // see ExcludeOnCitus
}

var shared binary

// Main runs the tests, stops the shared server, fails if a goroutine has leaked, and exits.
func Main(m *testing.M) {
	shared.mu.Lock()
	shared.main = true
	shared.mu.Unlock()

	code := m.Run()
	if err := shared.stop(); err != nil {
		fmt.Fprintln(os.Stderr, "dbtest: stop the server:", err)
		code = max(code, 1)
	}

	if code == 0 {
		if err := goleak.Find(); err != nil {
			fmt.Fprintln(os.Stderr, "dbtest: goroutines are left:", err)
			code = 1
		}
	}

	os.Exit(code)
}

// start returns the databases of the shared server, starting it on first use.
func (b *binary) start(t testing.TB) *databasePool {
	t.Helper()
	b.mu.Lock()
	defer b.mu.Unlock()

	if !b.main {
		t.Fatal("dbtest: the package needs func TestMain(m *testing.M) { dbtest.Main(m) }")
	}

	if b.server == nil && b.err == nil {
		var admin *pgxpool.Pool
		b.server, admin, b.err = startShared()
		if b.err == nil {
			b.databases, b.err = newDatabasePool(b.server.URL(), admin)
		}
	}

	if b.err != nil {
		t.Fatal(b.err)
	}
	return b.databases
}

func startShared() (*devdb.Server, *pgxpool.Pool, error) {
	ctx, cancel := context.WithTimeout(context.Background(), startTimeout)
	defer cancel()

	server, err := devdb.Start(ctx, devdb.Config{
		URL:       os.Getenv(urlVariable),
		Fast:      true,
		Dir:       dataDir(),
		Settings:  settings(),
		Fallbacks: []devdb.Fallback{container()},
	})
	if err != nil {
		return nil, nil, err
	}

	admin, err := connect(ctx, server.URL(), withoutJIT)
	if err == nil {
		err = checkMajor(ctx, admin)
	}
	if err != nil {
		return nil, nil, errors.Join(fmt.Errorf("dbtest: %w", err), server.Stop())
	}
	return server, admin, nil
}

// checkMajor compares the server's major version with NOTIFYQ_TEST_POSTGRES_MAJOR, if that is set.
func checkMajor(ctx context.Context, pool *pgxpool.Pool) error {
	var major string
	if err := pool.QueryRow(ctx, `select (current_setting('server_version_num')::int / 10000)::text`).Scan(&major); err != nil {
		return err
	}
	if want := os.Getenv("NOTIFYQ_TEST_POSTGRES_MAJOR"); want != "" && want != major {
		return fmt.Errorf("the server is PostgreSQL %s, and NOTIFYQ_TEST_POSTGRES_MAJOR says %s", major, want)
	}
	return nil
}

// settings returns the server settings. pg_stat_activity must show whole statements for the test that
// searches it for leaked data.
func settings() map[string]string {
	all := map[string]string{"max_connections": "500", "track_activity_query_size": "16kB"}
	if !measuring() {
		all["autovacuum"] = "off"
	}
	if os.Getenv("NOTIFYQ_TEST_CTID") == "off" {
		all["citus.version"] = "none, but a test's"
	}
	return all
}

func (b *binary) stop() error {
	b.mu.Lock()
	defer b.mu.Unlock()

	if b.server == nil {
		return nil
	}

	err := b.databases.drops.Wait()
	ctx, cancel := context.WithTimeout(context.Background(), cleanupTimeout)
	defer cancel()

	if os.Getenv(urlVariable) != "" { // any other server is deleted with its databases
		err = errors.Join(err, b.databases.dropIdle(ctx))
	}

	b.databases.disconnect()
	return errors.Join(err, b.server.Stop())
}

// withoutJIT keeps the server from compiling check_invariants(), which takes longer than running it.
func withoutJIT(cfg *pgxpool.Config) { cfg.ConnConfig.RuntimeParams["jit"] = "off" }

func connect(ctx context.Context, url string, edits ...func(*pgxpool.Config)) (*pgxpool.Pool, error) {
	cfg, err := pgxpool.ParseConfig(url)
	if err != nil {
		return nil, errors.New("the database's URL is not a connection string") // err could contain the password
	}

	cfg.MaxConns = maxConns
	for _, edit := range edits {
		edit(cfg)
	}

	return pgxpool.NewWithConfig(ctx, cfg)
}

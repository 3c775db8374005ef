package dbtest

import (
	"context"
	"fmt"
	"net"
	"net/http"
	"net/http/httptest"
	"os"
	"os/exec"
	"strings"
	"sync/atomic"
	"testing"
	"time"

	"github.com/jackc/pgx/v5"
	"github.com/stretchr/testify/require"

	"github.com/notifyq/notifyq/internal/store/schema"
	"github.com/notifyq/notifyq/internal/test/level"
)

// childTask is the environment variable that selects what TestChild does. Some tasks should fail the whole test binary.
const childTask = "NOTIFYQ_DBTEST_CHILD"

func TestMain(m *testing.M) { Main(m) }

func TestEveryTestHasASchemaOfItsOwnAndLeavesNone(t *testing.T) {
	// It is not parallel, because another test could borrow the database and have it dropped.
	var first *DB
	t.Run("inner", func(t *testing.T) {
		first = New(t)
		second := New(t)
		require.NotEqual(t, first.Schema, second.Schema)
		require.Equal(t, first.URL, second.URL, "so that a test can check that two schemas do not interfere")
		require.True(t, schema.ValidName(first.Schema))
		version, err := schema.Check(t.Context(), first.Pool, first.Schema)
		require.NoError(t, err)
		require.Equal(t, schema.Version, version)
		require.NoError(t, second.Pool.Ping(t.Context()))
	})
	admin, err := connect(t.Context(), first.URL)
	require.NoError(t, err)
	defer admin.Close()
	var left int
	err = admin.QueryRow(t.Context(), "select count(*) from pg_namespace where nspname = $1", first.Schema).Scan(&left)
	require.NoError(t, err)
	require.Zero(t, left)
	require.Error(t, first.Pool.Ping(t.Context()), "the pool is closed, because only the second is kept for the next test")
}

func TestRunningTestsShareNoAdvisoryLock(t *testing.T) {
	t.Parallel()
	if OnCitus(t) {
		t.Skip("a Citus cluster has one database")
	}
	lock := func(t *testing.T) {
		var taken bool
		require.NoError(t, New(t).Pool.QueryRow(t.Context(), "select pg_try_advisory_lock(1)").Scan(&taken))
		require.True(t, taken)
	}
	lock(t)
	t.Run("other", lock)
}

func TestBrokenInvariantFailsTheTest(t *testing.T) {
	t.Parallel()
	db := New(t)
	ok := &recorder{TB: t}
	db.CheckInvariants(ok)
	require.Empty(t, ok.errors)

	const job = "01890000-0000-7000-8000-000000000001"
	execute(t, db, `insert into %s.notifications (id, idempotency_key, request_fingerprint, recipient, recipient_key,
		channel, payload, priority, scheduled_at, max_attempts) values ('`+job+`', 'k', '', 'r', 'r', 'EMAIL', '{}', 2, now(), 4)`)
	broken := &recorder{TB: t}
	db.CheckInvariants(broken)
	require.Len(t, broken.errors, 1)
	require.Contains(t, broken.errors[0], "exactly one of a queue row and an outcome: job "+job)
	execute(t, db, "delete from %s.notifications") // otherwise this test would fail too
}

func TestLeakedConnectionFailsTheTest(t *testing.T) {
	t.Parallel()
	db := New(t)
	conn, err := db.Pool.Acquire(t.Context())
	require.NoError(t, err)
	r := &recorder{TB: t}
	db.closePool(r, 10*time.Millisecond)
	require.Equal(t, []string{"the test still holds 1 of the pool's connections"}, r.errors)
	conn.Release()
}

func TestDatabaseIsEmptyAndHasRequestedOptions(t *testing.T) {
	t.Parallel()
	var address string
	t.Run("inner", func(t *testing.T) {
		address = NewDatabase(t, "encoding 'LATIN1' lc_collate 'C' lc_ctype 'C'")
		conn, err := pgx.Connect(t.Context(), address)
		require.NoError(t, err) // left open: it must not prevent dropping the database
		var encoding string
		var tables int
		require.NoError(t, conn.QueryRow(t.Context(), `
			select current_setting('server_encoding'), (select count(*) from pg_tables where schemaname !~ '^pg_|^information_')`).
			Scan(&encoding, &tables))
		require.Equal(t, "LATIN1", encoding)
		require.Zero(t, tables)
	})
	_, err := pgx.Connect(t.Context(), address)
	require.ErrorContains(t, err, "does not exist")
}

func TestPrivateServerKeepsCommittedData(t *testing.T) {
	t.Parallel()
	server := NewServer(t)
	db := server.New(t)
	for i, halt := range []func(testing.TB){server.Crash, server.Stop, server.Restart} {
		execute(t, db, "insert into %s.channel_states (channel) values ('c' || (select count(*) from %[1]s.channel_states))")
		halt(t)
		server.Restart(t)
		db.Pool.Reset()
		var rows int
		require.NoError(t, db.Pool.QueryRow(t.Context(), "select count(*) from "+db.Schema+".channel_states").Scan(&rows))
		require.Equal(t, i+1, rows)
	}
	server.Crash(t) // the invariants are still checked
}

// TestChild runs as a subprocess of the tests below.
func TestChild(t *testing.T) {
	switch os.Getenv(childTask) {
	case "":
		t.Skip("run by other tests")
	case "leak":
		go func() { <-context.Background().Done() }()
	case "use":
		New(t)
	}
}

func TestLeakedGoroutineFailsTheBinary(t *testing.T) {
	t.Parallel()
	out, err := child(t, "leak")
	require.Error(t, err)
	require.Contains(t, out, "goroutines are left")
}

func TestNoServerIsStartedForTestsThatNeedNone(t *testing.T) {
	t.Parallel()
	const nowhere = "NOTIFYQ_TEST_DATABASE_URL=postgres://postgres:canary@127.0.0.1:1/postgres"
	out, err := child(t, "nothing", nowhere)
	require.NoError(t, err, out)
	out, err = child(t, "use", nowhere)
	require.Error(t, err)
	require.Contains(t, out, "127.0.0.1:1")
	require.NotContains(t, out, "canary")
}

func TestDatabaseURLIsNeverUsed(t *testing.T) {
	t.Parallel()
	var connections atomic.Int64
	decoy := httptest.NewUnstartedServer(http.NotFoundHandler())
	decoy.Config.ConnState = func(net.Conn, http.ConnState) { connections.Add(1) }
	decoy.Start()
	defer decoy.Close()
	out, err := child(t, "use", "DATABASE_URL=postgres://postgres@"+decoy.Listener.Addr().String()+"/postgres?connect_timeout=5")
	require.NoError(t, err, out)
	require.Zero(t, connections.Load())
}

func TestWrongServerVersionFailsTheTests(t *testing.T) {
	t.Parallel()
	out, err := child(t, "use", "NOTIFYQ_TEST_POSTGRES_MAJOR=9")
	require.Error(t, err)
	require.Contains(t, out, "NOTIFYQ_TEST_POSTGRES_MAJOR says 9")
}

func child(t *testing.T, task string, env ...string) (output string, err error) {
	t.Helper()
	cmd := exec.CommandContext(t.Context(), os.Args[0], "-test.run=^TestChild$")
	cmd.Env = append(append(os.Environ(), childTask+"="+task), env...)
	out, err := cmd.CombinedOutput()
	return string(out), err
}

func execute(t *testing.T, db *DB, format string) {
	t.Helper()
	_, err := db.Pool.Exec(t.Context(), fmt.Sprintf(strings.ReplaceAll(format, "%s", "%[1]s"), db.Schema))
	require.NoError(t, err)
}

// recorder is a testing.TB that collects expected failures.
type recorder struct {
	testing.TB
	errors []string
}

func (r *recorder) Errorf(format string, args ...any) {
	r.errors = append(r.errors, fmt.Sprintf(format, args...))
}

func TestSystemStandbyFollowsItsPrimaryUntilItIsPromoted(t *testing.T) {
	level.Slow(t)
	t.Parallel()
	server := NewServer(t)
	db := server.New(t)
	standby := server.Standby(t)
	replica, err := connect(t.Context(), standby.URL())
	require.NoError(t, err)
	defer replica.Close()
	insert := "insert into %s.channel_states (channel) values ('c' || (select count(*) from %[1]s.channel_states))"
	wantRows := func(want int) {
		t.Helper()
		var rows int
		require.NoError(t, replica.QueryRow(t.Context(), "select count(*) from "+db.Schema+".channel_states").Scan(&rows))
		require.Equal(t, want, rows)
	}

	execute(t, db, insert)
	standby.CatchUp(t)
	wantRows(1)

	catchUp := standby.Lag(t)
	execute(t, db, insert)
	wantRows(1)
	catchUp()
	standby.CatchUp(t)
	wantRows(2)

	standby.Stop(t)
	execute(t, db, insert)
	standby.Restart(t)
	replica.Reset()
	standby.CatchUp(t)
	wantRows(3)

	standby.Synchronous(t)
	execute(t, db, insert)
	server.Crash(t) // nothing is lost
	standby.Promote(t)
	wantRows(4)
	_, err = replica.Exec(t.Context(), fmt.Sprintf(strings.ReplaceAll(insert, "%s", "%[1]s"), db.Schema))
	require.NoError(t, err)
}

package integration

// These tests restore real dumps while a worker runs.

import (
	"net/http"
	"os/exec"
	"path/filepath"
	"slices"
	"strings"
	"testing"

	"github.com/google/uuid"
	"github.com/jackc/pgx/v5/pgxpool"
	"github.com/stretchr/testify/require"
	"golang.org/x/sync/errgroup"

	"github.com/notifyq/notifyq"
	"github.com/notifyq/notifyq/internal/test/dbtest"
	"github.com/notifyq/notifyq/migrate"
	"github.com/notifyq/notifyq/notifyqtype"
)

// newStaging returns an empty database with the schema of b.
func (b *bundle) newStaging() *bundle {
	b.t.Helper()
	staging := b.at(dbtest.NewDatabase(b.t))
	_, err := migrate.Up(b.t.Context(), staging.Pool, migrate.Options{Schema: b.Schema})
	require.NoError(b.t, err)
	return staging
}

// restoreTables loads only the rows of some tables.
func (b *bundle) restoreTables(dump string, tables ...string) {
	b.t.Helper()
	args := []string{"--dbname=" + b.URL, "--data-only", "--exit-on-error", dump}
	for _, table := range tables {
		args = append(args, "--table="+table)
	}
	b.runTool("pg_restore", args...)
}

// requireHeldAndThenSent needs a running worker with the provider p.
func (b *bundle) requireHeldAndThenSent(p *courier, ids []uuid.UUID) {
	b.t.Helper()
	b.awaitRowCount(copiedJobs, len(ids))
	requireOnce(b.t, p, nil)

	require.NoError(b.t, b.client.ReleaseCopy(b.t.Context(), operator))
	b.awaitRowCount("@notification_queue", 0)
	requireOnce(b.t, p, ids)
}

func (b *bundle) problemText(code notifyqtype.ProblemCode) string {
	b.t.Helper()
	health, err := b.client.Health(b.t.Context(), notifyq.HealthParams{Timeout: patience})
	require.NoError(b.t, err)

	i := slices.IndexFunc(health.Problems, func(p notifyqtype.Problem) bool { return p.Code == code })
	if i < 0 {
		return ""
	}
	return health.Problems[i].Text
}

func TestSystemRestoreUnderARunningWorkerLosesAndSendsNothing(t *testing.T) {
	t.Parallel()
	production := newBundle(t)
	production.runInProduction()
	waiting := production.scheduleMany(20)
	dump := production.dumpToFile()
	script := filepath.Join(t.TempDir(), "notifyq.sql")
	production.runTool("pg_restore", "--clean", "--if-exists", "--file="+script, dump)

	staging := production.newStaging()
	for _, command := range [][]string{
		{"pg_restore", "--clean", "--if-exists", "--exit-on-error", "--jobs=3", "--dbname=" + staging.URL, dump},
		{"psql", "--no-psqlrc", "--set=ON_ERROR_STOP=1", "--file=" + script, staging.URL},
	} {
		p := accepting()
		worker := staging.start(staging.config(p))
		staging.awaitRowCount("@database_marks where xid = xmin::text::bigint", 1)

		require.Eventually(t, func() bool { // dropping a table can deadlock with the worker
			return exec.CommandContext(t.Context(), command[0], command[1:]...).Run() == nil
		}, patience, poll)

		staging.requireHeldAndThenSent(p, waiting)
		require.NoError(t, worker.stop())
	}
}

func TestSystemWorkerThatStartsDuringARestoreWaits(t *testing.T) {
	t.Parallel()
	production := newBundle(t)
	production.runInProduction()
	waiting := production.scheduleMany(20)
	dump := production.dumpToFile()

	staging := production.at(dbtest.NewDatabase(t))
	staging.runTool("pg_restore", "--dbname="+staging.URL, "--section=pre-data", dump)
	staging.restoreTables(dump, "schema_version", "notification_queue")

	p := accepting()
	staging.start(staging.config(p))
	staging.logs.await(t, "worker.database_away")
	require.Contains(t, staging.problemText(notifyqtype.ProblemRestoreIncomplete), "api_keys has no key")
	require.Error(t, staging.client.ReleaseCopy(t.Context(), operator))

	staging.restoreTables(dump, "database_marks", "database_origins", "notifications", "notification_outcomes")
	require.Zero(t, staging.count("@workers"))
	staging.runTool("pg_restore", "--dbname="+staging.URL, "--exit-on-error", "--section=post-data", dump)

	staging.requireHeldAndThenSent(p, waiting)
	require.Empty(t, staging.problemText(notifyqtype.ProblemRestoreIncomplete))
}

func TestSystemRestoreOfOnlyTheDataLosesNoJob(t *testing.T) {
	t.Parallel()
	production := newBundle(t)
	production.runInProduction()
	waiting := production.scheduleMany(20)
	later := production.schedule()
	production.exec("update @notification_queue set next_attempt_at = now() + interval '9 minutes' where id = $1", later)
	dump := production.dumpToFile()

	staging := production.newStaging()
	p := accepting()
	staging.start(staging.config(p))
	staging.awaitRowCount("@database_marks", 1)

	staging.restoreTables(dump, "database_origins", "notification_queue")
	staging.awaitRowCount(copiedJobs, len(waiting))
	staging.restoreTables(dump, "notifications", "notification_outcomes")
	require.EqualValues(t, 1, staging.exec("delete from @notification_queue where id = $1 and waits_for is null", later), "it keeps its due time")
	staging.requireHeldAndThenSent(p, waiting)
}

func TestSystemParallelRestoreOfOnlyTheDataLosesNothing(t *testing.T) {
	t.Parallel()
	production := newBundle(t)
	production.runInProduction()
	waiting := production.scheduleMany(20)
	large, err := production.client.Schedule(t.Context(), largeMail("large", 100_000))
	require.NoError(t, err)
	waiting = append(waiting, large.ID)
	dump := production.dumpToFile()

	staging := production.newStaging()
	p := accepting()
	staging.start(staging.config(p))
	staging.awaitRowCount("@database_marks", 1)

	// The notifications take longest, and the origin comes last.
	lock, err := staging.Pool.Begin(t.Context())
	require.NoError(t, err)
	defer func() { _ = lock.Rollback(t.Context()) }()
	require.NoError(t, errorOf(lock.Exec(t.Context(), "select pg_advisory_xact_lock(1)")))

	var loading errgroup.Group
	loading.Go(func() error {
		return staging.Pool.AcquireFunc(t.Context(), func(conn *pgxpool.Conn) error {
			waitsAndSkipsItsRow := "copy " + staging.Schema + ".notifications (id) from stdin where pg_advisory_xact_lock(1) is null"
			return errorOf(conn.Conn().PgConn().CopyFrom(t.Context(), strings.NewReader(uuid.NewString()), waitsAndSkipsItsRow))
		})
	})
	staging.awaitRowCount("pg_stat_progress_copy where datname = current_database()", 1)

	staging.restoreTables(dump, "contents", "notification_queue")
	staging.awaitRowCount("@notification_queue where waits_for = 'copy'", len(waiting))
	require.Zero(t, staging.pruneContents())

	require.NoError(t, lock.Rollback(t.Context()))
	require.NoError(t, loading.Wait())
	staging.restoreTables(dump, "database_origins")
	staging.awaitCopy()
	require.Zero(t, staging.pruneContents())

	staging.restoreTables(dump, "notifications", "notification_outcomes")
	require.NoError(t, staging.client.ReleaseCopy(t.Context(), operator))
	staging.awaitRowCount("@notification_queue", 0)
	requireOnce(t, p, waiting)
}

func TestSystemDumpWithTheSameOIDsIsACopy(t *testing.T) {
	t.Parallel()
	b := newBundle(t)
	b.runInProduction()
	waiting := b.scheduleMany(2)
	people := b.usersWithAnn()
	dump := b.dumpToFile()

	var tokens []string
	requireNewKeys := func() {
		t.Helper()
		for _, token := range tokens {
			require.Equal(t, http.StatusUnauthorized, inboxStatusWith(t, token, people))
		}

		token, err := people.Token(t.Context(), "ann", 0)
		require.NoError(t, err)
		require.Equal(t, http.StatusOK, inboxStatusWith(t, token, people))
		tokens = append(tokens, token)
	}
	requireNewKeys()

	b.exec("truncate @database_marks, @database_origins")
	b.restoreTables(dump, "database_marks", "database_origins")
	require.True(t, b.reportsCopy(b.client))
	requireNewKeys()

	p := accepting()
	b.start(b.config(p))
	b.awaitCopy()
	requireNewKeys()

	b.requireHeldAndThenSent(p, waiting)
	require.Equal(t, http.StatusOK, inboxStatusWith(t, tokens[2], people))
}

func TestOriginalWithoutAMarkOrAKeyKeepsWorking(t *testing.T) {
	t.Parallel()
	b := newBundle(t)
	b.runInProduction()
	token, err := b.usersWithAnn().Token(t.Context(), "ann", 0)
	require.NoError(t, err)

	b.exec("delete from @database_marks; alter table @operations drop constraint operations_pkey")
	b.runInProduction()
	require.Equal(t, 1, b.count("@database_marks where xid is not null"))
	require.Empty(t, b.problemText(notifyqtype.ProblemRestoreIncomplete))
	require.Equal(t, http.StatusOK, inboxStatusWith(t, token, b.usersWithAnn()))
}

func TestHealthReportsACopyOnlyWhileOlderWorkWaits(t *testing.T) {
	t.Parallel()
	b := newBundle(t)
	b.becomeCopy()
	require.False(t, b.reportsCopy(b.client))

	older := b.schedule()
	require.True(t, b.reportsCopy(b.client))

	b.recordOrigin()
	b.schedule()
	require.True(t, b.reportsCopy(b.client))

	_, err := b.client.Cancel(t.Context(), older, operator)
	require.NoError(t, err)
	require.False(t, b.reportsCopy(b.client))
	require.Equal(t, 1, b.count("@database_origins where copied_at is not null"))
}

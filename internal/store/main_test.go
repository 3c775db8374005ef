package store

import (
	"strings"
	"testing"
	"time"

	"github.com/google/uuid"
	"github.com/jackc/pgx/v5"
	"github.com/stretchr/testify/require"

	"github.com/notifyq/notifyq/internal/test/dbtest"
)

// notOnCitus lists the tests that cannot pass on a distributed schema, by reason.
var notOnCitus = map[string][]string{
	"transaction settings do not reach the nodes":  {"TestRecordingTimesOutOnLockedRow"},
	"two roles cannot write in one transaction":    {"TestChangingTenantsKeysIsOptIn"},
	"the ctid fast path is off":                    {"TestCTIDFastPathCanBeForced"},
	"the test reads the waits of the wrong server": {"TestEnablingEndpointWaitsForConcurrentHold"},
	"statements have no generic plans":             {"TestGrantsAreExactlyWhatStatementsNeed"},
}

func TestMain(m *testing.M) {
	dbtest.ExcludeOnCitus(notOnCitus)
	dbtest.ExtendTimeouts()
	dbtest.Main(m)
}

// testStore is a per-test schema with its store.
type testStore struct {
	*dbtest.DB
	t     *testing.T
	store *Store
}

func newTestStore(t *testing.T) *testStore {
	t.Helper()
	db := dbtest.New(t)
	return &testStore{db, t, newStore(db.Schema, Guards{Cancel: []int16{0}, Redrive: []int16{3, 4}})}
}

func (b *testStore) sql(text string) string { return strings.ReplaceAll(text, "@", b.Schema+".") }

func (b *testStore) exec(text string, args ...any) {
	b.t.Helper()
	_, err := b.Fixture(b.t.Context(), b.sql(text), args...)
	require.NoError(b.t, err)
}

// aJob returns a valid job that is due now.
func aJob() NewJob {
	return NewJob{
		Key: uuid.NewString(), Recipient: "r", RecipientKey: "r", Channel: "EMAIL", Payload: []byte("{}"), Fingerprint: []byte("f"),
		Priority: 2, MaxAttempts: 9,
	}
}

func (b *testStore) insert(job NewJob) uuid.UUID {
	b.t.Helper()
	inserted, err := b.store.InsertCommitted(b.t.Context(), b.Pool, []NewJob{job}, []int{0}, Handoff{}, 0)
	require.NoError(b.t, err)
	return inserted[0].ID
}

func (b *testStore) deleteJobs() {
	b.t.Helper()
	b.exec(`delete from @notification_attempts; delete from @notification_queue; delete from @notifications`)
}

// got reads a single row.
func got[T any](b *testStore, to pgx.RowToFunc[T], text string, args ...any) T {
	b.t.Helper()
	rows, err := b.Pool.Query(b.t.Context(), b.sql(text), args...)
	require.NoError(b.t, err)
	v, err := pgx.CollectExactlyOneRow(rows, to)
	require.NoError(b.t, err)
	return v
}

// now is the database's clock.
func (b *testStore) now() time.Time {
	b.t.Helper()
	return got(b, pgx.RowTo[time.Time], `select clock_timestamp()`)
}

// waitTimeout bounds every wait for an expected event.
const waitTimeout = 20 * time.Second

// awaitLocks returns when n statements on the schema wait for a lock.
func (b *testStore) awaitLocks(n int) {
	b.t.Helper()
	require.Eventually(b.t, func() bool {
		var waiting int
		err := b.Storage().QueryRow(b.t.Context(), `select count(*) from pg_stat_activity
			where wait_event_type = 'Lock' and strpos(query, $1) > 0`, b.Schema).Scan(&waiting)
		return err == nil && waiting == n
	}, waitTimeout, 5*time.Millisecond, "%d statements wait", n)
}

// between requires at to be d later than some time between before and after.
func between(t *testing.T, before, at, after time.Time, d time.Duration) {
	t.Helper()
	require.False(t, at.Before(before.Add(d)), "%v is before %v", at, before.Add(d))
	require.False(t, at.After(after.Add(d)), "%v is after %v", at, after.Add(d))
}

func must[T any](v T, err error) T {
	if err != nil {
		panic(err)
	}
	return v
}

// newStore is New with the tests' margin.
func newStore(schema string, guards Guards) *Store {
	s := New(schema, guards)
	s.Margin = dbtest.Margins().Timeout
	return s
}

package rollup

import (
	"bytes"
	"context"
	"log/slog"
	"strings"
	"testing"
	"time"

	"github.com/google/uuid"
	"github.com/jackc/pgx/v5/pgxpool"
	"github.com/stretchr/testify/require"

	"github.com/notifyq/notifyq/internal/store"
	"github.com/notifyq/notifyq/internal/test/dbtest"
)

func TestMain(m *testing.M) { dbtest.Main(m) }

// fixture is a Writer with its own schema, and the tallies that it reads next.
type fixture struct {
	*Writer
	db      *dbtest.DB
	log     bytes.Buffer
	tallies []store.Tally
	calls   int
}

func newFixture(t *testing.T, pool func(db *dbtest.DB) *pgxpool.Pool) *fixture {
	t.Helper()
	f := &fixture{db: dbtest.New(t)}
	f.Writer = New(Config{
		Store: store.New(f.db.Schema, store.Guards{}), Pool: pool(f.db), Logger: slog.New(slog.NewTextHandler(&f.log, nil)), Worker: uuid.New(),
		Call: func(ctx context.Context, call func(ctx context.Context) error) error {
			f.calls++
			return call(ctx)
		},
		Tallies: func() []store.Tally {
			tallies := f.tallies
			f.tallies = nil
			return tallies
		},
	})
	return f
}

func newFixtureBehindAProxy(t *testing.T) (f *fixture, proxy *dbtest.Proxy) {
	t.Helper()
	f = newFixture(t, func(db *dbtest.DB) *pgxpool.Pool {
		proxy = dbtest.NewProxy(t, db.URL)
		pool, err := pgxpool.New(t.Context(), proxy.URL())
		require.NoError(t, err)
		t.Cleanup(pool.Close)
		return pool
	})
	return f, proxy
}

// sum returns the totals and the maximum delay over all minutes.
func (f *fixture) sum(t *testing.T) (count, late, most int) {
	t.Helper()
	require.NoError(t, f.db.Pool.QueryRow(t.Context(), `select coalesce(sum(count), 0), coalesce(extract(epoch from sum(late_total)), 0)::int,
		coalesce(extract(epoch from max(late_most)), 0)::int from `+f.db.Schema+`.outcome_minutes`).Scan(&count, &late, &most))
	return count, late, most
}

func sent(count, late, most int64) store.Tally {
	return store.Tally{Channel: "EMAIL", Status: store.StatusSent, Count: count, Late: late * 1e6, MostLate: most * 1e6}
}

func TestFailedWriteIsIncludedInNextWrite(t *testing.T) {
	t.Parallel()
	f := newFixture(t, func(db *dbtest.DB) *pgxpool.Pool { return db.Pool })
	lock, err := f.db.Pool.Begin(t.Context())
	require.NoError(t, err)
	defer func() { _ = lock.Rollback(context.WithoutCancel(t.Context())) }()
	_, err = lock.Exec(t.Context(), `lock table `+f.db.Schema+`.outcome_minutes`)
	require.NoError(t, err)
	for range 2 {
		f.tallies = []store.Tally{sent(2, 10, 7)}
		written := make(chan error)
		go func() { written <- f.write(t.Context()) }()
		require.Eventually(t, func() bool {
			var ended bool
			err := f.db.Pool.QueryRow(t.Context(), `select coalesce(bool_or(pg_terminate_backend(pid)), false) from pg_stat_activity
				where wait_event_type = 'Lock' and strpos(query, $1) > 0`, f.db.Schema).Scan(&ended)
			return err == nil && ended
		}, time.Minute, 10*time.Millisecond)
		err := <-written
		require.Error(t, err)
		f.logFirstFailure(err)
	}
	require.NoError(t, lock.Rollback(t.Context()))
	f.tallies = []store.Tally{sent(1, 1, 1), {Channel: "SMS", Status: store.StatusPending, Count: 1}}
	require.NoError(t, f.write(t.Context()))
	count, late, most := f.sum(t)
	require.Equal(t, []int{6, 21, 7}, []int{count, late, most})
	require.Equal(t, 1, strings.Count(f.log.String(), "worker.uncounted"), f.log.String())

	f.tallies = []store.Tally{sent(1, 1, 1)}
	require.NoError(t, f.write(t.Context()), "in the same minute, most likely")
	count, late, most = f.sum(t)
	require.Equal(t, []int{7, 22, 7}, []int{count, late, most})
}

// The worker cannot know whether the write committed, so it repeats it.
func TestLostResponseCountsTwice(t *testing.T) {
	t.Parallel()
	f, proxy := newFixtureBehindAProxy(t)
	proxy.LoseAnswer("EMAIL")
	f.tallies = []store.Tally{sent(2, 2, 1)}
	require.Error(t, f.write(t.Context()))
	require.NoError(t, f.write(t.Context()))
	count, _, _ := f.sum(t)
	require.Equal(t, 4, count)
}

func TestShutdownDoesNotWaitForUnresponsiveDatabase(t *testing.T) {
	t.Parallel()
	f, proxy := newFixtureBehindAProxy(t)
	f.tallies = []store.Tally{sent(1, 1, 1)}
	require.NoError(t, f.write(t.Context()))
	defer proxy.Darken()()
	f.tallies = []store.Tally{sent(1, 1, 1)}
	ctx, stop := context.WithCancel(t.Context())
	stop()
	f.Run(ctx)
	require.NotEmpty(t, f.pending)
}

func TestNothingIsWrittenWhenIdle(t *testing.T) {
	t.Parallel()
	f := newFixture(t, func(db *dbtest.DB) *pgxpool.Pool { return db.Pool })
	require.NoError(t, f.write(t.Context()))
	require.Zero(t, f.calls)
}

func TestWritesNearTheEndOfEachInterval(t *testing.T) {
	t.Parallel()
	w := New(Config{})
	begin := time.Date(2030, 1, 1, 0, 0, 0, 0, time.UTC)
	first := w.untilNextWrite(begin)
	require.Greater(t, first, 6*time.Second)
	require.Less(t, first, 10*time.Second)
	require.Equal(t, 10*time.Second, w.untilNextWrite(begin.Add(first)))
}

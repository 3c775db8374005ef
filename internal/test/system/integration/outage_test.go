package integration

import (
	"context"
	"fmt"
	"sync/atomic"
	"testing"
	"time"

	"github.com/google/uuid"
	"github.com/jackc/pgx/v5"
	"github.com/jackc/pgx/v5/pgxpool"
	"github.com/stretchr/testify/require"

	"github.com/notifyq/notifyq"
	"github.com/notifyq/notifyq/internal/test/dbtest"
)

func TestTerminatedBackendsCauseNoLossOrDuplicates(t *testing.T) {
	t.Parallel()
	b := newBundle(t)
	name := "victim-" + b.Schema
	victim := b.through(b.newPool(with("application_name", name)))
	var kills, delivered atomic.Int64
	c := newCourier(func(ctx context.Context, _ notifyq.Delivery) error {
		if delivered.Add(1)%40 == 0 {
			_, err := b.Pool.Exec(ctx, `select pg_terminate_backend(pid) from pg_stat_activity where application_name = $1`, name)
			kills.Add(1)
			return err
		}
		return nil
	})
	cfg := victim.config(c)
	cfg.Client, cfg.BatchSize = nil, 20
	ids := b.scheduleMany(300)
	victim.start(cfg)
	b.awaitCount(notifyq.StatusSent, len(ids))
	require.GreaterOrEqual(t, kills.Load(), int64(7))
	requireOnce(t, c, ids)
}

func TestRejectedCredentialsFailFast(t *testing.T) {
	t.Parallel()
	b := newBundle(t)
	cfg, err := pgxpool.ParseConfig(b.URL)
	require.NoError(t, err)
	cfg.ConnConfig.Database = "no_such_database"
	pool, err := pgxpool.NewWithConfig(t.Context(), cfg)
	require.NoError(t, err)
	t.Cleanup(pool.Close)
	wcfg := b.config(accepting())
	wcfg.Client = nil
	worker, err := notifyq.NewWorker(pool, dbtest.WithMargins(wcfg))
	require.NoError(t, err)
	err = worker.Run(t.Context())
	require.Error(t, err)
	require.NotErrorIs(t, err, notifyq.ErrSchema)
}

// A delivered job whose outcome cannot be recorded keeps its lease. Nothing more is claimed, and nothing is sent again.
func TestOutcomesThatCannotBeWrittenAreKept(t *testing.T) {
	t.Parallel()
	for _, code := range []string{"53100", "57014", "40P01", "40001"} {
		t.Run(code, func(t *testing.T) {
			t.Parallel()
			b := newBundle(t)
			fix := b.sabotage("notification_queue", "delete", "", code) // a timeout on a row's lock would resume claiming
			ids := b.scheduleMany(3)
			c := accepting()
			cfg := b.config(c)
			cfg.RecoveryInterval = time.Hour // it would compete with the renewal below
			worker, err := notifyq.NewWorker(b.Pool, dbtest.WithMargins(cfg))
			require.NoError(t, err)
			b.startRun(worker.Run)

			entry := b.logs.await(t, "worker.record_failed")
			require.Equal(t, "database error "+code, entry.attrs["error"])
			for range ids {
				c.next(t)
			}

			leases := func() (until time.Time) {
				return one[time.Time](b, `select min(leased_until) from @notification_queue where status = 1`)
			}
			b.expireLeases(ids...)
			require.Eventually(t, func() bool { return one[bool](b, `select now() < $1`, leases()) }, patience, poll, "the leases are renewed")

			awaitPoll := func() {
				now := time.Now()
				require.Eventually(t, func() bool { return worker.Stats().PolledAt.After(now) }, patience, poll)
			}
			awaitPoll() // a claim that began before the failure could still take the next job
			later := b.schedule()
			renewed := leases()
			require.Eventually(t, func() bool { return leases().After(renewed) }, patience, poll)
			awaitPoll()
			require.Equal(t, notifyq.StatusPending, b.job(later).Status, "claiming pauses")

			fix()
			b.awaitCount(notifyq.StatusSent, len(ids)+1)
			requireOnce(t, c, append(ids, later))
			b.logs.await(t, "worker.record_recovered")
		})
	}
}

// blockRecords locks the row of a running job, so that outcomes queue up behind its write.
func (b *bundle) blockRecords(id uuid.UUID) (release func()) {
	b.t.Helper()
	tx, err := b.Pool.Begin(b.t.Context())
	require.NoError(b.t, err)
	_, err = tx.Exec(b.t.Context(), b.sql(`select from @notification_queue where id = $1 for update`), id)
	require.NoError(b.t, err)
	return func() { require.NoError(b.t, tx.Rollback(b.t.Context())) }
}

// A batch is written atomically. A row that cannot be stored must not fail the others.
func TestUnstorableRowDoesNotFailItsBatch(t *testing.T) {
	t.Parallel()
	for name, c := range map[string]struct {
		condition string
		fixable   bool // the row can be stored without its text
	}{
		"because of its text": {"new.id = '%s' and new.provider_id is not null", true},
		"whatever it says":    {"new.id = '%s'", false},
	} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			b := newBundle(t)
			p, results := held()
			cfg := b.config(p)
			cfg.Concurrency = 8
			ids := b.scheduleMany(8)
			bad := ids[5]
			fix := b.sabotage("notification_outcomes", "insert", fmt.Sprintf(c.condition, bad), "22001")
			b.start(cfg)
			for range ids {
				p.next(t)
			}
			// All their rows are locked until every call has returned, so that the outcomes form few batches.
			release := b.blockRecords(ids[0])
			respondAll(t, results, len(ids), nil)
			release()
			for _, id := range ids {
				if id != bad {
					require.NotEmpty(t, b.await(id, notifyq.StatusSent).ProviderID)
				}
			}
			if c.fixable {
				require.Empty(t, b.await(bad, notifyq.StatusSent).ProviderID)
			} else {
				b.logs.awaitJob(t, "worker.record_refused", bad)
				require.Equal(t, notifyq.StatusProcessing, b.job(bad).Status, "it is left to its lease")
				fix()
				b.expireLeases(bad)
				p.next(t)
				respondAll(t, results, 1, nil)
				b.await(bad, notifyq.StatusSent)
			}
		})
	}
}

func TestIsolationLevelOfTheRoleDoesNotMatter(t *testing.T) {
	t.Parallel()
	for _, level := range []string{"serializable", "repeatable read"} {
		t.Run(level, func(t *testing.T) {
			t.Parallel()
			b := newBundle(t)
			strict := b.through(b.newPool(with("default_transaction_isolation", level, "default_transaction_deferrable", "on")))
			c := newCourier(func(_ context.Context, d notifyq.Delivery) error {
				if d.Attempt == 1 && d.Key[15]%4 == 0 {
					return errNo
				}
				return nil
			})
			ids := strict.scheduleMany(200, parked)
			for range 4 {
				cfg := strict.config(c)
				cfg.BatchSize, cfg.RecordEvents = 10, true
				strict.start(cfg)
			}
			b.awaitCount(notifyq.StatusSent, len(ids))
			for _, event := range []string{"worker.poll_failed", "worker.record_failed", "worker.recovery_failed", "worker.expiry_failed", "worker.start_failed"} {
				require.Empty(t, b.logs.matching(event, nil), event)
			}
		})
	}
}

func TestStatsReportAHeldSnapshot(t *testing.T) {
	t.Parallel()
	b := newBundle(t)
	old, err := b.Pool.BeginTx(t.Context(), pgx.TxOptions{IsoLevel: pgx.RepeatableRead})
	require.NoError(t, err)
	defer func() { _ = old.Rollback(context.Background()) }()
	_, err = old.Exec(t.Context(), "select 1")
	require.NoError(t, err)

	// The statistics lag, and a late report from the schema's previous use can lower them. So each round adds dead rows.
	const jobs = 50
	require.Eventually(t, func() bool {
		other := b.through(b.newPool())
		for _, id := range b.scheduleMany(jobs) { // a transaction and a dead row each
			_, err := other.client.Cancel(t.Context(), id, notifyq.Operation{})
			require.NoError(t, err)
		}
		other.Pool.Close() // a session flushes its statistics when it ends

		stats, err := b.client.Stats(t.Context())
		require.NoError(t, err)
		return stats.SnapshotAge >= jobs && stats.DeadRows >= jobs
	}, patience, 10*poll)
}

package integration

import (
	"context"
	"errors"
	"net"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"github.com/jackc/pgx/v5"
	"github.com/jackc/pgx/v5/pgxpool"
	"github.com/stretchr/testify/require"

	"github.com/notifyq/notifyq"
	"github.com/notifyq/notifyq/internal/test/dbtest"
)

// Uses a private server.
func TestSystemWorkerSurvivesDatabaseRestart(t *testing.T) {
	t.Parallel()
	server := dbtest.NewServer(t)
	b := bundleOn(t, server.New(t))
	c, results := held()
	cfg := b.config(c)
	cfg.Concurrency = 20

	// The database is down when the worker starts.
	first := b.schedule()
	server.Stop(t)
	w := b.start(cfg)
	b.logs.await(t, "worker.database_away")
	server.Restart(t)
	c.next(t)
	respondAll(t, results, 1, nil)
	b.await(first, notifyq.StatusSent)

	// It crashes during deliveries and returns within their lease: outcomes from the outage are kept and written.
	ids := b.scheduleMany(20)
	for range ids {
		c.next(t)
	}
	server.Crash(t)
	respondAll(t, results, len(ids)/2, nil)
	b.logs.await(t, "worker.record_failed")
	server.Restart(t)
	respondAll(t, results, len(ids)/2, nil)
	b.awaitCount(notifyq.StatusSent, len(ids)+1)
	requireOnce(t, c, append(ids, first))
	b.logs.await(t, "worker.record_recovered")
	require.NoError(t, w.stop())
	require.Empty(t, b.logs.matching("jobs.recovered", nil))

	// It stays down for longer than the leases. Either the outcome or recovery wins, and a repeated delivery uses the
	// same key.
	c, results = held()
	cfg = b.config(c)
	cfg.Concurrency, cfg.Lease = 20, renewableLease
	cfg.Providers["EMAIL"] = notifyq.ProviderConfig{Provider: c, Timeout: renewableLease - time.Second}
	ids = b.scheduleMany(5)
	b.start(cfg)
	for range ids {
		c.next(t)
	}
	server.Stop(t)
	close(results)
	<-time.After(cfg.Lease)
	server.Restart(t)
	for _, id := range ids {
		b.await(id, notifyq.StatusSent)
		require.LessOrEqual(t, c.times()[id], 2)
	}
}

// Packets are dropped, but no connection is closed. A call times out after a quarter of the lease, so the worker
// notices and still holds its claims when the database responds again.
func TestSystemWorkerSurvivesNetworkBlackHole(t *testing.T) {
	t.Parallel()
	b := newBundle(t)
	proxy := dbtest.NewProxy(t, b.URL)
	c, results := held()
	cfg := b.config(c)
	cfg.Lease = 24 * time.Second
	ids := b.scheduleMany(1)
	b.behind(proxy).start(cfg)
	c.next(t)

	lighten := proxy.Darken()
	close(results)
	b.logs.await(t, "worker.poll_failed")
	b.logs.await(t, "worker.record_failed")
	require.Equal(t, 1, b.count(`@notification_queue where leased_until > now()`), "the worker notices before the lease expires")
	ids = append(ids, b.scheduleMany(10)...)
	require.Equal(t, notifyq.StatusProcessing, b.job(ids[0]).Status)

	lighten()
	b.awaitCount(notifyq.StatusSent, len(ids))
	requireOnce(t, c, ids)
}

// A dial that starts while packets are dropped never completes. The worker has two connections, and pgx by itself would
// wait two minutes for each, even if the network recovers.
func TestSystemHungDialTimesOut(t *testing.T) {
	t.Parallel()
	b := newBundle(t)
	var dark atomic.Bool
	dark.Store(true)
	pool := b.newPool(func(cfg *pgxpool.Config) {
		dial := cfg.ConnConfig.DialFunc
		cfg.ConnConfig.DialFunc = func(ctx context.Context, network, address string) (net.Conn, error) {
			if dark.Load() {
				<-ctx.Done()
				return nil, ctx.Err()
			}
			return dial(ctx, network, address)
		}
	})
	id := b.schedule()
	b.through(pool).run(accepting())
	require.Eventually(t, func() bool { return len(b.logs.matching("worker.database_away", nil)) > 1 }, patience, poll)
	dark.Store(false)
	b.await(id, notifyq.StatusSent)
}

// A held snapshot prevents the cleanup of claimed rows, so claims that rescanned them would take quadratic time. The
// index's count of entries read detects that.
func TestSystemHeldSnapshotDoesNotMakeClaimsScanDeadRows(t *testing.T) {
	t.Parallel()
	b := newBundle(t)
	const jobs, batch = 3000, 20
	b.scheduleMany(jobs)
	old, err := b.Pool.BeginTx(t.Context(), pgx.TxOptions{IsoLevel: pgx.RepeatableRead})
	require.NoError(t, err)
	defer func() { _ = old.Rollback(context.Background()) }()
	_, err = old.Exec(t.Context(), b.sql(`select count(*) from @notification_queue`))
	require.NoError(t, err)
	cfg := b.config(accepting())
	cfg.Concurrency, cfg.BatchSize = batch, batch
	began, w := time.Now(), b.start(cfg)
	require.Eventually(t, func() bool { // not by Stats, which reads that index too
		return one[int64](b, `select count(*) from @notification_outcomes`) == jobs
	}, patience, 10*poll)
	require.NoError(t, w.stop()) // makes its connections flush their statistics
	took := time.Since(began)
	var read int64
	require.Eventually(t, func() bool {
		read = one[int64](b, `select idx_tup_read from pg_stat_user_indexes where schemaname = $1 and indexrelname = 'notification_queue_due'`, b.Schema)
		return read >= jobs
	}, patience, 10*poll, "nothing was counted")
	t.Logf("%d index entries for %d jobs", read, jobs)
	// The worker also scans from the start once a second, for jobs that commit late.
	lateScans := min(int(took.Seconds()), jobs/batch/2)
	require.Less(t, read, int64((jobs/batch/4+lateScans)*jobs/2), "a quarter of the claims, and those scans")
}

// Claims, outcome writes, recovery, bulk redrives and cancels constantly compete for the same rows.
func TestSystemBulkWorkAndClaimsDoNotDeadlock(t *testing.T) {
	t.Parallel()
	b := newBundle(t)
	hasty := b.through(b.newPool(with("deadlock_timeout", "5ms")))
	c := newCourier(func(_ context.Context, d notifyq.Delivery) error {
		if d.Key[15]%2 == 0 {
			return errNo
		}
		return nil
	})
	ids := hasty.scheduleMany(200, withAttempts(1))
	for range 2 {
		cfg := hasty.config(c)
		cfg.BatchSize = 50
		cfg.RecordEvents = true
		cfg.Concurrency = 20
		hasty.start(cfg)
	}
	ctx := t.Context()
	var wg sync.WaitGroup
	const rounds = 40
	loop := func(do func(round int) error) {
		wg.Go(func() {
			for round := range rounds {
				if err := do(round); err != nil {
					t.Errorf("round %d: %v", round, err)
				}
			}
		})
	}
	for range 2 {
		loop(func(int) error {
			_, err := hasty.client.RedriveMany(ctx, notifyq.RedriveParams{Limit: 50})
			return err
		})
	}
	loop(func(round int) error {
		_, err := hasty.client.Cancel(ctx, ids[(round*37)%len(ids)], notifyq.Operation{})
		if errors.Is(err, notifyq.ErrNotCancellable) {
			return nil
		}
		return err
	})
	loop(func(round int) error {
		_, err := hasty.Pool.Exec(ctx, hasty.sql(`update @notification_queue set leased_until = now() - interval '1 s'
			where id in (select id from @notification_queue where status = 1 order by id limit 3 for update skip locked)`))
		return err
	})
	loop(func(int) error {
		_, err := hasty.store.Recover(ctx, hasty.Pool, 20, true)
		return err
	})
	wg.Wait()
	for _, event := range []string{"worker.poll_failed", "worker.record_failed", "worker.recovery_failed", "worker.renew_failed"} {
		require.Empty(t, b.logs.matching(event, nil), event)
	}
}

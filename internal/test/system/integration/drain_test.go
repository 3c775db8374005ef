package integration

import (
	"context"
	"testing"
	"time"

	"github.com/google/uuid"
	"github.com/jackc/pgx/v5"
	"github.com/stretchr/testify/require"

	"github.com/notifyq/notifyq"
)

// block stalls an operation on a table for rows that meet a condition, until release. begun waits until one is stalled.
func (b *bundle) block(table, operation, condition string) (begun, release func()) {
	b.t.Helper()
	tx, err := b.Storage().Begin(b.t.Context())
	require.NoError(b.t, err)
	_, err = tx.Exec(b.t.Context(), `select pg_advisory_xact_lock(hashtext($1))`, b.Schema)
	require.NoError(b.t, err)
	b.exec(`create function @block() returns trigger language plpgsql as
		$$begin perform pg_advisory_xact_lock_shared(hashtext(tg_table_schema)); return new; end$$`)
	b.exec(`create trigger block before ` + operation + ` on @` + table + ` for each row when (` + condition + `) execute function @block()`)
	return func() { b.t.Helper(); b.awaitBlocked(tx, 1) }, func() {
		b.t.Helper()
		require.NoError(b.t, tx.Rollback(b.t.Context()))
	}
}

// awaitBlocked waits until n connections wait for a lock that a transaction holds. Another test's concurrent index build
// waits for the transaction's end instead, and does not count.
func (b *bundle) awaitBlocked(tx pgx.Tx, n int) {
	b.t.Helper()
	pid := tx.Conn().PgConn().PID()
	require.Eventually(b.t, func() bool {
		var blocked int
		err := b.Storage().QueryRow(b.t.Context(), `select count(*) from pg_stat_activity
			where $1 = any(pg_blocking_pids(pid)) and wait_event <> 'virtualxid'`, pid).Scan(&blocked)
		return err == nil && blocked >= n
	}, patience, poll)
}

func TestIdleWorkerStopsCleanly(t *testing.T) {
	t.Parallel()
	b := newBundle(t)
	w := b.run(accepting())
	b.logs.await(t, "worker.started")
	require.NoError(t, w.drain())
	b.logs.await(t, "worker.drained")
}

// Shutdown waits for a running claim and releases its jobs.
func TestShutdownDuringClaimStrandsNoJobs(t *testing.T) {
	t.Parallel()
	b := newBundle(t)
	begun, release := b.block("notification_queue", "update", "new.status = 1")
	ids := b.scheduleMany(2)
	c := accepting()
	w := b.run(c)
	begun()
	w.cancel()
	b.logs.await(t, "worker.draining")
	release()
	require.NoError(t, w.drain())
	require.Empty(t, c.all())
	for _, id := range ids {
		job := b.job(id)
		require.Equal(t, notifyq.StatusPending, job.Status)
		require.Zero(t, job.AttemptCount)
	}
}

// Section 15: shutdown waits for a running recovery.
func TestShutdownLetsRecoveryFinish(t *testing.T) {
	t.Parallel()
	b := newBundle(t)
	id := b.schedule()
	b.crash(1)
	b.expireLeases(id)
	begun, release := b.block("notification_attempts", "insert", "new.class = 'lease_expired'")
	w := b.run(accepting())
	begun()
	w.cancel()
	b.logs.await(t, "worker.draining")
	release()
	require.NoError(t, w.drain())
	require.Equal(t, notifyq.StatusPending, b.job(id).Status)
	require.Equal(t, 1, b.job(id).AttemptCount)
}

func TestNothingIsClaimedAfterShutdownBegins(t *testing.T) {
	t.Parallel()
	b := newBundle(t)
	c, results := held()
	first := b.schedule()
	w := b.run(c)
	c.next(t)
	w.cancel()
	b.logs.await(t, "worker.draining")
	late := b.schedule() // wakes the worker, which could deliver nine more
	respondAll(t, results, 1, nil)
	require.NoError(t, w.drain())
	require.Equal(t, notifyq.StatusSent, b.job(first).Status)
	require.Equal(t, notifyq.StatusPending, b.job(late).Status)
	require.Zero(t, b.job(late).AttemptCount)
	require.Len(t, c.all(), 1)
}

// Shutdown first waits for running statements. Slots that become free meanwhile are not refilled.
func TestNothingStartsAfterShutdownBegins(t *testing.T) {
	t.Parallel()
	b := newBundle(t)
	crashed := b.schedule()
	b.crash(1)
	b.expireLeases(crashed)
	begun, release := b.block("notification_attempts", "insert", "new.class = 'lease_expired'")
	ids := b.scheduleMany(2)
	c, results := held()
	cfg := b.config(c)
	cfg.Concurrency = 1
	w := b.start(cfg)
	begun()
	running := c.next(t).Key
	w.cancel()
	b.logs.await(t, "worker.draining")
	respondAll(t, results, 1, nil)
	b.await(running, notifyq.StatusSent)
	release()
	require.NoError(t, w.drain())
	require.Len(t, c.all(), 1)
	for _, id := range ids {
		if id != running {
			require.Equal(t, notifyq.StatusPending, b.job(id).Status)
			require.Zero(t, b.job(id).AttemptCount)
		}
	}
}

func TestShutdownDoesNotCancelRunningDeliveries(t *testing.T) {
	t.Parallel()
	b := newBundle(t)
	c := newCourier(nil)
	c.respond = func(ctx context.Context, _ notifyq.Delivery) error {
		b.logs.await(t, "worker.draining")
		return ctx.Err()
	}
	id := b.schedule()
	w := b.run(c)
	c.next(t)
	require.NoError(t, w.drain())
	require.Equal(t, notifyq.StatusSent, b.job(id).Status)
}

// Shutdown can be triggered from anywhere, even from a provider.
func TestShutdownFromInsideAProvider(t *testing.T) {
	t.Parallel()
	b := newBundle(t)
	id := b.schedule()
	stop := make(chan context.CancelFunc, 1)
	w := b.run(newCourier(func(context.Context, notifyq.Delivery) error {
		cancel := <-stop
		cancel()
		cancel()
		return nil
	}))
	stop <- w.cancel
	<-w.done
	require.NoError(t, w.drain())
	require.Equal(t, notifyq.StatusSent, b.job(id).Status)
}

func TestRunReturnsInTimeFromAHungProviderAndNamesTheJob(t *testing.T) {
	t.Parallel()
	b := newBundle(t)
	c, results := ignoringContext()
	id := b.schedule()
	cfg := b.config(c)
	cfg.ShutdownTimeout = 50 * time.Millisecond
	w := b.start(cfg)
	c.next(t)
	err := w.drain()
	require.ErrorIs(t, err, notifyq.ErrDrainTimeout)
	require.ErrorContains(t, err, id.String())
	before := b.job(id)
	require.Equal(t, notifyq.StatusProcessing, before.Status, "it is left to its lease")
	respondAll(t, results, 1, nil)
	require.Equal(t, before, b.job(id), "the late result is ignored")

	b.expireLeases(id)
	next := accepting()
	b.run(next)
	job := b.await(id, notifyq.StatusSent)
	require.Equal(t, 2, job.AttemptCount)
	require.Equal(t, id, next.next(t).Key)
}

func TestDeliveryIsCancelledAtTheEndOfTheShutdownTimeout(t *testing.T) {
	t.Parallel()
	b := newBundle(t)
	returned := make(chan error, 1)
	c := newCourier(func(ctx context.Context, _ notifyq.Delivery) error {
		<-ctx.Done()
		returned <- context.Cause(ctx)
		return ctx.Err()
	})
	id := b.schedule()
	cfg := b.config(c)
	cfg.ShutdownTimeout = 50 * time.Millisecond
	w := b.start(cfg)
	c.next(t)
	require.ErrorIs(t, w.drain(), notifyq.ErrDrainTimeout)
	require.ErrorIs(t, <-returned, notifyq.ErrLeaseLost)
	require.Equal(t, notifyq.StatusProcessing, b.job(id).Status)
}

// The provider has returned, but the outcome is not committed yet.
func TestShutdownWaitsForOutcomesToBeWritten(t *testing.T) {
	t.Parallel()
	b := newBundle(t)
	c, results := held()
	id := b.schedule()
	cfg := b.config(c)
	cfg.ShutdownTimeout = 0 // pending writes still get two seconds
	w := b.start(cfg)
	c.next(t)
	tx, err := b.Pool.Begin(t.Context())
	require.NoError(t, err)
	_, err = tx.Exec(t.Context(), b.sql(`select from @notification_queue where id = $1 for update`), id)
	require.NoError(t, err)
	respondAll(t, results, 1, nil)
	b.awaitLock() // the record waits for the row
	w.cancel()
	b.logs.await(t, "worker.draining")
	require.NoError(t, tx.Rollback(t.Context()))
	require.NoError(t, w.drain())
	require.Equal(t, notifyq.StatusSent, b.job(id).Status)
}

func TestRunReturnsInTimeWhenOutcomesCannotBeWritten(t *testing.T) {
	t.Parallel()
	b := newBundle(t)
	fix := b.sabotage("notification_outcomes", "insert", "true", "53100")
	id := b.schedule()
	c := accepting()
	cfg := b.config(c)
	cfg.ShutdownTimeout = 50 * time.Millisecond
	w := b.start(cfg)
	b.logs.await(t, "worker.record_failed")
	err := w.drain()
	require.ErrorIs(t, err, notifyq.ErrDrainTimeout)
	require.ErrorContains(t, err, "1 outcomes not recorded")
	fix()
	b.expireLeases(id)
	b.run(c)
	b.await(id, notifyq.StatusSent)
	require.Equal(t, map[uuid.UUID]int{id: 2}, c.times(), "sent again, under the same key")
}

// An unresponsive database must not delay shutdown, although each call may take a quarter of the lease.
func TestRunReturnsInTimeFromAnUnresponsiveDatabase(t *testing.T) {
	t.Parallel()
	b := newBundle(t)
	c, results := held()
	id := b.schedule()
	cfg := b.config(c)
	cfg.ShutdownTimeout, cfg.Lease = 50*time.Millisecond, time.Hour
	w := b.start(cfg)
	c.next(t)
	tx, err := b.Pool.Begin(t.Context())
	require.NoError(t, err)
	_, err = tx.Exec(t.Context(), b.sql(`lock table @notification_queue in access exclusive mode`))
	require.NoError(t, err)
	respondAll(t, results, 1, nil)
	err = w.drain() // returns while the table is still locked
	require.NoError(t, tx.Rollback(t.Context()))
	require.ErrorIs(t, err, notifyq.ErrDrainTimeout)
	b.expireLeases(id)
	b.run(accepting())
	b.await(id, notifyq.StatusSent)
}

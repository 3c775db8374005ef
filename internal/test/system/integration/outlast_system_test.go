package integration

import (
	"context"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/google/uuid"
	"github.com/notifyq/notifyq"
	"github.com/notifyq/notifyq/internal/test/dbtest"
	"github.com/notifyq/notifyq/internal/test/level"
)

// outlasting configures a worker whose deliveries may take longer than its lease.
func (b *bundle) outlasting(p notifyq.Provider, id string, lease, timeout time.Duration) notifyq.WorkerConfig {
	cfg := b.config(p)
	cfg.ID, cfg.Lease = id, lease
	cfg.Providers["EMAIL"] = notifyq.ProviderConfig{Provider: p, Timeout: timeout}
	return cfg
}

// The lease cannot be renewed, so another worker will get the job. The call must end before that.
func TestSystemDeliveryIsCancelledBeforeUnrenewableLeaseExpires(t *testing.T) {
	level.Slow(t)
	t.Parallel()
	b := newBundle(t)
	proxy := dbtest.NewProxy(t, b.URL)
	id := b.schedule()
	type end struct{ cause, err error }
	ended := make(chan end, 1)
	c := newCourier(func(ctx context.Context, d notifyq.Delivery) error {
		<-ctx.Done()
		err := b.Pool.QueryRow(context.WithoutCancel(ctx), b.sql(`select from @notification_queue
			where id = $1 and locked_by = 'first' and leased_until > clock_timestamp()`), d.Key).Scan()
		ended <- end{context.Cause(ctx), err}
		return ctx.Err()
	})
	far := b.behind(proxy)
	worker, err := notifyq.NewWorker(far.Pool, dbtest.WithMargins(b.outlasting(c, "first", 4*time.Second, time.Minute)))
	require.NoError(t, err)
	first := far.startRun(worker.Run) // start rejects so short a lease
	c.next(t)
	lighten := proxy.Darken()
	defer lighten()
	second := accepting()
	b.start(b.outlasting(second, "second", renewableLease, patience))

	select {
	case e := <-ended:
		require.ErrorIs(t, e.cause, notifyq.ErrLeaseLost)
		require.NoError(t, e.err, "the lease is over, and another worker may have the job")
	case <-time.After(patience):
		require.FailNow(t, "it goes on")
	}
	b.logs.awaitJob(t, "job.cut_off", id)
	job := b.await(id, notifyq.StatusSent)
	require.Equal(t, 2, job.AttemptCount)
	require.Equal(t, 1, second.times()[id])
	lighten()
	require.NoError(t, first.stop())
	require.Equal(t, job, b.job(id), "the first worker's late result is ignored")
	require.Equal(t, 1, c.times()[id])
}

// A mail server may take ten minutes to acknowledge the final dot. A retry in that time would send the mail twice.
func TestSystemDeliveryThatOutlastsItsLeaseIsMadeOnce(t *testing.T) {
	t.Parallel()
	b := newBundle(t)
	ids := []uuid.UUID{b.schedule(), b.schedule(parked)}
	c, results := held()
	b.start(b.outlasting(c, "first", renewableLease, patience))
	for range ids {
		c.next(t)
	}
	second := accepting()
	b.start(b.outlasting(second, "second", renewableLease, patience)) // runs recovery continuously
	claimed := one[time.Time](b, `select min(locked_at) from @notification_queue`)
	require.Eventually(t, func() bool { return one[bool](b, `select now() > $1`, claimed.Add(5*renewableLease/2)) }, patience, poll)
	respondAll(t, results, len(ids), nil)
	for _, id := range ids {
		require.Equal(t, 1, b.await(id, notifyq.StatusSent).AttemptCount)
	}
	requireOnce(t, c, ids)
	require.Empty(t, second.all())
	require.Empty(t, b.logs.matching("jobs.recovered", nil))
}

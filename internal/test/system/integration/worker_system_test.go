package integration

import (
	"context"
	"errors"
	"fmt"
	"sync/atomic"
	"testing"
	"time"

	"github.com/google/uuid"
	"github.com/stretchr/testify/require"

	"github.com/notifyq/notifyq"
	"github.com/notifyq/notifyq/internal/test/dbtest"
)

// A row that commits behind the claim cursor must not wait until the backlog is drained.
func TestSystemJobBehindTheCursorIsFoundDuringABacklog(t *testing.T) {
	t.Parallel()
	b := newBundle(t)
	late := b.schedule(func(n *notifyq.Notification) { n.Delay = time.Hour })
	b.scheduleMany(10_000)
	var delivered atomic.Int64
	found := make(chan struct{})
	c := newCourier(func(ctx context.Context, d notifyq.Delivery) error {
		switch n := delivered.Add(1); {
		case d.Key == late:
			close(found)
		case n == 200:
			if _, err := b.Pool.Exec(ctx, b.sql(
				`update @notification_queue set next_attempt_at = now() - interval '1 hour' where id = $1`), late); err != nil {
				t.Error(err)
			}
		}
		time.Sleep(time.Millisecond)
		return nil
	})
	cfg := b.config(c)
	cfg.Concurrency, cfg.BatchSize = 2, 20
	b.start(cfg)
	select {
	case <-found:
	case <-time.After(patience):
		require.FailNow(t, "not found")
	}
	require.Less(t, delivered.Load(), int64(8000), "the backlog came first")
}

// Transaction IDs are finite and each adds a WAL record, so an idle worker must use none.
func TestSystemListeningWorkerTakesNoTransactionIDs(t *testing.T) {
	t.Parallel()
	server := dbtest.NewServer(t)
	b := bundleOn(t, server.New(t))
	next := func() string { return one[string](b, `select pg_snapshot_xmax(pg_current_snapshot())::text`) }
	cfg := b.config(accepting())
	cfg.RecordEvents = true
	worker, err := notifyq.NewWorker(b.Pool, dbtest.WithMargins(cfg))
	require.NoError(t, err)
	b.startRun(worker.Run)
	require.Eventually(t, func() bool { return worker.Stats().Listening && b.count(`@workers where not beats`) == 1 }, patience, poll)
	// A maintenance task stores RecordEvents once, possibly after the worker has registered.
	require.Eventually(t, func() bool { return b.count(`@worker_options`) == 1 }, patience, poll)
	before, polled := next(), worker.Stats().PolledAt
	require.Eventually(t, func() bool { return worker.Stats().PolledAt.Sub(polled) > 500*time.Millisecond }, patience, poll)
	require.Equal(t, before, next())
}

func TestSystemEndlessHighPriorityStarvesLowerPriorities(t *testing.T) {
	t.Parallel()
	b := newBundle(t)
	e := newEndless(b)
	w := b.start(e.config(0))
	<-e.highDone
	require.Zero(t, e.delivered[1].Load())
	require.Zero(t, e.delivered[2].Load())
	e.stopped.Store(true)
	require.NoError(t, w.stop())
}

func TestSystemLowPriorityShareDoesNotGrowWithTheChannels(t *testing.T) {
	t.Parallel()
	b := newBundle(t)
	const channels, each, looked = 5, 100, 200
	c := accepting()
	cfg := b.config(c)
	cfg.Concurrency = 5
	cfg.BatchSize = 20
	cfg.LowPriorityShare = 0.1
	for i := range channels {
		channel := notifyq.Channel(fmt.Sprintf("C%d", i))
		cfg.Providers[channel] = cfg.Providers["EMAIL"]
		b.scheduleMany(each, onChannel(channel), withPriority(notifyq.PriorityHigh))
		b.scheduleMany(each, onChannel(channel), withPriority(notifyq.PriorityLow))
	}
	b.start(cfg)
	b.awaitCount(notifyq.StatusSent, 2*channels*each)
	early := make([]uuid.UUID, 0, looked)
	for _, d := range c.all()[:looked] {
		early = append(early, d.Key)
	}
	low := one[int](b, `select count(*)::int from @notifications where priority = 1 and id = any($1)`, early)
	require.LessOrEqual(t, low, looked/5, "a tenth was set aside")
	require.Positive(t, low)
}

// End to end: late attempts wait no longer than the cap, and two jobs that fail together are not retried together.
func TestSystemBackoffOfLateAttemptsIsCapped(t *testing.T) {
	t.Parallel()
	b := newBundle(t)
	ids := b.scheduleMany(9, withAttempts(1000), func(n *notifyq.Notification) { n.Delay = time.Hour })
	for i, attempts := range []int{29, 32, 33, 61, 62, 63, 99, 998, 998} {
		b.exec(`insert into @notification_attempts (id, redrive_count, number, started_at, ended_at, class, worker)
			select $1, 0, g, now(), now(), 'transient', 'w' from generate_series(1, $2) g`, ids[i], attempts)
		b.exec(`update @notification_queue set attempt_count = $2, first_attempt_at = now(), next_attempt_at = now() where id = $1`,
			ids[i], attempts)
	}
	cfg := b.config(failing(errors.New("busy")))
	cfg.Retry = notifyq.RetryPolicy{BaseDelay: time.Second, MaxDelay: 5 * time.Minute}
	b.start(cfg)
	waits := make(map[time.Duration]bool)
	for _, id := range ids {
		job := b.awaitJob(id, func(j notifyq.Job) bool { return j.LastError == "busy" })
		require.Equal(t, notifyq.StatusPending, job.Status)
		wait := job.NextAttemptAt.Sub(job.UpdatedAt)
		require.GreaterOrEqual(t, wait, 150*time.Second)
		require.LessOrEqual(t, wait, 300*time.Second)
		waits[wait] = true
	}
	require.Len(t, waits, len(ids), "every wait is another one")
}

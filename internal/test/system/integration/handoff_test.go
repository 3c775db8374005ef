package integration

import (
	"context"
	"slices"
	"sync/atomic"
	"testing"
	"time"

	"github.com/google/uuid"
	"github.com/stretchr/testify/require"

	"github.com/notifyq/notifyq"
	"github.com/notifyq/notifyq/internal/test/dbtest"
)

// startIdle is like start, but waits for the worker's first poll.
func (b *bundle) startIdle(cfg notifyq.WorkerConfig) *runningWorker {
	b.t.Helper()
	worker, err := notifyq.NewWorker(b.Pool, dbtest.WithMargins(cfg))
	require.NoError(b.t, err)
	w := b.startRun(worker.Run)
	require.Eventually(b.t, func() bool { return !worker.Stats().PolledAt.IsZero() }, patience, poll)
	return w
}

// takes starts a worker that polls only once, and waits until it accepts handoffs from the client.
func (b *bundle) takes(c *courier, edit ...func(*notifyq.WorkerConfig)) *runningWorker {
	b.t.Helper()
	cfg := b.config(c)
	cfg.PollInterval, cfg.PollOnly = time.Hour, true
	for _, e := range edit {
		e(&cfg)
	}
	w := b.startIdle(cfg) // a poll that finds a job causes more polls, which leave no room for a handoff
	for began := time.Now(); ; {
		someone := func(n *notifyq.Notification) { n.Recipient = n.IdempotencyKey + "@example.test" }
		if c.took(b.await(b.schedule(someone), notifyq.StatusSent)) {
			return w
		}
		require.Less(b.t, time.Since(began), patience)
	}
}

// took reports whether a job's first attempt began in the statement that stored it.
func (c *courier) took(job notifyq.Job) bool {
	c.mu.Lock()
	defer c.mu.Unlock()
	return slices.ContainsFunc(c.calls, func(d notifyq.Delivery) bool {
		return d.Key == job.ID && d.FirstAttemptAt.Equal(job.CreatedAt)
	})
}

func TestScheduledJobsAreHandedToAWorkerOfTheProcess(t *testing.T) {
	t.Parallel()
	b := newBundle(t)
	c := accepting()
	b.takes(c, func(cfg *notifyq.WorkerConfig) { cfg.RecordEvents = true })
	many := b.scheduleMany(50)
	for _, id := range many {
		job := b.await(id, notifyq.StatusSent)
		require.Equal(t, 1, job.AttemptCount)
		require.True(t, c.took(job))
	}
	n := one[int](b, `select count(*)::int from @notifications`)
	require.Len(t, c.times(), n)
	require.Equal(t, n, one[int](b, `select count(*)::int from @outbox_events`))
}

func TestHandoffSkipsJobsThatCannotStart(t *testing.T) {
	t.Parallel()
	b := newBundle(t)
	c := accepting()
	b.takes(c, func(cfg *notifyq.WorkerConfig) { cfg.RateLimits = []notifyq.RateLimit{{Max: 1, Window: time.Hour}} })
	delivered := len(c.times())
	pending := func(id uuid.UUID) {
		job := b.job(id)
		require.Equal(t, notifyq.StatusPending, job.Status)
		require.Zero(t, job.AttemptCount)
	}
	pending(b.schedule(func(n *notifyq.Notification) { n.SendAt = time.Now().Add(30 * time.Second) }))
	pending(b.schedule(func(n *notifyq.Notification) { n.Delay = time.Hour }))
	pending(b.schedule(onChannel(notifyq.ChannelSMS)))

	err := b.client.PauseChannel(t.Context(), notifyq.ChannelEmail, notifyq.Operation{})
	require.NoError(t, err)
	paused := b.schedule()
	pending(paused)
	err = b.client.ResumeChannel(t.Context(), notifyq.ChannelEmail, notifyq.Operation{})
	require.NoError(t, err)
	b.await(paused, notifyq.StatusSent)

	twice := b.scheduleMany(2, func(n *notifyq.Notification) { n.Recipient = "twice@example.test" })
	b.awaitCount(notifyq.StatusSent, delivered+2)
	requireDeferred := func() bool {
		first, second := b.job(twice[0]), b.job(twice[1])
		return first.AttemptCount+second.AttemptCount == 1
	}
	require.Eventually(t, requireDeferred, patience, poll)
	require.Len(t, c.times(), delivered+2)
}

// Another process may have a free slot.
func TestNothingIsHandedToAFullWorker(t *testing.T) {
	t.Parallel()
	b := newBundle(t)
	var hold atomic.Bool
	release := make(chan struct{})
	c := newCourier(func(context.Context, notifyq.Delivery) error {
		if hold.Load() {
			<-release
		}
		return nil
	})
	b.takes(c, func(cfg *notifyq.WorkerConfig) { cfg.Concurrency, cfg.BatchSize = 1, 1 })
	hold.Store(true)
	running := b.schedule()
	b.await(running, notifyq.StatusProcessing)
	next := b.schedule()
	require.Equal(t, notifyq.StatusPending, b.job(next).Status)
	close(release)
	b.await(next, notifyq.StatusSent)
	require.False(t, c.took(b.job(next)))
}

// The worker could not record the outcome of a job that is stored elsewhere.
func TestJobsOfAnotherPoolAreNotHandedOver(t *testing.T) {
	t.Parallel()
	b := newBundle(t)
	other := b.through(b.newPool(with("application_name", "other")))
	c := accepting()
	cfg := b.config(c)
	cfg.Client = other.client
	b.start(cfg)
	for range 20 {
		require.False(t, c.took(other.await(other.schedule(), notifyq.StatusSent)))
	}
}

// A stopping worker waits for a handoff in progress and releases the job.
func TestShutdownReleasesJobsDuringHandoff(t *testing.T) {
	t.Parallel()
	b := newBundle(t)
	w := b.takes(accepting())
	tx, err := b.Pool.Begin(t.Context())
	require.NoError(t, err)
	defer func() { _ = tx.Rollback(context.Background()) }()
	n := email("held")
	_, err = b.client.ScheduleTx(t.Context(), tx, n)
	require.NoError(t, err)
	var id uuid.UUID
	scheduled := make(chan error, 1)
	go func() {
		s, err := b.client.Schedule(context.WithoutCancel(t.Context()), n)
		id = s.ID
		scheduled <- err
	}()
	b.awaitWaiterOf(tx.Conn().PgConn().PID())
	w.cancel()
	b.logs.await(t, "worker.draining")
	require.NoError(t, tx.Rollback(t.Context()))
	require.NoError(t, <-scheduled)
	require.NoError(t, w.stop())
	job := b.job(id)
	require.Equal(t, notifyq.StatusPending, job.Status)
	require.Zero(t, job.AttemptCount)
}

// awaitWaiterOf waits until a session is blocked by the backend with this pid.
func (b *bundle) awaitWaiterOf(pid uint32) {
	b.t.Helper()
	require.Eventually(b.t, func() bool {
		return one[bool](b, `select exists (select from pg_stat_activity
			where $1::int = any(pg_blocking_pids(pid)) and wait_event <> 'virtualxid')`, pid)
	}, patience, poll)
}

// The commit succeeds but its response is lost. The caller gets an error, and no worker knows of the claim.
func TestJobWhoseHandoffWasLostDoesNotWaitForItsLease(t *testing.T) {
	t.Parallel()
	b := newBundle(t)
	proxy := dbtest.NewProxy(t, b.URL)
	victim := b.behind(proxy)
	c := accepting()
	victim.takes(c)

	proxy.LoseAnswer("the lost one")
	n := email("the lost one")
	_, err := victim.client.Schedule(t.Context(), n)
	require.Error(t, err)
	again, err := victim.client.Schedule(t.Context(), n)
	require.NoError(t, err)
	require.True(t, again.Replayed)
	require.Equal(t, 1, b.await(again.ID, notifyq.StatusSent).AttemptCount)
	b.logs.await(t, "jobs.disclaimed")
	calls := 0
	for _, d := range c.calls {
		if d.Key == again.ID {
			calls++
		}
	}
	require.Equal(t, 1, calls)
}

package integration

import (
	"errors"
	"sync/atomic"
	"testing"
	"time"

	"github.com/google/uuid"
	"github.com/stretchr/testify/require"

	"github.com/notifyq/notifyq"
	"github.com/notifyq/notifyq/internal/engine/testmode"
)

// A wrong password on one machine is not an outage.
func TestSystemWorkerThatFailsAloneStopsNoOther(t *testing.T) {
	t.Parallel()
	b := newBundle(t)
	broken, fine := newGateway(), newGateway()
	fine.back.Store(true)
	b.start(b.config(fine))
	b.await(b.schedule(patiently), notifyq.StatusSent)
	b.start(b.config(broken))
	for len(b.logs.matching("provider.doubted", nil)) == 0 {
		b.await(b.schedule(patiently), notifyq.StatusSent)
	}
	calls, began := broken.calls.Load(), time.Now()
	for range 200 {
		b.await(b.schedule(patiently), notifyq.StatusSent)
	}
	probes := int64(time.Since(began) / time.Second) // a busy machine takes longer, and so probes more often
	require.LessOrEqual(t, broken.calls.Load(), calls+max(10, 5+probes), "only probes and calls in flight")
	require.Empty(t, b.logs.matching("provider.stopped", nil))
}

// The provider may reject just the jobs at the head of the queue, so probes use other jobs too.
func TestSystemRefusedUrgentJobsDoNotBlockOthers(t *testing.T) {
	t.Parallel()
	b := newBundle(t)
	refused := make(map[uuid.UUID]bool)
	for _, id := range b.scheduleMany(5, patiently, func(n *notifyq.Notification) { n.Priority = notifyq.PriorityHigh }) {
		refused[id] = true
	}
	ids := b.scheduleMany(200, patiently)
	cfg := b.config(provider(func(d notifyq.Delivery) error {
		if refused[d.Key] {
			return notifyq.Misconfigured(errors.New("403"))
		}
		return nil
	}))
	cfg.Concurrency, cfg.BatchSize = 2, 4
	b.start(cfg)
	b.awaitCount(notifyq.StatusSent, len(ids))
	b.awaitCount(notifyq.StatusFailed, len(refused))
}

// Jobs that have often failed before are not blamed when the account runs out of credit.
func TestSystemBrokenProviderAccountFailsNoNotification(t *testing.T) {
	t.Parallel()
	b := newBundle(t)
	b.scheduleMany(1000, patiently)
	b.exec(`update @notification_queue set attempt_count = 8, tried_since = now() - interval '5 hours', first_attempt_at = now()`)
	b.exec(`insert into @notification_attempts (id, redrive_count, number, started_at, ended_at, class, worker)
	        select id, 0, n, now(), now(), 'transient', 'w' from @notification_queue, generate_series(1, 8) n`)
	var calls atomic.Int64
	cfg := b.config(provider(func(notifyq.Delivery) error {
		time.Sleep(time.Millisecond)
		if calls.Add(1) <= 100 {
			return nil
		}
		return notifyq.Misconfigured(errors.New("402"))
	}))
	cfg.Retry = notifyq.RetryPolicy{} // otherwise they are rejected six times in the second before the circuit opens
	b.start(cfg)
	require.Eventually(t, func() bool { return calls.Load() > 130 && b.count(`@notification_queue where status = 1`) == 0 }, patience, poll)
	require.Zero(t, b.count(`@notification_outcomes where status <> 2`))
}

// During an outage, every call is a probe that the database granted to one worker, and no job is lost.
func TestSystemWorkersTakeTurnsAtProbingAnUnavailableProvider(t *testing.T) {
	t.Parallel()
	b := newBundle(t)
	g := newGateway()
	ids := b.scheduleMany(300, patiently)
	const workers = 3
	for range workers {
		cfg := b.config(g)
		tune(&cfg, func(o *testmode.Options) { o.Cooldown = 200 * time.Millisecond })
		b.start(cfg)
	}
	require.Eventually(t, func() bool {
		return len(b.logs.matching("provider.stopped", nil)) >= workers && b.count(`@notification_queue where status = 1`) == 0
	}, patience, poll)
	granted := func() int64 { return one[int64](b, `select sum(probes) from @holds`) }
	grants, calls := granted(), g.calls.Load()
	require.Eventually(t, func() bool { return g.calls.Load() > calls }, patience, poll)
	require.LessOrEqual(t, g.calls.Load()-calls, granted()-grants+workers)
	g.back.Store(true)
	b.awaitCount(notifyq.StatusSent, len(ids))
	require.EqualValues(t, b.count(`@notification_attempts`)+len(ids), g.calls.Load(), "every call counts")
	require.Eventually(t, func() bool { return b.count(`@channel_states where doubted_at is not null`) == 0 }, patience, poll)
}

package integration

import (
	"context"
	"sync/atomic"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/notifyq/notifyq"
)

// Hanging sends hold only their own permits. The other permits are reused without waiting for a poll.
func TestHangingSendsDoNotSlowOtherSlots(t *testing.T) {
	t.Parallel()
	b := newBundle(t)
	hanging := b.publish(7, withTopic("hang"))
	quick := b.publish(200)
	release := make(chan struct{})
	p := newPost(func(ctx context.Context, e notifyq.Event) error {
		if e.Topic == "hang" {
			<-release
		}
		return nil
	})
	b.relay(p, func(cfg *notifyq.RelayConfig) { cfg.PollInterval, cfg.PollOnly = time.Hour, true })
	b.awaitPublished(quick...)
	close(release)
	b.awaitPublished(hanging...)
}

// A receiver with fewer permits than the relay is kept busy, and deferred events are retried in time.
func TestReceiverWithFewSlotsIsKeptBusy(t *testing.T) {
	t.Parallel()
	b := newBundle(t)
	ids := b.publish(100, withTopic("narrow"))
	p := newPost(func(context.Context, notifyq.Event) error {
		time.Sleep(5 * time.Millisecond) // the duration of a send
		return nil
	})
	b.relay(hub{p, func(e notifyq.Event) notifyq.Endpoint {
		if e.Topic == "" {
			return notifyq.Endpoint{}
		}
		return notifyq.Endpoint{Name: e.Topic, Concurrency: 2}
	}}, func(cfg *notifyq.RelayConfig) {
		cfg.PollInterval = time.Hour
		cfg.PollOnly = true
		cfg.Concurrency = 50
	})
	b.awaitPublished(ids...)
}

// A lock on one event's row does not block other events.
func TestLockedEventDoesNotBlockOthers(t *testing.T) {
	t.Parallel()
	b := newBundle(t)
	ids := b.publish(40)
	p, results := heldBack()
	b.relay(p)
	first := b.next(p).ID
	tx, err := b.Pool.Begin(t.Context())
	require.NoError(t, err)
	_, err = tx.Exec(t.Context(), b.sql(`select from @outbox_events where id = $1 for update`), first)
	require.NoError(t, err)
	respondAll(t, results, len(ids), nil)
	require.Eventually(t, func() bool {
		return one[int](b, `select count(*)::int from @outbox_events where published_at is null`) == 1
	}, patience, poll)
	require.NoError(t, tx.Rollback(t.Context()))
	b.awaitPublished(first)
	require.Equal(t, len(ids), p.count())
}

// The same for a job.
func TestLockedJobDoesNotBlockOthers(t *testing.T) {
	t.Parallel()
	b := newBundle(t)
	c, results := held()
	cfg := b.config(c)
	cfg.Concurrency = 10
	ids := b.scheduleMany(10)
	b.start(cfg)
	for range ids {
		c.next(t)
	}
	release := b.blockRecords(ids[0])
	respondAll(t, results, len(ids), nil)
	b.awaitCount(notifyq.StatusSent, len(ids)-1)
	release()
	b.awaitCount(notifyq.StatusSent, len(ids))
}

// An event that crashes its relay never has a result, but still runs out of attempts.
func TestEventWhoseLastLeaseExpiredIsParkedUnsent(t *testing.T) {
	t.Parallel()
	b := newBundle(t)
	id := b.publish(1)[0]
	b.exec(`update @outbox_events set failure_count = 1, last_error = 'before', claim_token = gen_random_uuid(), locked_by = 'dead' where id = $1`, id)
	p := acknowledging()
	b.relay(p, func(cfg *notifyq.RelayConfig) { cfg.MaxAttempts = 2 })
	e := b.awaitEvent(id, func(e eventRow) bool { return e.Parked })
	require.Equal(t, "exhausted", e.Reason)
	require.Equal(t, 2, e.Failures)
	require.NotEmpty(t, e.LastError)
	require.Zero(t, p.count())
}

// The success of a send from before an outage does not show that the outage is over.
func TestOldResponsesDoNotEndThePause(t *testing.T) {
	t.Parallel()
	b := newBundle(t)
	old := b.publish(3, withTopic("old"))
	fail := make(chan struct{})
	p := newPost(func(_ context.Context, e notifyq.Event) error {
		if e.Topic == "old" && e.Attempt == 1 {
			<-fail
			return notifyq.Rejected(errSend)
		}
		return nil
	})
	var down atomic.Bool
	p.begin = func(_ context.Context, e notifyq.Event) error {
		first := e.Topic == "old" && e.Attempt == 1 // it may begin only now
		if down.Load() && !first {
			return notifyq.Unavailable(errSend)
		}
		return nil
	}
	b.relay(p)
	for range old {
		b.next(p)
	}
	down.Store(true)
	b.publish(1)
	b.logs.await(t, "relay.publisher_unavailable")
	close(fail)
	for _, id := range old {
		b.awaitEvent(id, func(e eventRow) bool { return e.Failures == 1 })
	}
	require.Empty(t, b.logs.matching("relay.publisher_available", nil))
	down.Store(false)
	b.awaitPublished(old...)
	b.logs.await(t, "relay.publisher_available")
}

// A publisher that never returns costs a bounded number of goroutines, after which the relay stops claiming.
func TestHungPublisherCostsABoundedNumberOfSends(t *testing.T) {
	t.Parallel()
	b := newBundle(t)
	b.publish(100)
	free := make(chan struct{})
	p := newPost(func(context.Context, notifyq.Event) error {
		<-free
		return nil
	})
	b.relay(p, func(cfg *notifyq.RelayConfig) {
		cfg.Concurrency = 5
		cfg.Timeout = 10 * time.Millisecond
		cfg.ShutdownTimeout = 10 * time.Millisecond
		cfg.Retry = notifyq.RetryPolicy{BaseDelay: time.Millisecond, MaxDelay: time.Millisecond}
	}).asked = true
	require.Eventually(t, func() bool { return p.count() >= 10 }, patience, poll)
	more := b.publish(1)
	b.client.Wake()
	require.Never(t, func() bool { return p.count() > 14 }, 2*time.Second, poll) // a hung send is abandoned after a second
	close(free)
	b.awaitPublished(more...)
}

// Relays with an old and a new configuration run side by side. Each has its own address and endpoint state.
func TestTwoAddressesOfOneReceiverDoNotDisturbEachOther(t *testing.T) {
	t.Parallel()
	b := newBundle(t)
	old := newPost(func(context.Context, notifyq.Event) error { return notifyq.Gone(errSend) })
	first := b.relay(at(old, notifyq.Endpoint{Name: "shop", Target: "old"}))
	ids := b.publish(5)
	b.logs.await(t, "endpoint.disabled")
	for _, id := range ids {
		b.awaitEvent(id, func(e eventRow) bool { return e.Parked })
	}
	p := acknowledging()
	b.relay(at(p, notifyq.Endpoint{Name: "shop", Target: "new"}))
	require.Eventually(t, func() bool {
		list, err := b.client.Endpoints(t.Context())
		return err == nil && len(list) == 1 && list[0].DisabledAt.IsZero()
	}, patience, poll, "the newer one is shown")
	require.NoError(t, first.stop())
	n, err := b.client.EnableEndpoint(t.Context(), notifyq.EnableParams{Name: "shop"})
	require.NoError(t, err)
	require.LessOrEqual(t, n, len(ids))
	b.awaitPublished(append(ids, b.publish(1)...)...)
}

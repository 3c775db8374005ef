package integration

import (
	"context"
	"fmt"
	"slices"
	"sync/atomic"
	"testing"
	"time"

	"github.com/google/uuid"
	"github.com/stretchr/testify/require"

	"github.com/notifyq/notifyq"
)

func TestHigherPriorityGoesFirst(t *testing.T) {
	t.Parallel()
	b := newBundle(t)
	low := b.scheduleMany(15, withPriority(notifyq.PriorityLow))
	normal := b.scheduleMany(15)
	high := b.scheduleMany(15, withPriority(notifyq.PriorityHigh))
	c := accepting()
	cfg := b.config(c)
	cfg.Concurrency, cfg.BatchSize = 1, 10
	b.start(cfg)
	b.awaitCount(notifyq.StatusSent, 45)
	var got []uuid.UUID
	for _, d := range c.all() {
		got = append(got, d.Key)
	}
	require.Equal(t, append(append(high, normal...), low...), got, "and among equals the one that was due first")
}

// A job recovered from a crashed worker keeps its priority.
func TestRecoveredHighPriorityGoesBeforeFreshLow(t *testing.T) {
	t.Parallel()
	b := newBundle(t)
	high := b.scheduleMany(5, withPriority(notifyq.PriorityHigh))
	b.crash(5)
	b.scheduleMany(200, withPriority(notifyq.PriorityLow))
	b.expireLeases(high...)
	_, err := b.store.Recover(t.Context(), b.Pool, 100, false)
	require.NoError(t, err)
	c, results := held()
	cfg := b.config(c)
	cfg.Concurrency = 5
	cfg.BatchSize = 5
	cfg.DisableHighPrioritySlot = true
	b.start(cfg)
	var first []uuid.UUID
	for range 5 {
		first = append(first, c.next(t).Key)
	}
	require.ElementsMatch(t, high, first)
	close(results)
}

// endless keeps 200 HIGH jobs due at any time and counts what is delivered of each priority.
type endless struct {
	b         *bundle
	lower     atomic.Int64 // LOW and NORMAL deliveries
	delivered [4]atomic.Int64
	lowDone   chan struct{} // closed when every LOW and NORMAL job is delivered
	highDone  chan struct{} // closed when enough HIGH are
	stopped   atomic.Bool
}

const enoughHigh = 600

func newEndless(b *bundle) *endless {
	b.scheduleMany(3, withPriority(notifyq.PriorityLow), withPayload("1"))
	b.scheduleMany(3, withPriority(notifyq.PriorityNormal), withPayload("2"))
	b.scheduleMany(200, withPriority(notifyq.PriorityHigh), withPayload("3"))
	return &endless{b: b, lowDone: make(chan struct{}), highDone: make(chan struct{})}
}

func withPayload(json string) func(*notifyq.Notification) {
	return func(n *notifyq.Notification) { n.Payload = []byte(json) }
}

// Deliver implements Provider.
func (e *endless) Deliver(ctx context.Context, d notifyq.Delivery) (notifyq.Receipt, error) {
	priority := d.Payload[0] - '0'
	n := e.delivered[priority].Add(1)
	if priority < 3 {
		if e.lower.Add(1) == 6 {
			close(e.lowDone)
		}
		return notifyq.Receipt{}, nil
	}
	if n == enoughHigh {
		close(e.highDone)
	}
	if !e.stopped.Load() {
		_, err := e.b.client.Schedule(ctx, notifyq.Notification{
			IdempotencyKey: fmt.Sprintf("endless-%d", n), Recipient: "u@example.test", Channel: "EMAIL",
			Payload: []byte("3"), Priority: notifyq.PriorityHigh,
		})
		return notifyq.Receipt{}, err
	}
	return notifyq.Receipt{}, nil
}

func (e *endless) config(share float64) notifyq.WorkerConfig {
	cfg := e.b.config(e)
	cfg.Concurrency = 4
	cfg.BatchSize = 20
	cfg.LowPriorityShare = share
	return cfg
}

func TestLowPrioritySharePreventsStarvation(t *testing.T) {
	t.Parallel()
	b := newBundle(t)
	e := newEndless(b)
	w := b.start(e.config(0.1))
	select {
	case <-e.lowDone:
	case <-e.highDone:
		t.Error("not moved, or far too slowly")
	}
	e.stopped.Store(true)
	require.NoError(t, w.stop())
}

func TestHangingProviderBlocksOnlyItsChannel(t *testing.T) {
	t.Parallel()
	b := newBundle(t)
	sms, results := held()
	email := accepting()
	cfg := b.config(email)
	cfg.Concurrency, cfg.BatchSize = 4, 20
	cfg.Providers["SMS"] = notifyq.ProviderConfig{Provider: sms, Timeout: patience}
	b.scheduleMany(100, onChannel("SMS"), withPriority(notifyq.PriorityHigh))
	b.start(cfg)
	for range 3 {
		sms.next(t)
	}
	emails := b.scheduleMany(100, withPriority(notifyq.PriorityLow))
	b.awaitCount(notifyq.StatusSent, len(emails))
	requireOnce(t, email, emails)
	require.Len(t, sms.all(), 3)
	close(results)
	b.awaitCount(notifyq.StatusSent, len(emails)+100)
}

func TestPausedChannelIsNotClaimedUntilItResumes(t *testing.T) {
	t.Parallel()
	b := newBundle(t)
	sms, results := held()
	cfg := b.config(accepting())
	cfg.Providers["SMS"] = notifyq.ProviderConfig{Provider: sms, Timeout: patience}
	running := b.schedule(onChannel("SMS"))
	b.start(cfg)
	sms.next(t)
	require.NoError(t, b.client.PauseChannel(t.Context(), "SMS", notifyq.Operation{Actor: "a"}))
	paused := b.schedule(onChannel("SMS"))
	b.await(b.schedule(), notifyq.StatusSent)
	b.await(b.schedule(), notifyq.StatusSent)
	require.Equal(t, notifyq.StatusPending, b.job(paused).Status)
	respondAll(t, results, 1, nil)
	b.await(running, notifyq.StatusSent) // jobs already claimed continue
	require.Equal(t, notifyq.StatusPending, b.job(paused).Status)
	require.NoError(t, b.client.ResumeChannel(t.Context(), "SMS", notifyq.Operation{Actor: "a"}))
	sms.next(t)
	respondAll(t, results, 1, nil)
	b.await(paused, notifyq.StatusSent)
}

// Each channel has a reserved share that two hanging channels cannot take, whatever their jobs' priorities.
func TestHangingChannelsCannotTakeSlotsReservedForOthers(t *testing.T) {
	t.Parallel()
	b := newBundle(t)
	stuck, results := held()
	email := accepting()
	cfg := b.config(email)
	cfg.Concurrency, cfg.BatchSize = 4, 20
	for _, channel := range []notifyq.Channel{"SMS", "PUSH"} {
		cfg.Providers[channel] = notifyq.ProviderConfig{Provider: stuck, Timeout: patience}
		for _, p := range []notifyq.Priority{notifyq.PriorityLow, notifyq.PriorityNormal, notifyq.PriorityHigh} {
			b.scheduleMany(50, onChannel(channel), withPriority(p))
		}
	}
	b.start(cfg)
	for range 3 {
		stuck.next(t)
	}
	emails := b.scheduleMany(50, withPriority(notifyq.PriorityLow))
	b.awaitCount(notifyq.StatusSent, len(emails))
	requireOnce(t, email, emails)
	require.Len(t, stuck.all(), 3)
	close(results)
	b.awaitCount(notifyq.StatusSent, len(emails)+300)
}

// An urgent job does not have to wait until half of a slow batch is done.
func TestUrgentJobNeedNotWaitForHalfABatch(t *testing.T) {
	t.Parallel()
	b := newBundle(t)
	scheduled, resume := context.WithCancel(t.Context())
	defer resume()
	c := newCourier(func(context.Context, notifyq.Delivery) error {
		<-scheduled.Done() // only calls that overtake the urgent job count
		<-time.After(10 * time.Millisecond)
		return nil
	})
	cfg := b.config(c)
	cfg.Concurrency = 1
	cfg.BatchSize = 200
	cfg.PollInterval = 10 * time.Millisecond
	b.scheduleMany(300)
	b.start(cfg)
	c.next(t)
	urgent := b.schedule(withPriority(notifyq.PriorityHigh))
	resume()
	b.await(urgent, notifyq.StatusSent)
	require.Less(t, 1+slices.IndexFunc(c.all(), func(d notifyq.Delivery) bool { return d.Key == urgent }), 80)
}

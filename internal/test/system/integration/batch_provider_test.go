package integration

import (
	"context"
	"runtime"
	"strconv"
	"sync/atomic"
	"testing"
	"time"

	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"

	"github.com/notifyq/notifyq"
)

// batcher sends first attempts in batches of up to ten. Its single calls succeed.
type batcher func(ctx context.Context, batch []notifyq.Delivery) []notifyq.DeliveryResult

func (batcher) MaxBatch() int                    { return 10 }
func (batcher) CanBatch(d notifyq.Delivery) bool { return d.Attempt == 1 }

func (batcher) Deliver(_ context.Context, d notifyq.Delivery) (notifyq.Receipt, error) {
	return notifyq.Receipt{ProviderID: d.Recipient}, nil
}

func (f batcher) DeliverBatch(ctx context.Context, batch []notifyq.Delivery) []notifyq.DeliveryResult {
	return f(ctx, batch)
}

// numbered spreads jobs over the given number of recipients.
func numbered(recipients int) func(*notifyq.Notification) {
	i := 0
	return func(n *notifyq.Notification) {
		n.Recipient = strconv.Itoa(i%recipients) + "@example.com"
		i++
	}
}

func TestEachJobOfABatchGetsItsOwnResult(t *testing.T) {
	t.Parallel()
	b := newBundle(t)
	expiry := time.Now().Add(time.Hour)
	ids := b.scheduleMany(30, numbered(30), func(n *notifyq.Notification) { n.ExpiresAt, n.Priority = expiry, notifyq.PriorityLow })
	var calls atomic.Int32
	b.start(b.config(batcher(func(_ context.Context, batch []notifyq.Delivery) (results []notifyq.DeliveryResult) {
		calls.Add(1)
		for _, d := range batch {
			assert.Equal(t, notifyq.PriorityLow, d.Priority)
			assert.WithinDuration(t, expiry, d.ExpiresAt, time.Minute)
			results = append(results, notifyq.DeliveryResult{
				Receipt: notifyq.Receipt{ProviderID: d.Recipient, Warning: map[string]string{"2@example.com": "cc refused"}[d.Recipient]},
				Err:     map[string]error{"0@example.com": notifyq.Permanent(errNo), "1@example.com": errNo}[d.Recipient],
			})
		}
		return results
	})))
	b.await(ids[0], notifyq.StatusFailed)
	for _, id := range ids[1:] {
		job := b.await(id, notifyq.StatusSent)
		require.Equal(t, job.Recipient, job.ProviderID)
		require.Equal(t, id == ids[1], job.AttemptCount == 2)
		require.Equal(t, id == ids[2], job.Warning == "cc refused")
	}
	b.await(b.schedule(), notifyq.StatusSent)
	require.EqualValues(t, 3, calls.Load(), "a single job does not wait for a batch")
}

func TestBatchesKeepRecipientLimitsExact(t *testing.T) {
	t.Parallel()
	b := newBundle(t)
	b.scheduleMany(60, numbered(7))
	cfg := b.routed(failover(notifyq.ProviderConfig{Name: "a", Provider: batcher(func(_ context.Context, batch []notifyq.Delivery) []notifyq.DeliveryResult {
		return make([]notifyq.DeliveryResult, len(batch))
	})}))
	cfg.RateLimits = []notifyq.RateLimit{{Max: 2, Window: time.Hour}}
	b.start(cfg)
	require.Eventually(t, func() bool {
		return b.count("@notification_queue where next_attempt_at < now() + interval '30 minutes'") == 0
	}, time.Minute, 10*time.Millisecond)
	require.Equal(t, 14, b.count("@notification_outcomes"))
}

func TestBrokenBatchCallLeavesEveryOutcomeUnknown(t *testing.T) {
	t.Parallel()
	for name, fault := range map[string]func(t *testing.T){
		"panic":           func(*testing.T) { panic("oh") },
		"exit":            func(*testing.T) { runtime.Goexit() },
		"too few results": func(*testing.T) {},
		"hang":            func(t *testing.T) { <-t.Context().Done() },
	} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			b := newBundle(t)
			ids := b.scheduleMany(8, numbered(8), parked)
			p := batcher(func(context.Context, []notifyq.Delivery) []notifyq.DeliveryResult {
				fault(t)
				return make([]notifyq.DeliveryResult, 1)
			})
			cfg := b.config(p)
			cfg.Providers["EMAIL"] = notifyq.ProviderConfig{Provider: p, Timeout: 100 * time.Millisecond, Concurrency: 1}
			b.start(cfg)
			for _, id := range ids {
				require.Equal(t, notifyq.ReasonAmbiguous, b.await(id, notifyq.StatusDeadLettered).Reason)
			}
			b.await(b.schedule(), notifyq.StatusSent) // the slot is free again
		})
	}
}

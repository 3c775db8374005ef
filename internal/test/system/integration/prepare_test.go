package integration

import (
	"context"
	"fmt"
	"runtime"
	"sync/atomic"
	"testing"
	"time"

	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"

	"github.com/notifyq/notifyq"
	"github.com/notifyq/notifyq/notifyqtype"
)

// echoPayload returns the payload as the provider's message id.
var echoPayload = notifyq.ProviderFunc(func(_ context.Context, d notifyq.Delivery) (notifyq.Receipt, error) {
	return notifyq.Receipt{ProviderID: string(d.Payload)}, nil
})

func TestPrepareRendersClaimedAndHandedOffJobs(t *testing.T) {
	t.Parallel()
	b := newBundle(t)
	cfg := b.config(echoPayload)
	cfg.Client, cfg.Prepare = b.client, func(_ context.Context, d *notifyq.Delivery) error {
		d.Payload = fmt.Appendf(nil, "[%q,%q,%q]", d.Group, d.Category, d.TimeZone)
		return nil
	}
	b.start(cfg)
	job := b.await(b.schedule(func(n *notifyq.Notification) {
		n.Group = "a b"
		n.Category = "news"
		n.TimeZone = "Asia/Tokyo"
	}), notifyq.StatusSent)
	require.JSONEq(t, `["a b","news","Asia/Tokyo"]`, job.ProviderID)
	require.Equal(t, []string{"a b", "news", "Asia/Tokyo"}, []string{job.Group, job.Category, job.TimeZone})
	for range 5 {
		require.JSONEq(t, `["","",""]`, b.await(b.schedule(), notifyq.StatusSent).ProviderID)
	}
}

func TestSnoozeAndSkipUseNoAttemptSlotOrRetryTime(t *testing.T) {
	t.Parallel()
	b := newBundle(t)
	in := func(group string) func(*notifyq.Notification) {
		return func(n *notifyq.Notification) { n.Group, n.Recipient = group, "one@example.com" }
	}
	snoozed := b.scheduleMany(30, in("snooze"))
	skipped := b.scheduleMany(30, in("skip"))
	sent := b.schedule(in("send"))
	b.exec(`update @notification_queue set tried_since = now() - interval '1 hour' where id = $1`, snoozed[0])
	until := time.Now().Add(48 * time.Hour)
	cfg := b.config(nil)
	cfg.Providers = map[notifyq.Channel]notifyq.ProviderConfig{"EMAIL": {Provider: echoPayload, RatePerSecond: 0.01}}
	cfg.RecordEvents, cfg.RateLimits = true, []notifyq.RateLimit{{Max: 1, Window: time.Hour}}
	cfg.Prepare = func(_ context.Context, d *notifyq.Delivery) error {
		return map[string]error{"snooze": notifyq.Snooze(until), "skip": notifyq.Skip("already paid")}[d.Group]
	}
	b.start(cfg)
	b.await(sent, notifyq.StatusSent)
	for i := range snoozed {
		job := b.await(skipped[i], notifyq.StatusCancelled)
		require.Equal(t, "already paid", job.Reason)
		require.Zero(t, job.AttemptCount)
		job = b.awaitJob(snoozed[i], func(j notifyq.Job) bool { // it is also pending before its claim
			return j.Status == notifyq.StatusPending && time.Until(j.NextAttemptAt) > time.Hour
		})
		require.WithinDuration(t, until, job.NextAttemptAt, time.Minute)
		require.Zero(t, job.AttemptCount)
	}
	require.Equal(t, 1, b.count(`@notification_queue where refunded_until - tried_since between '55 minutes' and '65 minutes'`),
		"the next claim refunds the time from the mark")
	require.Contains(t, b.causeCodes(snoozed[1]), notifyqtype.CauseSnoozed)
	require.Equal(t, 1, b.count("@outbox_events"))
	require.Zero(t, b.count("@holds"))
}

func TestFailedPrepareIsAnAttemptThatSentNothing(t *testing.T) {
	t.Parallel()
	for name, c := range map[string]struct {
		first func(t *testing.T, d *notifyq.Delivery) error
		want  notifyq.Status
	}{
		"error":     {func(*testing.T, *notifyq.Delivery) error { return errNo }, notifyq.StatusSent},
		"panic":     {func(*testing.T, *notifyq.Delivery) error { panic("oh") }, notifyq.StatusSent},
		"exit":      {func(*testing.T, *notifyq.Delivery) error { runtime.Goexit(); return nil }, notifyq.StatusSent},
		"hang":      {func(t *testing.T, _ *notifyq.Delivery) error { <-t.Context().Done(); return nil }, notifyq.StatusSent},
		"permanent": {func(*testing.T, *notifyq.Delivery) error { return notifyq.Permanent(errNo) }, notifyq.StatusFailed},
		"redirect":  {func(_ *testing.T, d *notifyq.Delivery) error { d.Recipient = "x"; return nil }, notifyq.StatusFailed},
	} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			b := newBundle(t)
			cfg := b.config(echoPayload)
			if name == "hang" {
				cfg.Providers["EMAIL"] = notifyq.ProviderConfig{Provider: echoPayload, Timeout: 200 * time.Millisecond}
			}
			cfg.Prepare = func(_ context.Context, d *notifyq.Delivery) error {
				if d.Attempt == 1 {
					return c.first(t, d)
				}
				return nil
			}
			b.start(cfg)
			require.Contains(t, b.await(b.schedule(parked), c.want).LastError, "prepare: ")
		})
	}
}

func TestBatchesCarryPreparedPayloads(t *testing.T) {
	t.Parallel()
	b := newBundle(t)
	b.scheduleMany(40, numbered(4))
	var batched atomic.Int64
	cfg := b.config(batcher(func(_ context.Context, batch []notifyq.Delivery) []notifyq.DeliveryResult {
		for _, d := range batch {
			assert.JSONEq(t, `"rendered"`, string(d.Payload))
		}
		batched.Add(1)
		return make([]notifyq.DeliveryResult, len(batch))
	}))
	cfg.Prepare = func(_ context.Context, d *notifyq.Delivery) error {
		if d.Recipient == "0@example.com" {
			return notifyq.Skip("")
		}
		d.Payload = []byte(`"rendered"`)
		return nil
	}
	b.start(cfg)
	b.awaitCount(notifyq.StatusSent, 30)
	b.awaitCount(notifyq.StatusCancelled, 10)
	require.Positive(t, batched.Load())
}

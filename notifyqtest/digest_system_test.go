package notifyqtest_test

import (
	"context"
	"fmt"
	"log/slog"
	"strconv"
	"strings"
	"sync"
	"testing"
	"time"

	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"

	"github.com/notifyq/notifyq"
	"github.com/notifyq/notifyq/internal/policy/presend"
	"github.com/notifyq/notifyq/internal/store"
	"github.com/notifyq/notifyq/internal/test/dbtest"
	"github.com/notifyq/notifyq/internal/test/level"
	"github.com/notifyq/notifyq/notifyqtest"
)

func TestSystemFullDigestOverflows(t *testing.T) {
	level.Slow(t)
	t.Parallel()
	for _, c := range []struct{ fit, padding int }{{1000, 0}, {64, 65_000}} {
		w := newWorld(t)
		keys := w.scheduleItems(c.fit+1, func(n *notifyq.Notification) {
			n.Payload = fmt.Appendf(nil, `{"text":%q,"html":%q}`, n.IdempotencyKey, strings.Repeat("x", c.padding))
		})
		w.expectDigests(time.Hour, strings.Join(keys[:c.fit], " "), keys[c.fit])
	}
}

func TestSystemItemsWaitForALimitWithoutSlots(t *testing.T) {
	level.Slow(t)
	t.Parallel()
	for name, limit := range map[string]func(w *world){
		"category": func(w *world) { w.setPolicy(oneADay(false)) },
		"rate":     func(w *world) { w.cfg.RateLimits = []notifyq.RateLimit{{Max: 1, Window: day}} },
	} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			w := newWorld(t)
			limit(w)
			w.schedule("a", hourly, marketing)
			w.expectDigests(time.Hour, "a")
			held := w.schedule("b", hourly, marketing)
			w.expectDigests(time.Hour)
			require.Equal(t, notifyq.StatusPending, w.job(held).Status)
			var slots int
			sql := fmt.Sprintf(`select (select count(*) from %[1]s.category_usage) + (select count(*) from %[1]s.rate_limit_reservations)`, w.Schema)
			require.NoError(t, w.Pool.QueryRow(t.Context(), sql).Scan(&slots))
			require.Equal(t, 1, slots)
			w.schedule("c", hourly, marketing)
			w.expectDigests(day, "b c")
		})
	}
}

// failingWith returns a Prepare hook that fails with *err.
func failingWith(err *error) func(context.Context, *notifyq.Delivery) error {
	return func(context.Context, *notifyq.Delivery) error { return *err }
}

func TestSystemDigestHoldsItsSlotUntilItEnds(t *testing.T) {
	level.Slow(t)
	t.Parallel()
	w := newWorld(t)
	w.setPolicy(oneADay(true))
	answer := notifyq.Skip("read")
	w.cfg.Prepare = failingWith(&answer)
	w.schedule("skipped", hourly, marketing)
	w.expectDigests(time.Hour)

	answer = notifyq.Snooze(time.Now().Add(3 * time.Hour))
	w.schedule("a", hourly, marketing)
	w.expectDigests(time.Hour)
	answer = nil
	dropped := w.schedule("b", hourly, marketing)
	w.expectDigests(time.Hour)
	w.requireReason(notifyq.ReasonCategoryLimit, dropped)
	w.expectDigests(3*time.Hour, "a")
}

func TestSystemDigestThatLostItsSlotIsNotDropped(t *testing.T) {
	level.Slow(t)
	t.Parallel()
	w := newWorld(t)
	w.setPolicy(oneADay(true))
	answer := notifyq.Snooze(time.Now().Add(30 * time.Hour))
	w.cfg.Prepare = failingWith(&answer)
	w.schedule("a", hourly, marketing)
	w.expectDigests(time.Hour)
	answer = nil
	w.schedule("b", hourly, marketing)
	w.expectDigests(25*time.Hour, "b")
	w.expectDigests(6 * time.Hour)
	w.expectDigests(day, "a")
}

func TestSystemItemsWaitForTheQuietHoursOfTheirDigest(t *testing.T) {
	level.Slow(t)
	t.Parallel()
	w := newWorld(t)
	w.setPolicy(w.withNight(oneADay(true)))
	inZone := func(zone string) change { return func(n *notifyq.Notification) { n.TimeZone = zone } }
	travelling := w.schedule("a", hourly, marketing, inZone("Etc/GMT-12"))
	w.schedule("b", windowOf(day), marketing, inZone("UTC"))
	w.expectDigests(time.Hour)
	require.Equal(t, notifyq.StatusPending, w.job(travelling).Status)
	w.schedule("c", hourly, marketing)
	w.expectDigests(8*time.Hour, "a b c")
}

func TestSystemItemsWaitForTheirTenantsQuota(t *testing.T) {
	level.Slow(t)
	t.Parallel()
	w := newWorld(t)
	acme := func(n *notifyq.Notification) { n.Tenant = "acme" }
	setQuota := func(n int64) {
		limits := notifyq.TenantLimits{Quotas: map[notifyq.Channel]notifyq.Quota{notifyq.ChannelEmail: {Monthly: n}}}
		require.NoError(t, w.client.Limits().Set(t.Context(), "acme", limits, notifyq.Operation{}))
	}
	setQuota(1)
	w.schedule("plain", acme)
	require.Len(t, w.after(0), 1)
	held := w.schedule("a", windowOf(time.Second), acme)
	w.advance(time.Second)
	w.runUntil(func() bool {
		return w.job(held).UpdatedAt.After(w.job(held).NextAttemptAt) && w.job(held).Status != notifyq.StatusProcessing
	})
	require.Equal(t, notifyq.StatusPending, w.job(held).Status)
	w.schedule("b", hourly, acme)
	setQuota(2)
	w.expectDigests(0, "a b")
}

// runUntil runs a worker even if RunDue would find nothing to wait for.
func (w *world) runUntil(done func() bool) {
	worker, err := notifyq.NewWorker(w.Pool, dbtest.WithMargins(w.cfg))
	require.NoError(w.t, err)
	ctx, stop := context.WithCancel(w.t.Context())
	stopped := make(chan error, 1)
	go func() { stopped <- worker.Run(ctx) }()
	defer func() { stop(); require.NoError(w.t, <-stopped) }()
	require.Eventually(w.t, done, time.Minute, 10*time.Millisecond)
}

func TestSystemBuildersAndAdmissionsShareALimit(t *testing.T) {
	level.Slow(t)
	t.Parallel()
	w := newWorld(t)
	const recipients, limit = 20, 3
	w.setPolicy(notifyq.Policy{Limits: []notifyq.CategoryLimit{{Max: limit, Window: day, Drop: true}}})
	w.cfg.RateLimits = []notifyq.RateLimit{{Max: 100, Window: day}}
	w.cfg.BatchSize, w.cfg.Logger = 20, slog.New(slog.DiscardHandler)
	i := 0
	keys := w.scheduleItems(12*recipients, func(n *notifyq.Notification) {
		n.Category = "marketing"
		n.Recipient = fmt.Sprintf("user%d@example.com", i/12)
		n.Digest.Key = strconv.Itoa(i % 4)
		if i++; i%3 == 0 {
			n.Digest, n.Delay = nil, time.Hour
		}
	})
	w.advance(time.Hour)
	var workers sync.WaitGroup
	for range 3 {
		workers.Go(func() { assert.NoError(t, notifyqtest.RunDue(t.Context(), w.Pool, dbtest.WithMargins(w.cfg))) })
	}
	workers.Wait()
	w.after(time.Minute)

	sent := make(map[string]int)
	for _, d := range w.provider.Deliveries() {
		sent[d.Recipient]++
	}
	require.Len(t, sent, recipients)
	for recipient, n := range sent {
		require.Equal(t, limit, n, recipient)
	}
	for _, key := range keys {
		job, err := w.client.GetByKey(t.Context(), key)
		require.NoError(t, err)
		if job.Reason == notifyq.ReasonDigested {
			require.Equal(t, notifyq.StatusSent, w.job(job.DigestID).Status)
		}
	}
}

func TestSystemLockedItemDelaysOnlyItsOwnDigest(t *testing.T) {
	level.Slow(t)
	t.Parallel()
	w := newWorld(t)
	w.scheduleItems(3, ownRecipient)
	w.advance(time.Hour)
	tx, err := w.Pool.Begin(t.Context())
	require.NoError(t, err)
	defer tx.Rollback(t.Context())
	jobs, err := w.decideItems(3, nil, func() {
		_, err := tx.Exec(t.Context(), `select from `+w.Schema+`.notifications where idempotency_key = '1' for update`)
		require.NoError(t, err)
	})
	require.Equal(t, "55P03", store.Code(err))
	require.Equal(t, presend.Done, jobs[0].Action)
	require.Equal(t, presend.Verdict{Action: presend.Wait, Reason: store.WaitsForDigest, Delay: time.Second}, jobs[1].Verdict)
	require.Equal(t, presend.Verdict{Action: presend.Wait, Reason: store.WaitsForDigest}, jobs[2].Verdict)
}

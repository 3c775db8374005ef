package notifyqtest_test

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"log/slog"
	"slices"
	"strconv"
	"strings"
	"sync"
	"testing"
	"time"

	"github.com/google/uuid"
	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"

	"github.com/notifyq/notifyq"
	"github.com/notifyq/notifyq/internal/policy/digest"
	"github.com/notifyq/notifyq/internal/policy/presend"
	"github.com/notifyq/notifyq/internal/policy/ratelimit"
	"github.com/notifyq/notifyq/internal/store"
	"github.com/notifyq/notifyq/internal/test/dbtest"
	"github.com/notifyq/notifyq/internal/test/level"
	"github.com/notifyq/notifyq/notifyqtype"
)

func hourly(n *notifyq.Notification) { n.Digest = &notifyq.Digest{Key: "post-1", Window: time.Hour} }

func inGroup(name string) change { return func(n *notifyq.Notification) { n.Group = name } }

// texts returns the texts of each digest's items, joined by spaces.
func (w *world) texts(digests []notifyq.Delivery) (all []string) {
	for _, d := range digests {
		items, err := digest.Items(d.Payload)
		require.NoError(w.t, err)
		var texts []string
		for _, item := range items {
			var p struct{ Text string }
			require.NoError(w.t, json.Unmarshal(item.Payload, &p))
			texts = append(texts, p.Text)
		}
		all = append(all, strings.Join(texts, " "))
	}
	return all
}

func (w *world) expectDigests(after time.Duration, want ...string) {
	w.t.Helper()
	require.ElementsMatch(w.t, want, w.texts(w.after(after)))
}

// scheduleItems schedules items with the texts 0, 1, 2 and so on, and returns the texts.
func (w *world) scheduleItems(n int, change change) (keys []string) {
	var ns []notifyq.Notification
	for i := range n {
		keys, ns = append(keys, strconv.Itoa(i)), append(ns, note(strconv.Itoa(i), hourly, change))
	}
	_, err := w.client.ScheduleMany(w.t.Context(), ns)
	require.NoError(w.t, err)
	return keys
}

// claimItem claims one due item as another worker would, and returns a function that takes it through the pre-send checks.
func (w *world) claimItem() func() (presend.Action, error) {
	s, by := store.New(w.Schema, store.Guards{}), store.Claimant{Worker: "other", Token: uuid.New(), Lease: time.Minute}
	claimed, _, err := s.Claim(w.t.Context(), w.Pool, by, store.Lane{Channel: "EMAIL", Limit: 1, Ranges: []store.Range{{Priority: 2, Limit: 1}}})
	require.NoError(w.t, err)
	require.Len(w.t, claimed, 1)
	return func() (presend.Action, error) {
		j := &presend.Job{Claimed: &claimed[0], Token: by.Token}
		err := digest.Check{Store: s, Pool: w.Pool, Wake: func() {}}.Decide(w.t.Context(), time.Now(), []*presend.Job{j})
		return j.Action, err
	}
}

func TestDigestWindowStartsWithItsFirstItem(t *testing.T) {
	t.Parallel()
	w := newWorld(t)
	cause := func(id uuid.UUID) notifyq.Cause {
		e, err := w.client.ForTenant("").Explain(t.Context(), id)
		require.NoError(t, err)
		return e.Causes[len(e.Causes)-1]
	}
	first, err := w.client.Schedule(t.Context(), note("a", hourly))
	require.NoError(t, err)
	require.Equal(t, w.job(first.ID), first.Job)
	require.Equal(t, notifyqtype.CauseDigestWindow, cause(first.ID).Code)
	w.expectDigests(50 * time.Minute)
	w.schedule("b", hourly)
	future := w.schedule("future", hourly, func(n *notifyq.Notification) { n.Delay = 24 * time.Hour })
	w.expectDigests(10*time.Minute, "a b")

	sent := w.job(w.provider.Deliveries()[0].Key)
	require.Equal(t, 2, sent.DigestSize)
	require.Equal(t, notifyqtype.CauseDigested, cause(first.ID).Code)
	require.Equal(t, sent.ID, cause(first.ID).JobID)
	require.Zero(t, w.job(first.ID).AttemptCount)
	require.Equal(t, first.ID, w.schedule("a", hourly), "a replay adds no item")

	w.schedule("c", hourly)
	w.expectDigests(55 * time.Minute)
	_, err = w.client.SendNow(t.Context(), future, notifyq.Operation{})
	require.NoError(t, err)
	w.expectDigests(0, "c future")
}

func TestDigestsAreSeparate(t *testing.T) {
	level.Slow(t)
	t.Parallel()
	w := newWorld(t)
	var err error
	w.client, err = notifyq.NewClient(w.Pool, dbtest.WithMargins(notifyq.ClientConfig{Schema: w.Schema, RecipientKey: func(notifyq.Channel, string) string { return "ann" }}))
	require.NoError(t, err)
	w.schedule("a", hourly)
	w.schedule("named", hourly, func(n *notifyq.Notification) { n.Recipient = "Ann <Ann@example.com>" })
	w.schedule("address", hourly, func(n *notifyq.Notification) { n.Recipient = "ann@example.org" })
	w.schedule("tenant", hourly, func(n *notifyq.Notification) { n.Tenant = "acme" })
	w.schedule("channel", hourly, func(n *notifyq.Notification) { n.Channel = notifyq.ChannelSMS })
	w.schedule("key", hourly, func(n *notifyq.Notification) { n.Digest.Key = "" })
	w.schedule("category", hourly, marketing)
	w.expectDigests(time.Hour, "a named", "address", "tenant", "channel", "key", "category")
}

func TestLateCommitJoinsTheNextDigest(t *testing.T) {
	level.Slow(t)
	t.Parallel()
	w := newWorld(t)
	w.schedule("a", hourly)
	tx, err := w.Pool.Begin(t.Context())
	require.NoError(t, err)
	defer tx.Rollback(t.Context())
	_, err = w.client.ScheduleTx(t.Context(), tx, note("late", hourly))
	require.NoError(t, err)
	w.expectDigests(time.Hour, "a")
	require.NoError(t, tx.Commit(t.Context()))
	w.expectDigests(time.Hour, "late")
}

func TestDigestOmitsStoppedItems(t *testing.T) {
	level.Slow(t)
	t.Parallel()
	w := newWorld(t)
	ctx, op := t.Context(), notifyq.Operation{}
	w.schedule("in flight", hourly)
	w.schedule("a", hourly)
	w.schedule("paused", hourly, inGroup("paused"))
	unswept := w.schedule("unswept", hourly, inGroup("large"))
	expired := w.schedule("expired", hourly, func(n *notifyq.Notification) { n.ExpiresAt = time.Now().Add(time.Minute) })
	w.advance(time.Hour)
	w.claimItem()
	decide := w.claimItem()
	_, err := w.client.CancelByKey(ctx, "in flight", op)
	require.NoError(t, err)
	require.NoError(t, w.client.Group("paused").Pause(ctx, op))
	w.exec(`insert into @groups (tenant, name, cancel_through, sweep_after) values ('', 'large', $1, $2)`, unswept, uuid.Nil)
	_, err = decide()
	require.NoError(t, err)

	w.expectDigests(time.Hour, "a")
	require.Equal(t, notifyq.ReasonExpired, w.job(expired).Reason)
	require.NoError(t, w.client.Group("paused").Resume(ctx, op))
	w.expectDigests(0, "paused")
}

func TestStaleClaimDoesNotCloseTheNextWindow(t *testing.T) {
	level.Slow(t)
	t.Parallel()
	w := newWorld(t)
	w.schedule("a", hourly)
	w.schedule("b", hourly)
	w.advance(time.Hour)
	decide := w.claimItem()
	w.expectDigests(0, "a b")
	w.schedule("c", hourly)
	action, err := decide()
	require.NoError(t, err)
	require.Equal(t, presend.Done, action)
	w.expectDigests(0)
}

func TestInterruptedDigestLosesNoItem(t *testing.T) {
	level.Slow(t)
	t.Parallel()
	for name, lock := range map[string]string{
		"an item is locked":             `select from %s.notification_queue where status = 0 for update`,
		"after the digest was inserted": `select from %s.notifications for update`,
	} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			w := newWorld(t)
			w.schedule("a", hourly, func(n *notifyq.Notification) { n.MaxAttempts, n.OnAmbiguous = 1, notifyq.AmbiguousPark })
			w.advance(time.Hour)
			w.schedule("b", hourly)
			decide := w.claimItem()
			tx, err := w.Pool.Begin(t.Context())
			require.NoError(t, err)
			defer tx.Rollback(t.Context())
			_, err = tx.Exec(t.Context(), fmt.Sprintf(lock, w.Schema))
			require.NoError(t, err)
			action, err := decide()
			require.Equal(t, "55P03", store.Code(err))
			require.Equal(t, presend.Wait, action)
			require.NoError(t, tx.Rollback(t.Context()))
			w.expectDigests(2*time.Minute, "a b") // the worker crashed, so its lease expires
		})
	}
}

// decideItems claims n due items, runs meanwhile, and takes the items through the pre-send checks together.
func (w *world) decideItems(n int, limits *ratelimit.Limits, meanwhile func()) (jobs []*presend.Job, err error) {
	s, by := store.New(w.Schema, store.Guards{}), store.Claimant{Worker: "other", Token: uuid.New(), Lease: time.Minute}
	claimed, _, err := s.Claim(w.t.Context(), w.Pool, by, store.Lane{Channel: "EMAIL", Limit: n, Ranges: []store.Range{{Priority: 2, Limit: n}}})
	require.NoError(w.t, err)
	require.Len(w.t, claimed, n)
	slices.SortFunc(claimed, func(a, b store.Claimed) int { return slices.Compare(a.ID[:], b.ID[:]) })
	for i := range claimed {
		jobs = append(jobs, &presend.Job{Claimed: &claimed[i], Token: by.Token})
	}
	meanwhile()
	return jobs, digest.Check{Store: s, Pool: w.Pool, Limits: limits, Wake: func() {}}.Decide(w.t.Context(), time.Now(), jobs)
}

func (w *world) number(sql string) (n int) {
	require.NoError(w.t, w.Pool.QueryRow(w.t.Context(), strings.ReplaceAll(sql, "@", w.Schema+".")).Scan(&n))
	return n
}

func ownRecipient(n *notifyq.Notification) { n.Recipient = n.IdempotencyKey + "@example.com" }

func TestDigestsShareATransactionAndPrecedeTheOtherItems(t *testing.T) {
	level.Slow(t)
	t.Parallel()
	w := newWorld(t)
	w.scheduleItems(80, func(n *notifyq.Notification) { ownRecipient(n); n.Group = n.IdempotencyKey[:1] })
	w.advance(time.Hour)
	_, err := w.decideItems(50, ratelimit.New([]ratelimit.Limit{{Max: 1, Window: time.Hour}}), func() {})
	require.NoError(t, err)
	require.Equal(t, 1, w.number(`select count(distinct created_at) from @notifications where digest_size = 1`))
	require.Equal(t, 50, w.number(`select count(*) from @rate_limit_reservations`))
	require.Equal(t, 50, w.number(`select count(*) from @notifications i join @notifications d on (d.id, d.recipient) = (i.digest_id, i.recipient)`))
	require.Equal(t, 50, w.number(`select count(n.digest_size) from @notifications n
		join (select id from @notification_queue order by next_attempt_at, id limit 50) q using (id)`))
}

func TestOneRecipientsDigestsCountAgainstEachOther(t *testing.T) {
	level.Slow(t)
	t.Parallel()
	w := newWorld(t)
	w.scheduleItems(3, func(n *notifyq.Notification) { n.Digest.Key = n.IdempotencyKey })
	w.advance(time.Hour)
	_, err := w.decideItems(3, ratelimit.New([]ratelimit.Limit{{Max: 1, Window: time.Hour}}), func() {})
	require.NoError(t, err)
	require.Equal(t, 1, w.number(`select count(digest_size) from @notifications`))
}

func TestWorkersBuildOneDigestPerWindow(t *testing.T) {
	level.Slow(t)
	t.Parallel()
	w := newWorld(t)
	keys := w.scheduleItems(200, func(n *notifyq.Notification) { n.Digest.Key = n.IdempotencyKey[:1] })
	w.advance(time.Hour)
	var workers sync.WaitGroup
	defer workers.Wait()
	ctx, stop := context.WithCancel(t.Context())
	defer stop()
	w.cfg.BatchSize, w.cfg.Logger = 30, slog.New(slog.DiscardHandler)
	for range 3 {
		worker, err := notifyq.NewWorker(w.Pool, dbtest.WithMargins(w.cfg))
		require.NoError(t, err)
		workers.Go(func() { assert.NoError(t, worker.Run(ctx)) })
	}
	require.Eventually(t, func() bool { return len(w.provider.Deliveries()) >= 10 }, time.Minute, 10*time.Millisecond)
	stop()
	workers.Wait()
	require.Empty(t, w.after(time.Hour))
	digests := w.texts(w.provider.Deliveries())
	require.Len(t, digests, 10)
	require.ElementsMatch(t, keys, strings.Fields(strings.Join(digests, " ")))
}

func TestPrepareRendersTheSameItemsInEveryAttempt(t *testing.T) {
	level.Slow(t)
	t.Parallel()
	w := newWorld(t)
	w.cfg.Prepare = func(_ context.Context, d *notifyq.Delivery) error {
		_, err := notifyq.DecodeItems[int](d.Items)
		assert.True(t, notifyq.IsPermanent(err))
		comments, err := notifyq.DecodeItems[struct{ Text string }](d.Items)
		d.Payload = fmt.Appendf(nil, `"%s %v"`, d.DigestKey, comments)
		return err
	}
	w.provider.Answer = func(notifyq.Delivery) (notifyq.Receipt, error) {
		return notifyq.Receipt{}, notifyq.Permanent(errors.New("rejected"))
	}
	w.schedule("a", hourly)
	w.schedule("b", hourly)
	failed := w.after(time.Hour)[0]
	require.Equal(t, `"post-1 [{a} {b}]"`, string(failed.Payload))
	w.schedule("c", hourly)
	_, err := w.client.Redrive(t.Context(), failed.Key, notifyq.Operation{})
	require.NoError(t, err)
	require.Equal(t, failed.Payload, w.after(0)[0].Payload)
}

func TestDigestPassesTheChecksAndIsErased(t *testing.T) {
	level.Slow(t)
	t.Parallel()
	w := newWorld(t)
	item := w.schedule("a", hourly, marketing, inGroup("news"))
	w.advance(time.Hour)
	_, err := w.claimItem()()
	require.NoError(t, err)
	w.quietFor(3 * time.Hour)
	w.expectDigests(0)
	id := w.job(item).DigestID
	require.Equal(t, "news", w.job(id).Group)
	_, err = w.client.EraseRecipient(t.Context(), "ann@example.com")
	require.NoError(t, err)
	require.NotZero(t, w.job(id).ErasedAt)
	w.expectDigests(3 * time.Hour)
}

func TestDigestValidation(t *testing.T) {
	level.Slow(t)
	t.Parallel()
	w := newWorld(t)
	w.schedule("a", hourly)
	for want, changes := range map[string][]change{
		"Digest.Window": {func(n *notifyq.Notification) { n.Digest.Window = 0 }, func(n *notifyq.Notification) { n.Digest.Window *= 91 * 24 }},
		"Digest.Key":    {func(n *notifyq.Notification) { n.Digest.Key = "a\nb" }, func(n *notifyq.Notification) { n.Digest.Key = strings.Repeat("k", 256) }},
		"combined":      {func(n *notifyq.Notification) { n.Sensitive = true }, smsAfter(0)},
		"Payload":       {func(n *notifyq.Notification) { n.Payload = note(strings.Repeat("x", 1<<16)).Payload }},
		"already used": {
			func(n *notifyq.Notification) { n.Digest = nil },
			func(n *notifyq.Notification) { n.Digest.Key = "" },
			func(n *notifyq.Notification) { n.Digest.Window *= 2 },
		},
	} {
		for _, change := range changes {
			_, err := w.client.Schedule(t.Context(), note("a", hourly, change))
			require.ErrorContains(t, err, want)
		}
	}
}

package integration

import (
	"errors"
	"fmt"
	"sync/atomic"
	"testing"
	"time"

	"github.com/google/uuid"
	"github.com/stretchr/testify/require"

	"github.com/notifyq/notifyq"
	"github.com/notifyq/notifyq/internal/store"
)

const secret = "canary-recipient@example.test"

func (b *bundle) scheduleSecret(key string, change func(n *notifyq.Notification)) uuid.UUID {
	b.t.Helper()
	n := email(key)
	n.Recipient, n.Payload = secret, []byte(`{"text":"canary-payload"}`)
	if change != nil {
		change(&n)
	}
	return b.scheduled(n).ID
}

// requireNothingPersonal searches every row of the schema for personal data.
func (b *bundle) requireNothingPersonal() {
	b.t.Helper()
	for _, table := range []string{
		"notifications", "notification_queue", "notification_outcomes", "notification_attempts", "operations", "outbox_events",
		"rate_limit_reservations",
	} {
		require.Zero(b.t, b.count("@"+table+" x where x::text like '%canary%' or x::text like '%personal%'"), table)
	}
}

func TestErasureLeavesNoPersonalData(t *testing.T) {
	t.Parallel()
	b := newBundle(t)
	waiting := b.scheduleSecret("waiting", func(n *notifyq.Notification) { n.Delay = time.Hour })
	ids := map[notifyq.Status]uuid.UUID{}
	for _, status := range everyStatus[2:] {
		ids[status] = b.scheduleSecret(string(status), nil)
		b.end(status, "because", ids[status])
	}
	b.exec(`update @notification_outcomes set attempt_count = 1, first_attempt_at = now() where id = $1`, ids[notifyq.StatusFailed])
	b.exec(`insert into @notification_attempts (id, redrive_count, number, started_at, ended_at, class, error, worker)
		values ($1, 0, 1, now(), now(), 'permanent', 'no such address: canary', 'w')`, ids[notifyq.StatusFailed])
	other := b.scheduled(email("other"))

	erased, err := b.client.EraseRecipient(t.Context(), secret)
	require.NoError(t, err)
	require.Equal(t, notifyq.Erased{Cancelled: 1, Erased: 5}, erased)
	b.requireNothingPersonal()

	job := b.job(waiting)
	require.Equal(t, notifyq.StatusCancelled, job.Status)
	require.Equal(t, notifyq.ReasonErased, job.Reason)
	for status, id := range ids {
		job := b.job(id)
		require.Equal(t, status, job.Status, "what happened stays")
		require.Equal(t, string(status), job.IdempotencyKey)
		require.Empty(t, job.Recipient)
		require.Empty(t, job.LastError)
		require.Empty(t, job.ProviderID)
		require.False(t, job.ErasedAt.IsZero())
	}
	attempts, err := b.client.Attempts(t.Context(), ids[notifyq.StatusFailed])
	require.NoError(t, err)
	require.Equal(t, "permanent", attempts[0].Class)
	require.Equal(t, other.Job, b.job(other.ID), "another recipient's is untouched")
	page, err := b.client.List(t.Context(), notifyq.ListParams{Recipient: secret})
	require.NoError(t, err)
	require.Empty(t, page.Jobs)

	again, err := b.client.EraseRecipient(t.Context(), secret)
	require.NoError(t, err)
	require.Equal(t, notifyq.Erased{}, again)
	require.Equal(t, []string{"erase 5", "erase 0"}, b.operations())
	require.NotContains(t, b.logs.written(), "canary")
}

func TestAnErasedKeyIsNotSentAgain(t *testing.T) {
	t.Parallel()
	b := newBundle(t)
	id := b.scheduleSecret("k", nil)
	_, err := b.client.EraseRecipient(t.Context(), secret)
	require.NoError(t, err)
	for _, recipient := range []string{secret, "someone-else@example.test"} {
		n := email("k")
		n.Recipient = recipient
		again := b.scheduled(n)
		require.True(t, again.Replayed)
		require.Equal(t, id, again.ID)
	}
	require.Zero(t, b.count("@notification_queue"))
}

func TestErasureReportsJobsInFlight(t *testing.T) {
	t.Parallel()
	b := newBundle(t)
	called, respond := make(chan struct{}), make(chan struct{})
	w := b.run(provider(func(notifyq.Delivery) error {
		close(called)
		<-respond
		return notifyq.Permanent(fmt.Errorf("canary: %s", secret))
	}))
	id := b.scheduleSecret("k", nil)
	<-called
	b.scheduleSecret("waiting", func(n *notifyq.Notification) { n.Delay = time.Hour })

	erased, err := b.client.EraseRecipient(t.Context(), secret)
	require.NoError(t, err)
	require.Equal(t, notifyq.Erased{Cancelled: 1, Erased: 1, InFlight: 1}, erased)
	require.Equal(t, secret, b.job(id).Recipient, "the delivery goes on undisturbed")

	close(respond)
	b.await(id, notifyq.StatusCancelled)
	require.NoError(t, w.stop())
	erased, err = b.client.EraseRecipient(t.Context(), secret)
	require.NoError(t, err)
	require.Equal(t, notifyq.Erased{Erased: 1}, erased)
	b.requireNothingPersonal()
	require.NotContains(t, b.logs.written(), "canary")
}

func TestErasedJobInFlightGetsNoFurtherAttempt(t *testing.T) {
	t.Parallel()
	eraseAndFinish := func(b *bundle, id uuid.UUID, finish func()) {
		require.Equal(b.t, notifyq.Erased{InFlight: 1}, b.erased(notifyq.EraseParams{Recipient: secret}))
		finish()
		require.Equal(b.t, notifyq.ReasonErased, b.await(id, notifyq.StatusCancelled).Reason)
		require.Equal(b.t, notifyq.Erased{Erased: 1}, b.erased(notifyq.EraseParams{Recipient: secret}))
		b.requireNothingPersonal()
	}
	t.Run("the call fails", func(t *testing.T) {
		t.Parallel()
		b := newBundle(t)
		called := make(chan struct{}, 10)
		respond := make(chan struct{})
		b.run(provider(func(notifyq.Delivery) error {
			called <- struct{}{}
			<-respond
			return errors.New("try later: " + secret)
		}))
		id := b.scheduleSecret("k", nil)
		<-called
		eraseAndFinish(b, id, func() { close(respond) })
		require.Empty(t, called)
	})
	t.Run("the worker crashes", func(t *testing.T) {
		t.Parallel()
		b := newBundle(t)
		id := b.scheduleSecret("k", nil)
		b.crash(1)
		var calls atomic.Int32
		eraseAndFinish(b, id, func() {
			b.exec(`update @notification_queue set leased_until = now()`)
			_, err := b.store.Recover(t.Context(), b.Pool, 10, false)
			require.NoError(t, err)
			b.run(provider(func(notifyq.Delivery) error { calls.Add(1); return nil }))
		})
		require.Zero(t, calls.Load())
	})
}

// The worker releases a job that cannot start within a second, and the next claim sees the withdrawal.
func TestErasureStopsAPrefetchedJob(t *testing.T) {
	t.Parallel()
	b := newBundle(t)
	called := make(chan string, 10)
	respond := make(chan struct{})
	b.scheduled(email("first"))
	id := b.scheduleSecret("k", nil)
	cfg := b.config(provider(func(d notifyq.Delivery) error {
		called <- d.Recipient
		<-respond
		return nil
	}))
	cfg.Concurrency = 1
	setHeuristics(&cfg, true)
	b.start(cfg)
	require.NotEqual(t, secret, <-called)
	erased := b.erased(notifyq.EraseParams{Recipient: secret})
	require.Equal(t, 1, erased.InFlight+erased.Cancelled) // a stalled test finds it already released
	b.awaitJob(id, func(j notifyq.Job) bool { return j.Status != notifyq.StatusProcessing })
	close(respond)
	require.Equal(t, notifyq.ReasonErased, b.await(id, notifyq.StatusCancelled).Reason)
	require.Empty(t, called)
}

func TestErasureStopsTheFallbackOfAFinishedPrimary(t *testing.T) {
	t.Parallel()
	b := newBundle(t)
	for _, ended := range []notifyq.Status{notifyq.StatusFailed, notifyq.StatusSent} {
		for _, state := range []string{"waiting", "in flight", "dead"} {
			primary, fallback := b.scheduleWithFallback()
			b.end(ended, "because", primary)
			switch state {
			case "in flight":
				b.exec(`update @notifications set fallback_state = 'started' where id in ($1, $2)`, primary, fallback)
				b.exec(`update @notification_queue set status = 1, attempt_count = 1, claim_token = id, locked_by = 'w',
					locked_at = now(), leased_until = now() + interval '1 hour', first_attempt_at = now(), waits_for = null where id = $1`, fallback)
			case "dead":
				b.end(notifyq.StatusDeadLettered, notifyq.ReasonExhausted, fallback)
			}
			require.Equal(t, notifyq.Erased{Erased: 1}, b.erased(notifyq.EraseParams{Recipient: b.job(primary).Recipient}))
			require.Zero(t, b.count(`@notification_queue where cancel_reason is null`), "%s, %s", ended, state)
			for _, id := range []uuid.UUID{primary, fallback} {
				_, err := b.client.Redrive(t.Context(), id, operator)
				require.ErrorIs(t, err, notifyq.ErrNotRedrivable, "%s, %s", ended, state)
			}
		}
	}
}

// A job that ends between the last batch and the count is not erased, and must be reported.
func TestErasureReportsJobsThatJustEnded(t *testing.T) {
	t.Parallel()
	b := newBundle(t)
	id := b.scheduleSecret("k", nil)
	b.hold(id)
	client := b.newClient(b.hookedPool("set recipient = ''", func() { b.end(notifyq.StatusSent, "", id) }), notifyq.ClientConfig{})
	erased, err := client.EraseRecipient(t.Context(), secret)
	require.NoError(t, err)
	require.Equal(t, 1, erased.Erased+erased.InFlight)
}

func TestErasureGoesThroughMoreThanOneBatch(t *testing.T) {
	t.Parallel()
	b := newBundle(t)
	ns := emails("k", 1700)
	for i := range ns {
		ns[i].Recipient = secret
	}
	ids := b.scheduleAll(ns)
	b.end(notifyq.StatusSent, "", ids[:1100]...)
	b.hold(ids[1690:]...)
	erased, err := b.client.EraseRecipient(t.Context(), secret)
	require.NoError(t, err)
	require.Equal(t, notifyq.Erased{Cancelled: 590, Erased: 1690, InFlight: 10}, erased)
}

// A job that fails between the withdrawal and the erasure has no mark, so only the row lock orders its redrive.
func TestARedriveWaitsForAnErasure(t *testing.T) {
	t.Parallel()
	b := newBundle(t)
	id := b.scheduleSecret("k", nil)
	b.end(notifyq.StatusDeadLettered, notifyq.ReasonExhausted, id)
	redriven := make(chan error, 1)
	require.NoError(t, store.InTx(t.Context(), b.Pool, func(q store.Querier) error {
		n, _, err := b.store.EraseFinished(t.Context(), q, &store.Erasure{Of: store.RecipientKey{Key: secret}}, uuid.Nil, 10)
		require.Equal(t, 1, n)
		go func() {
			_, err := b.client.Redrive(t.Context(), id, notifyq.Operation{})
			redriven <- err
		}()
		b.awaitLock()
		return err
	}))
	require.ErrorIs(t, <-redriven, notifyq.ErrNotRedrivable)
}

func TestErasureRefusesWrongInput(t *testing.T) {
	t.Parallel()
	b := newBundle(t)
	for _, recipient := range []string{"", " ", "\x00", "\xff", "a\nb"} {
		_, err := b.client.EraseRecipient(t.Context(), recipient)
		requireInvalid(t, err, "Recipient")
	}
}

package integration

import (
	"context"
	"fmt"
	"sync"
	"testing"
	"time"

	"github.com/jackc/pgx/v5"
	"github.com/jackc/pgx/v5/pgxpool"
	"github.com/stretchr/testify/require"

	"github.com/notifyq/notifyq"
)

func (b *bundle) notification(key string) notifyq.Notification {
	return notifyq.Notification{
		IdempotencyKey: key, Recipient: "u@example.test", Channel: notifyq.ChannelEmail, Payload: []byte(`{}`),
	}
}

// occupyCommits returns a client whose Schedule calls stay queued until release. It blocks the running commits in a tracer,
// because they would soon stop waiting for a database lock.
func (b *bundle) occupyCommits() (client *notifyq.Client, release func()) {
	b.t.Helper()
	blocked := make(chan struct{})
	blocking, unblock := context.WithCancel(b.t.Context())
	client = b.newClient(b.newPool(func(cfg *pgxpool.Config) {
		cfg.ConnConfig.Tracer = &hook{text: "lock_timeout", do: func() {
			select {
			case blocked <- struct{}{}:
			case <-blocking.Done():
			}
			<-blocking.Done()
		}}
	}), notifyq.ClientConfig{})
	var plugs sync.WaitGroup
	for i := range 2 { // the number of concurrent transactions
		plugs.Go(func() {
			_, err := client.Schedule(b.t.Context(), b.notification(fmt.Sprintf("plug-%d", i)))
			require.NoError(b.t, err)
		})
		select {
		case <-blocked:
		case <-time.After(patience):
			require.FailNow(b.t, "the commit is not blocked")
		}
	}
	return client, func() { unblock(); plugs.Wait() }
}

// queueContext detects that a Schedule call is queued, which is when it first uses Done.
type queueContext struct {
	context.Context
	queued func()
}

func (c queueContext) Done() <-chan struct{} {
	c.queued()
	return c.Context.Done()
}

// queueCall runs schedule in wg, and waits until it is queued or has returned.
func queueCall(ctx context.Context, wg *sync.WaitGroup, schedule func(context.Context)) {
	queued := make(chan struct{})
	signal := sync.OnceFunc(func() { close(queued) })
	wg.Go(func() {
		defer signal()
		schedule(queueContext{ctx, signal})
	})
	<-queued
}

// scheduleAtOnce makes one concurrent call per notification. None runs until all are queued.
func (b *bundle) scheduleAtOnce(ns ...notifyq.Notification) ([]notifyq.Scheduled, []error) {
	b.t.Helper()
	client, release := b.occupyCommits()
	results, errs := make([]notifyq.Scheduled, len(ns)), make([]error, len(ns))
	var all sync.WaitGroup
	for i := range ns {
		queueCall(b.t.Context(), &all, func(ctx context.Context) { results[i], errs[i] = client.Schedule(ctx, ns[i]) })
	}
	release()
	all.Wait()
	return results, errs
}

func TestConcurrentCallsShareTransactionsAndGetTheirOwnResults(t *testing.T) {
	t.Parallel()
	b := newBundle(t)
	var ns []notifyq.Notification
	for i := range 100 {
		ns = append(ns, b.notification(fmt.Sprintf("k-%d", i)))
	}
	again := b.notification("k-0")
	other := b.notification("k-1")
	late := b.notification("late")
	other.Recipient = "somebody else"
	late.SendAt = time.Now().Add(400 * 24 * time.Hour)
	results, errs := b.scheduleAtOnce(append(ns, again, other, late)...)
	for i, n := range ns {
		if i == 1 {
			continue // whichever of the two came first holds the key
		}
		require.NoError(t, errs[i])
		require.Equal(t, n.IdempotencyKey, results[i].Job.IdempotencyKey)
		require.Equal(t, results[i].ID, b.job(results[i].ID).ID)
	}
	require.NoError(t, errs[100])
	require.Equal(t, results[0].ID, results[100].ID)
	require.NotEqual(t, results[0].Replayed, results[100].Replayed)
	refused := errs[1]
	if refused == nil {
		refused = errs[101]
	}
	require.ErrorIs(t, refused, notifyq.ErrKeyReused)
	requireInvalid(t, errs[102], "SendAt")
	require.Equal(t, 100, one[int](b, `select count(*)::int from @notifications where idempotency_key like 'k-%'`))
	require.Less(t, one[int](b, `select count(distinct xmin::text)::int from @notifications where idempotency_key like 'k-%'`), 20)
}

// A key held by an open transaction blocks only the call that uses it.
func TestUncommittedKeyDoesNotBlockOtherCalls(t *testing.T) {
	t.Parallel()
	b := newBundle(t)
	tx, err := b.Pool.Begin(t.Context())
	require.NoError(t, err)
	_, err = b.client.ScheduleTx(t.Context(), tx, b.notification("held"))
	require.NoError(t, err)
	var wg sync.WaitGroup
	wg.Go(func() {
		s, err := b.client.Schedule(t.Context(), b.notification("held"))
		require.NoError(t, err)
		require.True(t, s.Replayed)
	})
	for i := range 60 {
		wg.Go(func() {
			_, err := b.client.Schedule(t.Context(), b.notification(fmt.Sprintf("free-%d", i)))
			require.NoError(t, err)
		})
	}
	require.Eventually(t, func() bool {
		return one[int](b, `select count(*)::int from @notifications where idempotency_key like 'free-%'`) == 60
	}, patience, poll)
	require.NoError(t, tx.Commit(t.Context()))
	wg.Wait()
}

// Holds more keys than there are concurrent group commits.
func TestManyUncommittedKeysDoNotBlockOtherCalls(t *testing.T) {
	t.Parallel()
	b := newBundle(t)
	tx, err := b.Pool.Begin(t.Context())
	require.NoError(t, err)
	var wg sync.WaitGroup
	for i := range 20 { // more than there are connections
		held := b.notification(fmt.Sprintf("held-%d", i))
		_, err = b.client.ScheduleTx(t.Context(), tx, held)
		require.NoError(t, err)
		wg.Go(func() {
			s, err := b.client.Schedule(t.Context(), held)
			require.NoError(t, err)
			require.True(t, s.Replayed)
		})
	}
	for i := range 50 {
		_, err = b.client.Schedule(t.Context(), b.notification(fmt.Sprintf("free-%d", i)))
		require.NoError(t, err)
	}
	require.NoError(t, tx.Commit(t.Context()))
	wg.Wait()
}

func TestUnstorableCallFailsNoOther(t *testing.T) {
	t.Parallel()
	b := newBundle(t)
	b.sabotage("notifications", "insert", "new.idempotency_key = 'bad'", "22000")
	var ns []notifyq.Notification
	for i := range 30 {
		ns = append(ns, b.notification(fmt.Sprintf("k-%d", i)))
	}
	_, errs := b.scheduleAtOnce(append(ns, b.notification("bad"))...)
	for _, err := range errs[:30] {
		require.NoError(t, err)
	}
	require.Error(t, errs[30])
	require.NotContains(t, errs[30].Error(), "canary")
}

func TestCancelledCallerFailsNoOther(t *testing.T) {
	t.Parallel()
	b := newBundle(t)
	client, release := b.occupyCommits()
	var wg sync.WaitGroup
	ctx, cancel := context.WithCancel(t.Context())
	left := make(chan error, 1)
	queueCall(ctx, &wg, func(ctx context.Context) {
		_, err := client.Schedule(ctx, b.notification("left"))
		left <- err
	})
	queueCall(t.Context(), &wg, func(ctx context.Context) {
		_, err := client.Schedule(ctx, b.notification("stays"))
		require.NoError(t, err)
	})
	cancel()
	require.ErrorIs(t, <-left, context.Canceled)
	release()
	wg.Wait()
	_, err := b.client.GetByKey(t.Context(), "left")
	require.ErrorIs(t, err, notifyq.ErrNotFound, "it had not begun")
}

// A shared transaction stops waiting once all its callers have left.
func TestGroupCommitIsAbortedWhenLastCallerCancels(t *testing.T) {
	t.Parallel()
	b := newBundle(t)
	tx, err := b.Pool.BeginTx(t.Context(), pgx.TxOptions{})
	require.NoError(t, err)
	_, err = b.client.ScheduleTx(t.Context(), tx, b.notification("held"))
	require.NoError(t, err)
	ctx, cancel := context.WithCancel(t.Context())
	left := make(chan error)
	go func() {
		_, err := b.client.Schedule(ctx, b.notification("held"))
		left <- err
	}()
	b.awaitBlocked(tx, 1)
	cancel()
	require.ErrorIs(t, <-left, context.Canceled)
	require.Eventually(t, func() bool { return b.Pool.Stat().AcquiredConns() == 1 }, patience, poll)
	require.NoError(t, tx.Rollback(t.Context()))
}

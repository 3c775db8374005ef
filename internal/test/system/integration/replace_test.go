package integration

import (
	"fmt"
	"testing"
	"time"

	"github.com/jackc/pgx/v5"
	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"

	"github.com/notifyq/notifyq"
	"github.com/notifyq/notifyq/internal/store"
	"github.com/notifyq/notifyq/notifyqtype"
)

// replacement is a reminder for tomorrow that replaces the jobs of group g.
func replacement(key string) notifyq.Notification {
	n := email(key)
	n.Group = "g"
	n.Replace = true
	n.Delay = 24 * time.Hour
	return n
}

func TestReplaceCancelsOnlyEarlierCallsOfItsGroup(t *testing.T) {
	t.Parallel()
	b := newBundle(t)
	b.schedule(memberOf("other"))
	b.schedule(memberOf("g"), func(n *notifyq.Notification) { n.Tenant = "acme" })
	b.scheduled(replacement("replayed"))
	old, sibling := b.schedule(memberOf("g")), email("sibling")
	sibling.Group = "g"
	results, err := b.client.ScheduleMany(t.Context(), []notifyq.Notification{sibling, replacement("replayed"), replacement("a"), replacement("b")})
	require.NoError(t, err)
	require.Equal(t, 1, results[2].Replaced)
	require.Equal(t, notifyq.ReasonReplaced, b.job(old).Reason)
	require.Equal(t, 6, b.count("@notification_queue"))
}

func TestReplayedRejectedOrFailedReplacementChangesNothing(t *testing.T) {
	t.Parallel()
	b := newBundle(t)
	b.scheduled(replacement("first"))
	live := b.scheduled(replacement("second")).ID
	require.True(t, b.scheduled(replacement("first")).Replayed)

	reused := replacement("first")
	expired := replacement("expired")
	ungrouped := replacement("ungrouped")
	reused.Replace = false
	expired.ExpiresAt = time.Now()
	ungrouped.Group = ""
	results, err := b.client.ScheduleMany(t.Context(), []notifyq.Notification{reused, expired, ungrouped})
	require.NoError(t, err)
	require.ErrorIs(t, results[0].Err, notifyq.ErrKeyReused)
	requireInvalid(t, results[1].Err, "ExpiresAt")
	requireInvalid(t, results[2].Err, "Replace")

	defer b.sabotage("notification_outcomes", "insert", "true", "53100")()
	_, err = b.client.Schedule(t.Context(), replacement("third"))
	require.Error(t, err)
	require.Equal(t, notifyq.StatusPending, b.job(live).Status)
	require.Equal(t, 2, b.count("@notifications"))
}

func TestConcurrentReplacementsLeaveOneJob(t *testing.T) {
	t.Parallel()
	b := newBundle(t)
	done := make(chan struct{})
	b.inTx(pgx.ReadCommitted, func(tx pgx.Tx) {
		_, err := b.client.ScheduleTx(t.Context(), tx, replacement("first"))
		require.NoError(t, err)
		go func() {
			defer close(done)
			together(2, func(i int) {
				s, err := b.client.Schedule(t.Context(), replacement(fmt.Sprint(i)))
				assert.NoError(t, err)
				assert.Equal(t, 1, s.Replaced)
			})
		}()
		b.awaitLock()
	})
	<-done
	require.Equal(t, 1, b.count("@notification_queue"))
}

func TestReplacementWithAnOldSnapshotFailsToSerialize(t *testing.T) {
	t.Parallel()
	b := newBundle(t)
	tx, err := b.Pool.BeginTx(t.Context(), pgx.TxOptions{IsoLevel: pgx.RepeatableRead})
	require.NoError(t, err)
	defer tx.Rollback(t.Context())
	_, err = tx.Exec(t.Context(), "select 1")
	require.NoError(t, err)
	b.scheduled(replacement("unseen"))
	_, err = b.client.ScheduleTx(t.Context(), tx, replacement("late"))
	require.Equal(t, "40001", store.Code(err))
}

func TestJobCancelledInFlightGetsNoFurtherAttempt(t *testing.T) {
	t.Parallel()
	for reason, cancel := range map[string]func(*bundle){
		notifyq.ReasonReplaced: func(b *bundle) { require.Equal(b.t, 1, b.scheduled(replacement("new")).InFlight) },
		notifyq.ReasonGroupCancelled: func(b *bundle) {
			require.Equal(b.t, notifyq.GroupCancellation{InFlight: 1}, b.cancelGroup("g"))
		},
		notifyq.ReasonCancelRequested: func(b *bundle) {
			job, err := b.client.CancelByKey(b.t.Context(), "old", notifyq.Operation{})
			require.NoError(b.t, err)
			require.Equal(b.t, notifyq.StatusProcessing, job.Status)
		},
	} {
		for name, result := range map[string]error{"accepted": nil, "transient": errNo, "permanent": notifyq.Permanent(errNo)} {
			t.Run(reason+"/"+name, func(t *testing.T) {
				t.Parallel()
				b, n := newBundle(t), email("old")
				if reason != notifyq.ReasonCancelRequested {
					n.Group = "g"
				}
				id := b.scheduled(n).ID
				p, results := held()
				cfg := b.config(p)
				cfg.RecoveryInterval, cfg.Retry = time.Hour, notifyq.RetryPolicy{BaseDelay: time.Hour, MaxDelay: time.Hour}
				b.start(cfg)
				p.next(t)
				cancel(b)
				b.causes(id, notifyqtype.CauseCancelling)
				_, err := b.client.Cancel(t.Context(), id, notifyq.Operation{})
				require.ErrorIs(t, err, notifyq.ErrNotCancellable)
				results <- result
				if result == nil {
					b.await(id, notifyq.StatusSent)
				} else {
					require.Equal(t, reason, b.await(id, notifyq.StatusCancelled).Reason)
				}
				require.Len(t, p.all(), 1)
				require.Len(t, b.attempts(id), 1)
			})
		}
	}
}

func TestCancellationOutlivesACrashedWorker(t *testing.T) {
	t.Parallel()
	b := newBundle(t)
	id := b.schedule(memberOf("g"))
	b.crash(1)
	b.scheduled(replacement("new"))
	b.expireLeases(id)
	require.NoError(t, b.client.PauseChannel(t.Context(), notifyq.ChannelEmail, notifyq.Operation{})) // leaves it to maintenance
	b.run(accepting())
	require.Equal(t, notifyq.ReasonReplaced, b.await(id, notifyq.StatusCancelled).Reason)
}

func TestCancelByKeyStaysInItsTenant(t *testing.T) {
	t.Parallel()
	b, op := newBundle(t), notifyq.Operation{Reason: "paid"}
	b.scheduled(email("pending"))
	b.end(notifyq.StatusSent, "", b.scheduled(email("sent")).ID)
	_, err := b.client.ForTenant("acme").CancelByKey(t.Context(), "pending", op)
	require.ErrorIs(t, err, notifyq.ErrNotFound)
	_, err = b.client.CancelByKey(t.Context(), "sent", op)
	require.ErrorIs(t, err, notifyq.ErrNotCancellable)
	for range 2 {
		job, err := b.client.CancelByKey(t.Context(), "pending", op)
		require.NoError(t, err)
		require.Equal(t, "paid", job.Reason)
	}
	require.Equal(t, 1, b.count("@operations"))
}

package features

import (
	"context"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/google/uuid"
	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"

	"github.com/notifyq/notifyq"
	"github.com/notifyq/notifyq/internal/test/level"
	"github.com/notifyq/notifyq/notifyqtype"
)

func TestPausedChannelOrTenantSendsNothingUntilResumed(t *testing.T) {
	t.Parallel()
	f := newFixture(t)

	ofChannel := f.schedule(sms(annPhone, "paused channel"))
	ofTenant := f.schedule(inTenant("acme", email(bob, "paused tenant")))
	require.NoError(t, f.client.PauseChannel(t.Context(), notifyq.ChannelSMS, byOperator))
	require.NoError(t, f.client.Limits().Set(t.Context(), "acme", notifyq.TenantLimits{Paused: true}, byOperator))

	f.startWorker(f.workerConfig())
	f.send(email(cleo, "not paused"))
	require.Equal(t, byOperator.Actor, f.awaitCause(ofChannel, notifyq.CauseChannelPaused).By)
	f.awaitCause(ofTenant, notifyqtype.CauseTenantPaused)

	require.NoError(t, f.client.ResumeChannel(t.Context(), notifyq.ChannelSMS, byOperator))
	f.await(ofChannel, notifyq.StatusSent)
	require.NoError(t, f.client.Limits().Set(t.Context(), "acme", notifyq.TenantLimits{}, byOperator))
	f.await(ofTenant, notifyq.StatusSent)
	require.Equal(t, []string{"not paused", "paused channel", "paused tenant"}, f.texts())
}

func TestOperatorFindsAndCancelsJobsWithAnAuditTrail(t *testing.T) {
	t.Parallel()
	f := newFixture(t)

	toAnn := f.schedule(forUser("ann", email(ann, "hello")))
	toBob := f.schedule(email(bob, "hello"))
	require.Equal(t, []uuid.UUID{toBob, toAnn}, f.list(notifyq.ListParams{Status: notifyq.StatusPending, Limit: 1}))
	require.Equal(t, []uuid.UUID{toBob}, f.list(notifyq.ListParams{Search: "Bob <BOB@example.com>"}))
	f.awaitCause(toBob, notifyq.CauseNoWorker)

	cancelled, err := f.client.CancelMany(t.Context(), notifyq.CancelParams{Filter: notifyq.ListParams{User: "ann"}, Operation: byOperator})
	require.NoError(t, err)
	require.Equal(t, 1, cancelled.Count)

	stats, err := f.client.Stats(t.Context())
	require.NoError(t, err)
	require.EqualValues(t, 1, stats.Jobs[notifyq.StatusPending])
	require.EqualValues(t, 1, stats.Jobs[notifyq.StatusCancelled])

	operations, err := f.client.Operations(t.Context(), toAnn)
	require.NoError(t, err)
	require.Len(t, operations, 1)
	require.Equal(t, byOperator, operations[0].Operation)

	entries, _, err := f.client.AuditLog(t.Context(), notifyq.AuditParams{Actor: byOperator.Actor})
	require.NoError(t, err)
	require.Len(t, entries, 1)
	require.Equal(t, "cancel_many", entries[0].Action)
}

func TestExplainShowsAJobsPlaceInTheQueue(t *testing.T) {
	t.Parallel()
	f := newFixture(t)

	f.schedule(email(ann, "running"))
	cfg := f.workerConfig()
	cfg.BatchSize = 1
	_, release := f.startBlockedWorker(cfg)

	next := f.schedule(withPriority(notifyq.PriorityHigh, email(bob, "next")))
	last := f.schedule(email(cleo, "last"))
	f.awaitCause(next, notifyqtype.CauseNext)
	f.awaitCause(last, notifyqtype.CauseBehind)

	release()
	f.awaitCause(last, notifyq.CauseSent)
	require.Equal(t, []string{"running", "next", "last"}, f.texts())
}

func TestHealthSaysWhenSlotsHoldABacklog(t *testing.T) {
	level.Slow(t)
	t.Parallel()
	f := newFixture(t)

	answer := make(chan struct{})
	defer close(answer)
	slow := notifyq.ProviderFunc(func(context.Context, notifyq.Delivery) (notifyq.Receipt, error) {
		<-answer
		return notifyq.Receipt{}, nil
	})

	for range 20 {
		f.schedule(email(bob, "waits"))
	}
	f.backdate(`update @notification_queue set next_attempt_at = now() - interval '2 minutes'`)

	cfg := f.workerConfig()
	cfg.Providers = map[notifyq.Channel]notifyq.ProviderConfig{notifyq.ChannelEmail: {Provider: slow, Timeout: patience}}
	cfg.Concurrency = 2
	cfg.BatchSize = 4                             // claimed jobs do not count as lag
	cfg.RecoveryInterval = 100 * time.Millisecond // the worker then updates its row every second
	f.startWorker(cfg)

	namesSlots := func(p notifyq.Problem) bool {
		return p.Code == notifyqtype.ProblemChannelLagging && strings.Contains(p.Do, "WORKER_CONCURRENCY")
	}
	require.EventuallyWithT(t, func(c *assert.CollectT) {
		health, err := f.client.Health(t.Context(), notifyq.HealthParams{Timeout: patience})
		require.NoError(c, err)
		require.True(c, slices.ContainsFunc(health.Problems, namesSlots), "%+v", health.Problems)
	}, patience, time.Second)
}

func TestFailuresThatHealthReportsAreRedrivenTogether(t *testing.T) {
	t.Parallel()
	f := newFixture(t)

	repair := f.failFor(ann, errRefused)
	first := f.schedule(email(ann, "first"))
	second := f.schedule(email(ann, "second"))
	f.startWorker(f.workerConfig())
	f.await(first, notifyq.StatusFailed)
	f.await(second, notifyq.StatusFailed)

	problem := f.awaitProblem(notifyqtype.ProblemJobsFailed)
	require.Equal(t, 2, problem.Count)
	require.Equal(t, "message refused", problem.Error)

	repair()
	redrive, err := f.client.StartRedrive(t.Context(), notifyq.StartRedriveParams{Status: problem.Status, Error: problem.Error})
	require.NoError(t, err)
	f.await(first, notifyq.StatusSent)
	f.await(second, notifyq.StatusSent)
	require.ElementsMatch(t, []string{"first", "second"}, f.texts()[2:])

	redrive, err = f.client.GetRedrive(t.Context(), redrive.ID)
	require.NoError(t, err)
	require.Equal(t, 2, redrive.Done)
}

func TestRestoredQueueDoesNotRepeatWhatTheVendorLogged(t *testing.T) {
	t.Parallel()
	f := newFixture(t)

	// Both jobs are pending in the backup.
	logged := f.schedule(email(ann, "sent after the backup"))
	unsent := f.schedule(email(bob, "never sent"))

	vendorLog := strings.NewReader("key,status\n" + logged.String() + ",delivered\n")
	replayed, err := f.client.Replay(t.Context(), notifyq.ReplayParams{VendorLog: vendorLog, Operation: byOperator})
	require.NoError(t, err)
	require.Equal(t, 1, replayed.Sent.Applied)

	f.startWorker(f.workerConfig())
	f.await(unsent, notifyq.StatusSent)
	require.Equal(t, notifyq.ReasonReported, f.await(logged, notifyq.StatusSent).Reason)
	require.Equal(t, []string{"never sent"}, f.texts())
}

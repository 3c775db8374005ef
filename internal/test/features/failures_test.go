package features

import (
	"context"
	"errors"
	"sync/atomic"
	"testing"
	"time"

	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"

	"github.com/notifyq/notifyq"
	"github.com/notifyq/notifyq/notifyqtest"
	"github.com/notifyq/notifyq/notifyqtype"
)

var (
	errBusy     = notifyq.WithScope(errors.New("mailbox busy"), notifyq.ScopeMessage)
	errRefused  = notifyq.Permanent(errors.New("message refused"))
	errNoCredit = notifyq.WithScope(notifyq.Misconfigured(errors.New("no credit")), notifyq.ScopeProvider)
)

// failFor makes the provider return err for a recipient, until repair is called.
func (f *fixture) failFor(recipient string, err error) (repair func()) {
	var repaired atomic.Bool
	f.provider.Answer = func(d notifyq.Delivery) (notifyq.Receipt, error) {
		if d.Recipient != recipient || repaired.Load() {
			return notifyq.Receipt{}, nil
		}
		return notifyq.Receipt{}, err
	}
	return func() { repaired.Store(true) }
}

// startBlockedWorker starts a worker with one slot, and returns during its first call. That call succeeds after release.
func (f *fixture) startBlockedWorker(cfg notifyq.WorkerConfig) (worker runningWorker, release func()) {
	f.t.Helper()
	released, release := context.WithCancel(f.t.Context())
	var called atomic.Bool
	f.provider.Answer = func(notifyq.Delivery) (notifyq.Receipt, error) {
		if called.Swap(true) {
			return notifyq.Receipt{}, nil
		}

		<-released.Done()
		return notifyq.Receipt{ProviderID: "blocked"}, nil
	}

	cfg.Concurrency = 1
	worker = f.startWorker(cfg)
	f.eventually(func(c *assert.CollectT) { require.True(c, called.Load()) })
	return worker, release
}

func TestFailingJobKeepsItsKeyThroughRetriesAndARedrive(t *testing.T) {
	t.Parallel()
	f := newFixture(t)

	repair := f.failFor(ann, notifyq.WithCode(errBusy, "4.2.1"))
	n := email(ann, "invoice")
	n.MaxAttempts = 2
	id := f.schedule(n)

	f.startWorker(f.workerConfig())
	require.Equal(t, notifyq.ReasonExhausted, f.await(id, notifyq.StatusDeadLettered).Reason)
	f.awaitCause(id, notifyqtype.CauseDeadLettered)

	repair()
	_, err := f.client.Redrive(t.Context(), id, byOperator)
	require.NoError(t, err)
	f.await(id, notifyq.StatusSent)

	var numbers []int
	for _, d := range f.provider.Deliveries() {
		require.Equal(t, id, d.Key)
		numbers = append(numbers, d.Attempt)
	}
	require.Equal(t, []int{1, 2, 1}, numbers)

	attempts, err := f.client.Attempts(t.Context(), id)
	require.NoError(t, err)
	require.Len(t, attempts, 3)
	require.Equal(t, "4.2.1", attempts[0].ErrorCode)
}

func TestThrottledJobWaitsAsLongAsTheProviderAsks(t *testing.T) {
	t.Parallel()
	f := newFixture(t)

	f.failFor(ann, notifyq.SlowDown(errBusy, time.Hour))
	id := f.schedule(email(ann, "throttled"))
	f.startWorker(f.workerConfig())
	f.awaitCause(id, notifyqtype.CauseRetry)

	job := f.await(id, notifyq.StatusPending)
	require.GreaterOrEqual(t, job.NextAttemptAt.Sub(job.CreatedAt), time.Hour)
	f.send(email(bob, "unaffected"))
	require.Equal(t, []string{"throttled", "unaffected"}, f.texts())
}

func TestAtMostOnceJobIsNotRetriedAfterAnUnknownOutcome(t *testing.T) {
	t.Parallel()
	f := newFixture(t)

	f.provider.Answer = func(d notifyq.Delivery) (notifyq.Receipt, error) {
		if d.Attempt == 1 {
			return notifyq.Receipt{}, notifyq.Ambiguous(errors.New("no response"))
		}
		return notifyq.Receipt{}, nil
	}

	f.startWorker(f.workerConfig())
	f.send(email(ann, "at least once"))

	n := email(bob, "at most once")
	n.OnAmbiguous = notifyq.AmbiguousPark
	require.Equal(t, notifyq.ReasonAmbiguous, f.await(f.schedule(n), notifyq.StatusDeadLettered).Reason)
	require.Equal(t, []string{"at least once", "at least once", "at most once"}, f.texts())
}

func TestJobPastItsDeadlineNeverReachesTheProvider(t *testing.T) {
	t.Parallel()
	f := newFixture(t)

	n := email(ann, "your taxi is here")
	n.ExpiresAt = time.Now().Add(time.Hour)
	id := f.schedule(n)
	f.backdate(`update @notification_queue set expires_at = now() - interval '1 second'`)

	cfg := f.workerConfig()
	cfg.RecoveryInterval = pollInterval
	f.startWorker(cfg)
	require.Equal(t, notifyq.ReasonExpired, f.await(id, notifyq.StatusFailed).Reason)
	require.Empty(t, f.texts())
}

func TestOutageOpensACircuitAndCostsNoAttempts(t *testing.T) {
	t.Parallel()
	f := newFixture(t)

	repair := f.failFor(ann, errNoCredit)
	id := f.schedule(email(ann, "receipt"))
	f.startWorker(f.workerConfig())
	f.awaitCause(id, notifyq.CauseProviderLeftAlone)
	require.Equal(t, notifyq.ChannelEmail, f.awaitProblem(notifyqtype.ProblemCircuitOpen).Channel)

	repair()
	require.Equal(t, 1, f.await(id, notifyq.StatusSent).AttemptCount)
	require.Greater(t, len(f.provider.To(ann)), 1)
}

func TestBackupProviderTakesOverDuringAnOutage(t *testing.T) {
	t.Parallel()
	f := newFixture(t)

	primary := &notifyqtest.Provider{Answer: func(notifyq.Delivery) (notifyq.Receipt, error) {
		return notifyq.Receipt{}, errNoCredit
	}}
	route := &notifyq.Route{Failover: []notifyq.ProviderConfig{
		{Name: "primary", Provider: primary},
		{Name: "backup", Provider: f.provider},
	}}

	cfg := f.workerConfig()
	cfg.Providers[notifyq.ChannelEmail] = notifyq.ProviderConfig{Route: route}
	f.startWorker(cfg)

	require.Equal(t, "backup", f.send(email(ann, "receipt")).Provider)
	require.NotEmpty(t, primary.To(ann))
	require.Equal(t, []string{"receipt"}, f.texts())
}

func TestFrozenWorkerLosesItsJobToAnother(t *testing.T) {
	t.Parallel()
	f := newFixture(t)

	id := f.schedule(email(ann, "receipt"))
	cfg := f.workerConfig()
	cfg.BatchSize = 1 // no room to claim the job again
	frozen, release := f.startBlockedWorker(cfg)
	f.awaitCause(id, notifyqtype.CauseDelivering)

	f.backdate(`update @notification_queue set leased_until = now() - interval '1 second'`)
	cfg.RecoveryInterval = pollInterval
	f.startWorker(cfg)
	sent := f.await(id, notifyq.StatusSent)
	require.Equal(t, []string{"receipt", "receipt"}, f.texts())
	require.Equal(t, id, f.provider.Deliveries()[1].Key)

	release()
	frozen.stop()
	require.EqualValues(t, 1, frozen.Stats().LeaseLost)
	require.Equal(t, sent, f.await(id, notifyq.StatusSent), "the late result changes nothing")
}

func TestStoppingWorkerCompletesItsCallAndStartsNoOther(t *testing.T) {
	t.Parallel()
	f := newFixture(t)

	running := f.schedule(withPriority(notifyq.PriorityHigh, email(ann, "running")))
	waiting := f.schedule(email(bob, "waiting"))
	worker, release := f.startBlockedWorker(f.workerConfig())
	f.await(waiting, notifyq.StatusProcessing)

	go worker.stop()
	require.Zero(t, f.await(waiting, notifyq.StatusPending).AttemptCount)

	release()
	worker.stop()
	f.await(running, notifyq.StatusSent)
	require.Equal(t, []string{"running"}, f.texts())
}

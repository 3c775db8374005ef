package integration

import (
	"context"
	"runtime"
	"testing"
	"time"

	"github.com/google/uuid"
	"github.com/stretchr/testify/require"

	"github.com/notifyq/notifyq"
	"github.com/notifyq/notifyq/internal/store"
)

// Covers each way a call can end, under both policies.
func TestPolicyDecidesHowAmbiguousOutcomeIsHandled(t *testing.T) {
	t.Parallel()
	returns := func(err error) func(context.Context) error {
		return func(context.Context) error { return err }
	}
	for name, c := range map[string]struct {
		class string
		first func(ctx context.Context) error
		known bool // whether the message is known not to have been accepted
	}{
		"ambiguous": {"ambiguous", returns(notifyq.Ambiguous(errNo)), false},
		"timeout":   {"timeout", func(ctx context.Context) error { <-ctx.Done(); return ctx.Err() }, false},
		"panic":     {"panic", func(context.Context) error { panic("oh") }, false},
		"exit":      {"panic", func(context.Context) error { runtime.Goexit(); return nil }, false},
		"transient": {"transient", returns(errNo), true},
		// The call timed out, but the provider knows that nothing was written.
		"marked timeout": {"transient", func(ctx context.Context) error {
			<-ctx.Done()
			return notifyq.RetryAfter(ctx.Err(), time.Millisecond)
		}, true},
	} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			b := newBundle(t)
			park, retry := b.schedule(parked), b.schedule()
			p := newCourier(func(ctx context.Context, d notifyq.Delivery) error {
				if d.Attempt == 1 {
					return c.first(ctx)
				}
				return nil
			})
			cfg := b.config(p)
			cfg.RecordEvents = true
			if name == "timeout" || name == "marked timeout" { // in other cases, a late error would count as a timeout
				cfg.Providers["EMAIL"] = notifyq.ProviderConfig{Provider: p, Timeout: time.Millisecond}
			}
			b.start(cfg)
			require.Equal(t, 2, b.await(retry, notifyq.StatusSent).AttemptCount)
			require.Equal(t, c.class, b.failedAttempts(retry)[0].Class)
			if c.known {
				require.Equal(t, 2, b.await(park, notifyq.StatusSent).AttemptCount)
				return
			}
			job := b.await(park, notifyq.StatusDeadLettered)
			require.Equal(t, notifyq.ReasonAmbiguous, job.Reason)
			require.Equal(t, 1, job.AttemptCount)
			require.Equal(t, map[uuid.UUID]int{park: 1, retry: 2}, p.times())
			require.Equal(t, c.class, b.attempts(park)[0].Class)
			require.Len(t, b.events(), 2)
		})
	}
}

func TestAbandonedCallOfAParkedJobIsNotRepeated(t *testing.T) {
	t.Parallel()
	b := newBundle(t)
	c, results := ignoringContext()
	id := b.schedule(parked)
	cfg := b.config(c)
	cfg.Providers["EMAIL"] = notifyq.ProviderConfig{Provider: c, Timeout: 20 * time.Millisecond}
	b.start(cfg)
	job := b.await(id, notifyq.StatusDeadLettered)
	require.Equal(t, notifyq.ReasonAmbiguous, job.Reason)
	respondAll(t, results, 1, nil)
	require.Equal(t, job, b.job(id))
}

func TestPermanentFailureIsUnambiguousUnderEitherPolicy(t *testing.T) {
	t.Parallel()
	b := newBundle(t)
	id := b.schedule(parked)
	b.run(failing(notifyq.Permanent(errNo)))
	require.Equal(t, notifyq.ReasonRefused, b.await(id, notifyq.StatusFailed).Reason)
}

// A crashed worker may or may not have begun the call. started_at, written before the call, distinguishes the two.
func TestRecoveryParksOnlyCallsThatHadBegun(t *testing.T) {
	t.Parallel()
	b := newBundle(t)
	begun := b.schedule(parked)
	waiting := b.schedule(parked)
	retried := b.schedule()
	claims := b.crash(3)
	require.Len(t, claims, 3)
	for _, c := range claims {
		if c.ID != waiting {
			done, err := b.store.Start(t.Context(), b.Pool, []store.Assignment{{ID: c.ID, Token: c.token}}, time.Minute)
			require.NoError(t, err)
			require.Len(t, done.IDs, 1)
		}
	}
	b.expireLeases(begun, waiting, retried)
	c := accepting()
	cfg := b.config(c)
	cfg.RecordEvents = true
	b.start(cfg)
	job := b.await(begun, notifyq.StatusDeadLettered)
	require.Equal(t, notifyq.ReasonAmbiguous, job.Reason)
	require.Equal(t, notifyq.ReasonAmbiguous, b.logs.awaitJob(t, "job.dead_letter", begun).attrs["reason"])
	require.Equal(t, 2, b.await(waiting, notifyq.StatusSent).AttemptCount)
	require.Equal(t, 2, b.await(retried, notifyq.StatusSent).AttemptCount)
	require.Zero(t, c.times()[begun])
	require.Len(t, b.events(), 3)
}

func TestStartIsWrittenBeforeTheCallOfAParkedJob(t *testing.T) {
	t.Parallel()
	b := newBundle(t)
	id := b.schedule(parked)
	started := make(chan bool, 1)
	b.run(newCourier(func(ctx context.Context, d notifyq.Delivery) error {
		var at *time.Time
		err := b.Pool.QueryRow(ctx, b.sql(`select started_at from @notification_queue where id = $1`), d.Key).Scan(&at)
		started <- err == nil && at != nil
		return err
	}))
	require.True(t, <-started)
	b.await(id, notifyq.StatusSent)
}

// The write of started_at is fenced too: a worker that has lost the claim cannot start.
func TestParkedJobIsNotStartedAfterLeaseIsLost(t *testing.T) {
	t.Parallel()
	b := newBundle(t)
	id := b.schedule(parked)
	old := b.crash(1)[0]
	b.expireLeases(id)
	_, err := b.store.Recover(t.Context(), b.Pool, 10, false)
	require.NoError(t, err)
	b.crash(1)
	done, err := b.store.Start(t.Context(), b.Pool, []store.Assignment{{ID: id, Token: old.token}}, time.Minute)
	require.NoError(t, err)
	require.Empty(t, done)
	require.Zero(t, one[int64](b, `select count(*) from @notification_queue where started_at is not null`))
}

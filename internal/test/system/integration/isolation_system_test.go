package integration

import (
	"context"
	"fmt"
	"net/http"
	"sync/atomic"
	"testing"
	"time"

	"github.com/google/uuid"
	"github.com/stretchr/testify/require"

	"github.com/notifyq/notifyq"
)

// withAndWithoutScope runs test with one of our providers, and with a provider that returns unscoped instead.
func withAndWithoutScope(
	t *testing.T, vendor func(*testing.T) notifyq.Provider, unscoped error, test func(*testing.T, *scenario, notifyq.Provider),
) {
	t.Helper()
	t.Run("vendor", func(t *testing.T) {
		t.Parallel()
		onFleets(t, func(t *testing.T, s *scenario) { test(t, s, vendor(t)) })
	})
	t.Run("unscoped", func(t *testing.T) {
		t.Parallel()
		onFleets(t, func(t *testing.T, s *scenario) { test(t, s, failFaulty(unscoped)) })
	})
}

// settleFailures waits until the workers have had time to react to a fault.
func (s *scenario) settleFailures() {
	s.t.Helper()
	s.awaitCalls(3, failedCall)
	s.observe(2 * time.Second)
}

// awaitHeld waits until a hold keeps many due jobs in the queue. The simulator checks how often they are probed.
func (s *scenario) awaitHeld() {
	s.t.Helper()
	s.until("the failing jobs are held back", func() bool {
		return s.count(`@holds`) > 0 && s.count(`@notification_queue where status = 0 and next_attempt_at < now()`) > 500
	})
}

// requireChannelOpen fails if a vendor's provider, which states the scope of its errors, stopped the whole channel.
func (s *scenario) requireChannelOpen(p notifyq.Provider) {
	s.t.Helper()
	if _, unscoped := p.(notifyq.ProviderFunc); !unscoped {
		require.False(s.t, s.stopped, "the channel was stopped")
	}
}

func TestSystemIsolationOfMisconfiguredTenant(t *testing.T) {
	t.Parallel()
	vendor := mockSES(http.StatusBadRequest, `{"__type":"MessageRejected","message":"Email address is not verified."}`)
	withAndWithoutScope(t, vendor, notifyq.Misconfigured(errNo), func(t *testing.T, s *scenario, p notifyq.Provider) {
		s.add(1000, fromTenant("a"), faultyRecipient)
		s.serve(p)
		s.settleFailures()
		s.send("the code", fromTenant("b"), loginCode)
		s.send("a NORMAL mail", fromTenant("c"))
		s.awaitHeld()
		require.Equal(t, 1000, s.unfinished())
	})
}

func TestSystemIsolationOfTenantWithFailingSMSCodes(t *testing.T) {
	t.Parallel()
	onFleets(t, func(t *testing.T, s *scenario) {
		s.address = func(n int64) string { return fmt.Sprintf("+1555%07d", n) }
		s.add(1000, fromTenant(faulty), loginCode)
		s.serve(failFaulty(errNo))
		s.settleFailures()
		s.send("a LOW message", withPriority(notifyq.PriorityLow))
		s.send("the code", fromTenant("b"), loginCode)
		s.awaitHeld()
		require.Equal(t, 1000, s.unfinished())
	}, "three workers", "one slot", "shared rate")
}

func TestSystemIsolationOfMissingTemplate(t *testing.T) {
	t.Parallel()
	vendor := mockSES(http.StatusNotFound, `{"__type":"NotFoundException","message":"Template welcome does not exist."}`)
	withAndWithoutScope(t, vendor, notifyq.Misconfigured(errNo), func(t *testing.T, s *scenario, p notifyq.Provider) {
		s.add(120, func(n *notifyq.Notification) { n.Payload = []byte(`{"template":{"id":"` + faulty + `"}}`) })
		s.serve(p)
		s.settleFailures()
		s.send("a good mail")
		require.Equal(t, 120, s.unfinished(), "the good mail does not wait until the others have failed")
		s.observe(time.Second)
		s.send("the code", loginCode)
	})
}

func TestSystemIsolationOfDeferringDomain(t *testing.T) {
	t.Parallel()
	vendor := mockSMTP("451 4.7.1 Too many messages, try again later")
	withAndWithoutScope(t, vendor, notifyq.SlowDown(errNo, 0), func(t *testing.T, s *scenario, p notifyq.Provider) {
		s.add(300, someOf(1, 3, faultyDomain))
		s.serve(p)
		s.awaitCalls(3, failedCall)
		s.send("the code", loginCode)
		s.awaitAccepted(200 + 1)
		s.awaitCount(notifyq.StatusSent, 200+1)
		require.Equal(t, 100, s.unfinished())
		s.requireChannelOpen(p)
	})
}

func TestSystemIsolationOfFullMailboxes(t *testing.T) {
	t.Parallel()
	withAndWithoutScope(t, mockSMTP("452 4.2.2 Mailbox full"), errNo, func(t *testing.T, s *scenario, p notifyq.Provider) {
		s.add(3, faultyRecipient)
		s.serve(p)
		s.awaitCalls(6, failedCall)
		s.observe(time.Second)
		// Without a scope, ten failures in a row look like an outage.
		stoppedEarly := s.stopped && s.countCalls(failedCall) < 10
		s.send("the code", loginCode)
		require.False(t, stoppedEarly, "the channel was stopped")
		require.Equal(t, 3, s.unfinished())
	})
}

func TestSystemIsolationOfManyFullMailboxes(t *testing.T) {
	t.Parallel()
	s := newScenario(t)
	s.add(50, faultyRecipient)
	s.serve(mockSMTP("452 4.2.2 Mailbox full")(t))
	s.awaitCalls(100, failedCall)
	s.send("the code", loginCode)
	require.False(t, s.stopped, "the channel was stopped")
}

func TestSystemIsolationOfRetryAfter(t *testing.T) {
	t.Parallel()
	onFleets(t, func(t *testing.T, s *scenario) {
		s.serve(failFaulty(notifyq.RetryAfter(errNo, 3*time.Hour)))
		for range 20 { // spread out, because a single burst of failures never opens a circuit
			s.add(1, faultyRecipient)
			s.observe(150 * time.Millisecond)
		}
		s.send("the code", loginCode)
		require.False(t, s.stopped, "the channel was stopped")
		s.until("all 20 wait for hours", func() bool {
			return s.count(`@notification_queue where next_attempt_at > now() + interval '2 hours'`) == 20
		})
		require.Equal(t, 20, s.countCalls(failedCall))
	})
}

func TestSystemIsolationOfThrottledChat(t *testing.T) {
	t.Parallel()
	withAndWithoutScope(t, mockSlack, notifyq.SlowDown(errNo, time.Second), func(t *testing.T, s *scenario, p notifyq.Provider) {
		s.address, s.payload = func(n int64) string { return fmt.Sprintf("C%08d", n) }, `{"text":"Hello"}`
		s.add(100, func(n *notifyq.Notification) { n.Recipient = faulty })
		s.add(100)
		s.serve(p)
		s.awaitAccepted(100)
		s.send("the code", loginCode)
		s.requireChannelOpen(p)
	})
}

func TestSystemIsolationOfBadDeviceTokens(t *testing.T) {
	t.Parallel()
	withAndWithoutScope(t, mockAPNs, notifyq.Misconfigured(errNo), func(t *testing.T, s *scenario, p notifyq.Provider) {
		s.address, s.payload = func(n int64) string { return fmt.Sprintf("%064x", n) }, `{"title":"Hello"}`
		s.add(300, someOf(3, 10, faultyRecipient))
		s.serve(p)
		s.awaitAccepted(210)
		s.observe(2 * time.Second) // only bad tokens are left
		s.send("the code", loginCode)
		s.requireChannelOpen(p)
	})
}

// hangAfterPrefetch drains a backlog at 1 ms a call, so that the workers prefetch, and then makes calls hang. It returns
// once such a call has started. Calls are fast again after restore.
func (s *scenario) hangAfterPrefetch() (ids []uuid.UUID, restore func()) {
	s.t.Helper()
	const fast = 1500
	var calls atomic.Int64
	restored := make(chan struct{})
	ids = s.add(2 * fast)
	s.serve(notifyq.ProviderFunc(func(ctx context.Context, _ notifyq.Delivery) (notifyq.Receipt, error) {
		wait := time.Millisecond
		if calls.Add(1) > fast {
			wait = time.Hour
		}
		select {
		case <-time.After(wait):
		case <-restored:
		case <-ctx.Done():
		}
		return notifyq.Receipt{}, ctx.Err()
	}), noTimeout)
	s.until("calls hang", func() bool { return calls.Load() > fast })
	s.t.Logf("%d jobs prefetched", s.workers[0].Stats().Waiting)
	return ids, func() { close(restored) }
}

func TestSystemIsolationEndsWhenJobsAreCancelled(t *testing.T) {
	t.Parallel()
	s := newScenario(t)
	ids := s.add(40, faultyRecipient)
	s.serve(failFaulty(errNo))
	s.until("the circuit opens", func() bool { return s.stopped })
	for _, id := range ids {
		s.cancelWhenPending(id)
	}
	cancelled := time.Now()
	s.until("the circuit closes", func() bool { return !s.workers[0].Stats().Doubted[notifyq.ChannelEmail] })
	t.Logf("closed after %.1f s", time.Since(cancelled).Seconds())
	require.Zero(t, s.send("a new mail"))
}

func (s *scenario) cancelWhenPending(id uuid.UUID) {
	s.t.Helper()
	s.until("the job is cancelled", func() bool {
		job, err := s.client.Cancel(s.t.Context(), id, notifyq.Operation{})
		return err == nil && job.Status == notifyq.StatusCancelled
	})
}

package integration

import (
	"testing"
	"time"

	"github.com/google/uuid"
	"github.com/stretchr/testify/require"

	"github.com/notifyq/notifyq"
)

// outlasting is a worker whose deliveries may take longer than its lease.
func (b *bundle) outlasting(p notifyq.Provider, id string, lease, timeout time.Duration) notifyq.WorkerConfig {
	cfg := b.config(p)
	cfg.ID, cfg.Lease = id, lease
	cfg.Providers["EMAIL"] = notifyq.ProviderConfig{Provider: p, Timeout: timeout}
	return cfg
}

// A mail server may take ten minutes for the final dot. Whoever asks again meanwhile sends the mail twice.
func TestDeliveryThatOutlastsItsLeaseIsMadeOnce(t *testing.T) {
	t.Parallel()
	b := newBundle(t)
	ids := []uuid.UUID{b.schedule(), b.schedule(parked)}
	c, answers := held()
	b.start(b.outlasting(c, "first", 3*time.Second, time.Minute))
	for range ids {
		c.next(t)
	}
	second := accepting()
	b.start(b.outlasting(second, "second", 3*time.Second, time.Minute)) // it recovers all the time
	claimed := one[time.Time](b, `select min(locked_at) from @notification_queue`)
	require.Eventually(t, func() bool { return one[bool](b, `select now() > $1::timestamptz + interval '7 seconds'`, claimed) }, patience, poll)
	answerAll(t, answers, len(ids), nil)
	for _, id := range ids {
		require.Equal(t, 1, b.await(id, notifyq.StatusSent).AttemptCount)
	}
	requireOnce(t, c, ids)
	require.Empty(t, second.all())
	require.Empty(t, b.logs.matching("jobs.recovered", nil))
}

func TestHungDeliveryIsGivenUpAtItsTimeoutHoweverShortTheLease(t *testing.T) {
	t.Parallel()
	b := newBundle(t)
	id := b.schedule(withAttempts(1))
	c, answers := deaf()
	timeout := 2500 * time.Millisecond
	b.start(b.outlasting(c, "first", time.Second, timeout))
	entry := b.logs.awaitJob(t, "provider.stuck", id)
	require.GreaterOrEqual(t, entry.attrs["durationMs"], timeout.Milliseconds())
	b.await(id, notifyq.StatusDeadLettered)
	attempts := b.attempts(id)
	require.Len(t, attempts, 1)
	require.Equal(t, "timeout", attempts[0].Class, "it had its lease until then")
	answerAll(t, answers, 1, nil)
}

package integration

import (
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/notifyq/notifyq"
)

// outlasting configures a worker whose deliveries may take longer than its lease.
func (b *bundle) outlasting(p notifyq.Provider, id string, lease, timeout time.Duration) notifyq.WorkerConfig {
	cfg := b.config(p)
	cfg.ID, cfg.Lease = id, lease
	cfg.Providers["EMAIL"] = notifyq.ProviderConfig{Provider: p, Timeout: timeout}
	return cfg
}

func TestHungDeliveryRunsUntilItsTimeoutDespiteShortLease(t *testing.T) {
	t.Parallel()
	b := newBundle(t)
	id := b.schedule(withAttempts(1))
	c, results := ignoringContext()
	timeout := 2500 * time.Millisecond
	b.start(b.outlasting(c, "first", time.Second, timeout))
	entry := b.logs.awaitJob(t, "provider.stuck", id)
	require.GreaterOrEqual(t, entry.attrs["durationMs"], timeout.Milliseconds())
	b.await(id, notifyq.StatusDeadLettered)
	attempts := b.attempts(id)
	require.Len(t, attempts, 1)
	require.Equal(t, "timeout", attempts[0].Class, "it had its lease until then")
	respondAll(t, results, 1, nil)
}

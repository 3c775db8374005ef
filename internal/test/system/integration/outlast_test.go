package integration

import (
	"testing"

	"github.com/stretchr/testify/require"

	"github.com/notifyq/notifyq"
)

func TestHungDeliveryRunsUntilItsTimeoutDespiteShortLease(t *testing.T) {
	t.Parallel()
	b := newBundle(t)
	id := b.schedule(withAttempts(1))
	c, results := ignoringContext()
	timeout := 5 * renewableLease / 2
	cfg := b.config(c)
	cfg.Providers["EMAIL"] = notifyq.ProviderConfig{Provider: c, Timeout: timeout}
	cfg.Lease = renewableLease
	b.start(cfg)
	entry := b.logs.awaitJob(t, "provider.stuck", id)
	require.GreaterOrEqual(t, entry.attrs["durationMs"], timeout.Milliseconds())
	b.await(id, notifyq.StatusDeadLettered)
	attempts := b.attempts(id)
	require.Len(t, attempts, 1)
	require.Equal(t, "timeout", attempts[0].Class)
	respondAll(t, results, 1, nil)
}

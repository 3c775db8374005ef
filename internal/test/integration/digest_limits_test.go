package integration

import (
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/notifyq/notifyq"
)

func TestDigestIsSentWhileItsTenantsBacklogIsFull(t *testing.T) {
	t.Parallel()
	b := newBundle(t)
	require.NoError(t, b.client.Limits().Set(t.Context(), "acme", notifyq.TenantLimits{Backlog: 1}, operator))
	item := b.schedule(func(n *notifyq.Notification) { n.Tenant, n.Digest = "acme", &notifyq.Digest{Window: time.Hour} })
	b.exec(`update @notification_queue set next_attempt_at = now()`)
	b.run(accepting())
	b.await(b.await(item, notifyq.StatusCancelled).DigestID, notifyq.StatusSent)
}

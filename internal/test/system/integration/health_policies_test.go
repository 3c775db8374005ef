package integration

import (
	"testing"

	"github.com/stretchr/testify/require"

	"github.com/notifyq/notifyq"
	"github.com/notifyq/notifyq/notifyqtype"
)

func TestHealthReportsAMissingUnsubscribeURL(t *testing.T) {
	t.Parallel()
	b := newBundle(t)
	require.NoError(t, b.client.Policies().Set(t.Context(), "news", notifyq.Policy{Unsubscribe: true}, operator))
	b.idleWorker()
	b.run(accepting())
	id := b.schedule(func(n *notifyq.Notification) { n.Tenant, n.Category = "acme", "news" })
	b.awaitPolicyCause(id, notifyqtype.CausePolicyUnusable)
	require.Contains(t, b.health(b.client, "warning policy_unusable").Problems[0].Text, "news")
	b.health(b.client.ForTenant("acme"), "warning policy_unusable")
	b.health(b.client.ForTenant("other"))
}

package notifyq_test

import (
	"testing"

	"github.com/stretchr/testify/require"

	"github.com/notifyq/notifyq"
)

func TestCampaignThatPassesATenantlessSuppressionIsLoggedOnce(t *testing.T) {
	t.Parallel()
	b := newBundle(t)
	entry := notifyq.Suppression{Channel: notifyq.ChannelEmail, Address: "u@example.test"}
	_, err := b.client.Suppressions().Add(t.Context(), entry, notifyq.Operation{})
	require.NoError(t, err)
	ids := b.schedule(5, func(n *notifyq.Notification) { n.Tenant = "shop" })
	b.start(b.config(acceptsAll))
	for _, id := range ids {
		b.await(id, notifyq.StatusSent)
	}
	require.Len(t, b.logged("suppression.not_applied"), 1)
}

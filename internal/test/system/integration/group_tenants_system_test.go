package integration

import (
	"strconv"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/notifyq/notifyq"
)

func TestSystemGroupIsCancelledInHundredsOfTenants(t *testing.T) {
	t.Parallel()
	const tenants = 250
	b := newBundle(t)
	scheduled := 0
	b.scheduleMany(2*tenants, memberOf("news"), func(n *notifyq.Notification) {
		n.Tenant = "t" + strconv.Itoa(scheduled%tenants)
		scheduled++
	})
	all := b.client.Group("news").InAllTenants()
	done, err := all.Cancel(t.Context(), notifyq.Operation{})
	require.NoError(t, err)
	require.Equal(t, notifyq.GroupCancellation{Cancelled: 40, More: true, Tenants: tenants}, done)
	progress, err := all.Progress(t.Context())
	require.NoError(t, err)
	require.True(t, progress.Cancelling)

	p := accepting()
	cfg := b.config(p)
	cfg.RecoveryInterval = 100 * time.Millisecond
	b.start(cfg)
	b.awaitCount(notifyq.StatusCancelled, 2*tenants)
	require.Eventually(t, func() bool { return b.count("@groups where sweep_after is not null") == 0 }, patience, poll)
	requireOnce(t, p, nil)
}

package integration

import (
	"testing"

	"github.com/stretchr/testify/require"

	"github.com/notifyq/notifyq"
)

func TestLargeAtMostOnceMailIsRequeuedOnlyBeforeItsCall(t *testing.T) {
	t.Parallel()
	b := newBundle(t)
	n := largeMail("invoice", 100_000)
	n.OnAmbiguous = notifyq.AmbiguousPark
	id := b.scheduled(n).ID
	recovered := func() notifyq.Status {
		b.expireLeases(id)
		_, err := b.store.Recover(t.Context(), b.Pool, 10, false)
		require.NoError(t, err)
		return b.job(id).Status
	}
	b.crash(1)
	require.Equal(t, notifyq.StatusPending, recovered(), "the call had not started")

	b.crash(1)
	b.exec(`update @notification_queue set started_at = now()`)
	require.Equal(t, notifyq.StatusDeadLettered, recovered())

	_, err := b.client.Redrive(t.Context(), id, notifyq.Operation{})
	require.NoError(t, err)
	b.run(accepting())
	b.await(id, notifyq.StatusSent)
}

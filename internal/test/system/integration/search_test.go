package integration

import (
	"testing"

	"github.com/stretchr/testify/require"

	"github.com/notifyq/notifyq"
)

// A bulk redrive or an erasure finds jobs first and changes them in a separate transaction. It must respect
// changes made in between.

func TestRedriveSkipsJobsErasedAfterTheSearch(t *testing.T) {
	t.Parallel()
	b := newBundle(t)
	ids := b.scheduleAll(emails("k", 3))
	b.end(notifyq.StatusDeadLettered, notifyq.ReasonExhausted, ids...)
	client := b.newClient(b.hookedPool("given as", func() {
		erased, err := b.client.EraseRecipient(t.Context(), "u@example.test")
		require.NoError(t, err)
		require.Equal(t, 3, erased.Erased)
	}), notifyq.ClientConfig{})

	done, err := client.RedriveMany(t.Context(), notifyq.RedriveParams{})
	require.NoError(t, err)
	require.Zero(t, done)
	require.Zero(t, b.count("@notification_queue"))
}

func TestRedriveSkipsJobsRedrivenAfterTheSearch(t *testing.T) {
	t.Parallel()
	b := newBundle(t)
	ids := b.scheduleAll(emails("k", 3))
	b.end(notifyq.StatusDeadLettered, notifyq.ReasonExhausted, ids...)
	client := b.newClient(b.hookedPool("given as", func() {
		done, err := b.client.RedriveMany(t.Context(), notifyq.RedriveParams{Limit: 2})
		require.NoError(t, err)
		require.Equal(t, notifyq.Redriven{Retried: 2, Remaining: 1}, done)
		b.end(notifyq.StatusSent, "", ids[0])
	}), notifyq.ClientConfig{})

	done, err := client.RedriveMany(t.Context(), notifyq.RedriveParams{})
	require.NoError(t, err)
	require.Equal(t, notifyq.Redriven{Retried: 1}, done)
	require.Equal(t, notifyq.StatusSent, b.job(ids[0]).Status)
	require.Equal(t, 2, b.count("@notification_queue"))
}

func TestErasureSkipsJobsClaimedAfterTheSearch(t *testing.T) {
	t.Parallel()
	b := newBundle(t)
	b.scheduleAll(emails("k", 3))
	client := b.newClient(b.hookedPool("page as materialized", func() {
		require.Len(t, b.crash(2), 2)
	}), notifyq.ClientConfig{})

	erased, err := client.EraseRecipient(t.Context(), "u@example.test")
	require.NoError(t, err)
	require.Equal(t, notifyq.Erased{Cancelled: 1, Erased: 1, InFlight: 2}, erased)
	require.Equal(t, 2, b.count("@notification_queue where status = 1"))
}

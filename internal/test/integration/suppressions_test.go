package integration

import (
	"testing"

	"github.com/stretchr/testify/require"

	"github.com/notifyq/notifyq"
)

func (b *bundle) addSuppression(s notifyq.Suppression) notifyq.Suppression {
	b.t.Helper()
	stored, err := b.client.Suppressions().Add(b.t.Context(), s, operator)
	require.NoError(b.t, err)
	return stored
}

func (b *bundle) findSuppressions(f notifyq.SuppressionFilter) []notifyq.Suppression {
	b.t.Helper()
	page, _, err := b.client.Suppressions().List(b.t.Context(), f, 0, "")
	require.NoError(b.t, err)
	return page
}

func TestFirstSuppressionAppliesToTheNextJob(t *testing.T) {
	t.Parallel()
	b, c := newBundle(t), accepting()
	b.run(c)
	send := func(key string, want notifyq.Status) notifyq.Job {
		n := emails(key, 1)[0]
		n.Recipient = "ann@example.test"
		s, err := b.client.Schedule(t.Context(), n)
		require.NoError(t, err)
		return b.await(s.ID, want)
	}
	send("before", notifyq.StatusSent)
	entry := b.addSuppression(notifyq.Suppression{Channel: "EMAIL", Address: "Ann <ANN@example.test>"})
	job := send("suppressed", notifyq.StatusCancelled)
	require.Equal(t, "suppressed", job.Reason)
	require.Zero(t, job.AttemptCount)
	require.Equal(t, []notifyq.Suppression{entry}, b.findSuppressions(notifyq.SuppressionFilter{}))

	removed, err := b.client.Suppressions().Remove(t.Context(), notifyq.SuppressionFilter{Address: "ann@EXAMPLE.test"}, operator)
	require.NoError(t, err)
	require.Equal(t, 1, removed)
	send("after", notifyq.StatusSent)
	require.Len(t, c.all(), 2)
}

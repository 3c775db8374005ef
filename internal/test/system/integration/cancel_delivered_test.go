package integration

import (
	"testing"
	"time"

	"github.com/google/uuid"
	"github.com/stretchr/testify/require"

	"github.com/notifyq/notifyq"
)

// These jobs have the status CANCELLED, but a successful cancellation would imply that the recipient gets nothing.
func TestCancelFailsIfAnotherJobDeliversTheMessage(t *testing.T) {
	t.Parallel()
	for reason, deliver := range map[string]func(*bundle) uuid.UUID{
		notifyq.ReasonDigested: func(b *bundle) uuid.UUID {
			item := b.schedule(func(n *notifyq.Notification) { n.Digest = &notifyq.Digest{Window: time.Hour} })
			b.reachDeadline(item)
			b.run(accepting())
			return item
		},
		notifyq.ReasonFallbackStarted: func(b *bundle) uuid.UUID {
			primary, fallback := b.scheduleWithFallback()
			b.reachDeadline(fallback)
			b.start(b.fallbackConfig(nil))
			b.await(fallback, notifyq.StatusSent)
			return primary
		},
	} {
		t.Run(reason, func(t *testing.T) {
			t.Parallel()
			b := newBundle(t)
			want := b.await(deliver(b), notifyq.StatusCancelled)
			require.Equal(t, reason, want.Reason)

			got, err := b.client.Cancel(t.Context(), want.ID, notifyq.Operation{})
			require.ErrorIs(t, err, notifyq.ErrNotCancellable)
			require.Equal(t, want, got)
			_, err = b.client.CancelByKey(t.Context(), want.IdempotencyKey, notifyq.Operation{})
			require.ErrorIs(t, err, notifyq.ErrNotCancellable)
		})
	}
}

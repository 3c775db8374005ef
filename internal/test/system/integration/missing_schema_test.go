package integration

import (
	"testing"

	"github.com/stretchr/testify/require"

	"github.com/notifyq/notifyq"
	"github.com/notifyq/notifyq/internal/test/dbtest"
)

func TestScheduleReportsMissingMigrations(t *testing.T) {
	t.Parallel()
	client, err := notifyq.NewClient(dbtest.New(t).Pool, dbtest.WithMargins(notifyq.ClientConfig{Schema: "nowhere"}))
	require.NoError(t, err)
	_, err = client.Schedule(t.Context(), notifyq.Notification{
		IdempotencyKey: "k", Recipient: "u@example.test", Channel: notifyq.ChannelEmail, Payload: []byte(`{}`),
	})
	require.ErrorIs(t, err, notifyq.ErrSchema)
	require.ErrorContains(t, err, "run the migrations")
}

package cli

import (
	"testing"

	"github.com/stretchr/testify/require"

	"github.com/notifyq/notifyq"
	"github.com/notifyq/notifyq/internal/store"
)

func TestCommandsShowTheDeliveryState(t *testing.T) {
	t.Parallel()
	l := newLive(t)
	job, err := l.client.Schedule(t.Context(), notifyq.Notification{
		IdempotencyKey: "k", Recipient: "ann@example.com", Channel: notifyq.ChannelEmail, Payload: []byte(`{}`),
	})
	require.NoError(t, err)
	l.exec(t, finishSQL(store.StatusSent))
	_, err = l.client.RecordReports(t.Context(), []notifyq.Report{
		{Provider: "ses", JobID: job.ID, Kind: notifyq.ReportBounced, Code: "5.1.1", Detail: "\x1b[2J"},
	})
	require.NoError(t, err)
	require.Regexp(t, `delivery\W+bounced`, l.ok(t, "show", "k"))
	require.Contains(t, l.ok(t, "explain", "k"), "The notification bounced")
	require.Contains(t, l.ok(t, "list"), "bounced")
	history := l.ok(t, "history", "k")
	require.Contains(t, history, `ses reported bounced for ann@example.com: "5.1.1`)
	require.NotContains(t, history, "\x1b")
}

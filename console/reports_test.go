package console_test

import (
	"testing"

	"github.com/stretchr/testify/require"

	"github.com/notifyq/notifyq"
	"github.com/notifyq/notifyq/console"
	"github.com/notifyq/notifyq/internal/test/level"
)

func TestJobPageShowsMaskedReports(t *testing.T) {
	level.Slow(t)
	t.Parallel()
	b := open(t, console.Options{})
	job := b.schedule(notifyq.Notification{IdempotencyKey: "k"})
	b.deliver(nil)
	_, err := b.client.RecordReports(t.Context(), []notifyq.Report{
		{Provider: "ses", JobID: job.ID, Kind: notifyq.ReportDelivered},
		{Provider: "ses", JobID: job.ID, Kind: notifyq.ReportBounced, Address: "roberta@example.com", Detail: "<blink> roberta@example.com"},
	})
	require.NoError(t, err)
	page := b.get("jobs/" + job.ID.String())
	require.Contains(t, page, "Hard bounce (copy to ")
	require.NotContains(t, page, "roberta")
	require.NotContains(t, page, "<blink>")
	require.Contains(t, b.get("activity"), `<span class="tag good">Delivered</span>`)
}

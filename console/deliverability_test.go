package console_test

import (
	"net/http"
	"testing"

	"github.com/stretchr/testify/require"

	"github.com/notifyq/notifyq"
	"github.com/notifyq/notifyq/console"
	"github.com/notifyq/notifyq/internal/test/level"
)

func TestDeliverabilityLeadsToTheBouncedJobs(t *testing.T) {
	level.Slow(t)
	t.Parallel()
	b := open(t, console.Options{})
	bounced := b.schedule(notifyq.Notification{IdempotencyKey: "a", Tenant: "acme", Group: "<blink>", Category: "news"})
	other := b.schedule(notifyq.Notification{IdempotencyKey: "b", Tenant: "acme", Group: "<blink>", Category: "news"})
	_, err := b.client.RecordReports(t.Context(), []notifyq.Report{
		{Provider: "ses", JobID: bounced.ID, Kind: notifyq.ReportBounced}, {Provider: "ses", JobID: other.ID, Kind: notifyq.ReportDelivered},
	})
	require.NoError(t, err)
	for _, by := range []string{"tenant", "group", "category"} {
		page := b.get("deliverability?by=" + by)
		require.Regexp(t, `(?s)"tag bad">50.00%<.*"Complaints">0.00%<`, page)
		require.NotContains(t, page, "<blink>")
		list := b.follow(page, "1</a>")
		require.Contains(t, list, bounced.ID.String())
		require.NotContains(t, list, other.ID.String())
	}
	require.Contains(t, b.get("activity/cancel?category=codes"), "No pending jobs match")
	for _, path := range []string{"activity?deliveryState=lost", "activity?category=a+b", "deliverability?category=a+b"} {
		status, page := b.send(http.MethodGet, path, nil)
		require.Equal(t, http.StatusBadRequest, status)
		require.Contains(t, page, `<strong class="bad">`)
	}
}

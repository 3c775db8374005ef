package console_test

import (
	"strconv"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/notifyq/notifyq"
	"github.com/notifyq/notifyq/internal/test/level"
)

func TestPoliciesPageShowsDefaultsAndOwnOverrides(t *testing.T) {
	level.Slow(t)
	t.Parallel()
	b := open(t, acmeViewer(false))
	require.Contains(t, b.get("policies"), "No policies found")
	set := func(c *notifyq.Client, category string, p notifyq.Policy) {
		require.NoError(t, c.Policies().Set(t.Context(), category, p, notifyq.Operation{}))
	}
	for i := range 100 {
		set(b.client, "c"+strconv.Itoa(i), notifyq.Policy{Essential: true})
	}
	set(b.client.ForTenant("other"), "private", notifyq.Policy{})
	set(b.client.ForTenant("acme"), "news", notifyq.Policy{
		Limits: []notifyq.CategoryLimit{{Max: 2, Window: 150 * time.Minute, Channel: "SMS", Drop: true}}, TimeZone: "Asia/Tokyo",
		FallbackOnUndelivered: 2 * time.Minute, ExpireAfter: time.Hour,
		QuietHours: []notifyq.QuietHours{{From: "21:00", Until: "08:00", Days: []time.Weekday{time.Sunday, time.Saturday}}},
	})
	page := b.get("policies")
	require.Contains(t, page, ">Essential<")
	page = b.follow(page, "Next page")
	for _, want := range []string{"SMS: 2 in 150 minutes, then drop", "All channels: 21:00 to 08:00 on Sat, Sun", "Asia/Tokyo", "undelivered within 2 minutes", "expire 1 hour after"} {
		require.Contains(t, page, want)
	}
	require.NotContains(t, page, "private")
}

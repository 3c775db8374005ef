package engine

import (
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/notifyq/notifyq/internal/store"
)

// This is the example at the top of plan.go.
func TestPlanExample(t *testing.T) {
	t.Parallel()
	cj := newTestJobs(10, 100, ChannelConfig{Channel: "EMAIL"}, ChannelConfig{Channel: "SMS"})
	email, sms := cj.byChannel["EMAIL"], cj.byChannel["SMS"]
	email.latency.mean = 250 * time.Millisecond
	sms.latency.mean = 250 * time.Millisecond
	email.backlogPriority = normal
	for _, tenant := range []string{"C", "B", "A"} { // A is next in the round
		email.priorities[normal].partitions.add(store.Partition{Tenant: tenant})
	}
	now := time.Now()
	cj.put(tenantJobs(12, "EMAIL", "A", normal), now)
	require.Len(t, startAll(cj, now), 9)

	offers := make(map[string]int)
	cj.batch.divide(func(ch *channelState, limit int) int {
		offers[ch.Channel] = limit
		return limit
	})
	require.Equal(t, map[string]int{"EMAIL": 63, "SMS": 25}, offers)

	plans := make(map[string]channelPlan)
	for _, p := range cj.plan(now, false) {
		plans[p.Channel] = p
	}
	require.Equal(t, 3, plans["SMS"].Limit)
	require.Equal(t, 18, plans["EMAIL"].Limit)
	require.Equal(t, []store.Range{
		{Priority: high, Limit: 18},
		{Priority: normal, Partition: &store.Partition{Tenant: "B"}, Limit: 6},
		{Priority: normal, Partition: &store.Partition{Tenant: "C"}, Limit: 6},
		{Priority: normal, Partition: &store.Partition{Tenant: "A"}, Limit: 3},
	}, plans["EMAIL"].Ranges)
}

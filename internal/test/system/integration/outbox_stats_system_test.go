package integration

import (
	"testing"

	"github.com/stretchr/testify/require"
)

func TestSystemLargeOutboxCountsAreMarkedAsEstimates(t *testing.T) {
	t.Parallel()
	b := newBundle(t)
	const many, bound = 100_010, 100_000

	b.pending(5, "1 hour", 0)
	b.exec(`insert into @outbox_events (id, topic, key, body, failure_count)
		select gen_random_uuid(), 't', 'k', 'b', 3 from generate_series(1, $1::int)`, many)
	stats := b.outbox()
	require.True(t, stats.Estimated)
	require.EqualValues(t, bound, stats.Pending)
	require.Equal(t, map[int]int64{1: bound, 3: bound, 10: 0}, stats.Failing)

	b.exec(`update @outbox_events set parked_at = now(), parked_reason = 'disabled', endpoint = 'a' where failure_count = 3`)
	stats = b.outbox()
	require.True(t, stats.Estimated)
	require.EqualValues(t, 5, stats.Pending)
	require.EqualValues(t, bound, stats.Parked)
	require.EqualValues(t, bound, stats.Held)

	b.exec(`update @outbox_events set parked_at = null, parked_reason = null, endpoint = null, published_at = now() where failure_count = 3`)
	stats = b.outbox()
	require.True(t, stats.Estimated)
	require.InDelta(t, many, stats.Published, many/100, "whether or not it has been analyzed")
	b.exec(`analyze @outbox_events`)
	stats = b.outbox()
	require.True(t, stats.Estimated)
	require.InDelta(t, many, stats.Published, many/100)
	require.EqualValues(t, 5, stats.Pending)
	require.Zero(t, stats.Parked)
}

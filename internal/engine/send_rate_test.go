package engine

import (
	"testing"
	"time"

	"github.com/stretchr/testify/require"
)

func TestRateLimiterSpacesStartsWithMinimalBurst(t *testing.T) {
	t.Parallel()
	r := rateLimiter{rate: 10}
	now := time.Now()
	require.True(t, r.ready(now))
	r.takeStart(now)
	require.False(t, r.ready(now.Add(99*time.Millisecond)), "nor does the first start bring the second forward")
	require.True(t, r.ready(now.Add(100*time.Millisecond)))
	r.takeStart(now.Add(115 * time.Millisecond))
	require.True(t, r.ready(now.Add(200*time.Millisecond)), "a timer that is late does not move what follows")
	now = now.Add(time.Hour)
	r.takeStart(now)
	require.False(t, r.ready(now.Add(99*time.Millisecond)), "an idle hour does not allow a burst")
	r.refund()
	require.True(t, r.ready(now), "what did not start does not count")
}

func TestReservedStartsAreUsedInTimeOrLost(t *testing.T) {
	t.Parallel()
	now := time.Now()
	r := rateLimiter{rate: 10, shared: true}
	require.False(t, r.ready(now), "none is reserved")
	r.reservations = []reservation{{firstAt: now, starts: 2}, {firstAt: now.Add(time.Second), starts: 3}}
	require.True(t, r.ready(now))
	r.takeStart(now)
	require.False(t, r.ready(now.Add(99*time.Millisecond)))
	require.True(t, r.ready(now.Add(100*time.Millisecond)))
	require.Equal(t, 4, r.reservedStarts())
	require.False(t, r.ready(now.Add(900*time.Millisecond)), "that was for half a second ago")
	require.Equal(t, 3, r.reservedStarts())
	require.True(t, r.ready(now.Add(time.Second)))
}

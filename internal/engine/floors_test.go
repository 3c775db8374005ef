package engine

import (
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/notifyq/notifyq/internal/store"
)

func TestFloorsNeverHideAKnownJob(t *testing.T) {
	t.Parallel()
	cj, now := newTestJobs(1, 10, ChannelConfig{Channel: "A"}), time.Now()
	ch, until := cj.byChannel["A"], now.Add(time.Minute)
	found := func(at time.Time) []store.Oldest { return []store.Oldest{{Channel: "A", Priority: normal, At: at}} }
	floor := func() time.Time {
		p := channelPlan{channel: ch, full: true}
		p.add(store.Range{Priority: normal})
		return p.Ranges[0].Floor
	}
	require.False(t, cj.setFloors(found(now), until))
	require.Equal(t, now, floor())
	require.True(t, cj.setFloors(found(now.Add(-time.Minute)), until), "a late commit needs a claim")

	cj.beginFloorSearch()
	j := jobOf("A", normal)
	j.NextAttemptAt = now.Add(-time.Hour)
	ch.rewind(j)
	require.True(t, floor().Before(j.NextAttemptAt))
	cj.setFloors(found(now), until)
	require.True(t, floor().Before(j.NextAttemptAt), "the search saw the job while it was claimed")

	cj.beginFloorSearch()
	cj.setFloors(found(now), until)
	require.Equal(t, now, floor())
	require.True(t, cj.hasFloors(until))
	require.False(t, cj.hasFloors(until.Add(1)))
	require.Zero(t, floor(), "floors that are not refreshed would hide late commits")
}

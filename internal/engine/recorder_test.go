package engine

import (
	"slices"
	"testing"
	"time"

	"github.com/stretchr/testify/require"
)

func TestOnlyAFewSuccessesWaitForRunningCalls(t *testing.T) {
	t.Parallel()
	cj, now := newTestJobs(10, 100, ChannelConfig{Channel: "A"}), time.Now()
	cj.put([]*Job{jobOf("A", normal), jobOf("A", normal)}, now)
	first, _ := cj.takeNext(now)
	second, _ := cj.takeNext(now)
	first.tryConclude()
	success := []outcome{{job: first, kind: sent}}
	require.True(t, cj.expectsMore(success))
	require.False(t, cj.expectsMore(slices.Repeat(success, maxGathered)))
	require.False(t, cj.expectsMore([]outcome{success[0], {job: first, kind: retried}}))
	second.tryConclude()
	require.False(t, cj.expectsMore(success))
}

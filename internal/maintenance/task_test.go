package maintenance

import (
	"context"
	"testing"
	"testing/synctest"
	"time"

	"github.com/stretchr/testify/require"
)

func TestTaskRunsAtItsIntervalOnRequestAndWhenWoken(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		ctx, cancel := context.WithTimeout(t.Context(), 30*time.Second)
		defer cancel()
		start, wake := time.Now(), make(chan struct{})
		time.AfterFunc(15*time.Second, func() { wake <- struct{}{} })
		var ranAt []float64
		Run(ctx, []Task{
			{Name: "stuck", Every: time.Second, Step: func(ctx context.Context) time.Duration { <-ctx.Done(); return 0 }},
			{Name: "watched", Every: 10 * time.Second, Wake: wake, Step: func(context.Context) time.Duration {
				if ranAt = append(ranAt, time.Since(start).Seconds()); len(ranAt) == 1 {
					return time.Second
				}
				return Idle
			}},
		}, func() float64 { return 0.5 })
		require.Equal(t, []float64{0, 1, 11, 15, 25}, ranAt)
	})
}

func TestLargeWorkTakesFewStatements(t *testing.T) {
	t.Parallel()
	q := Queue{OutageDelay: func() time.Duration { return 0 }}
	q.Call = func(ctx context.Context, call func(context.Context) error) error { return call(ctx) }
	left := 30_000
	var limits []int
	q.runBatches(t.Context(), "", func(_ context.Context, limit int) (int, error) {
		rows := min(left, limit)
		left, limits = left-rows, append(limits, limit)
		return rows, nil
	})
	require.Equal(t, []int{500, 1000, 2000, 4000, 8000, 8000, 8000}, limits)
}

func TestOnlyRepeatedlySlowSearchesRest(t *testing.T) {
	t.Parallel()
	const ms = time.Millisecond
	var pace searchPace
	for _, c := range []struct{ took, rest time.Duration }{
		{ms, 0}, {ms, 0}, {time.Second, 0}, {ms, 0}, {100 * ms, 0}, {100 * ms, 880 * ms}, {time.Minute, 880 * ms}, {time.Minute, 10 * time.Second}, {ms, 0},
	} {
		require.Equal(t, c.rest, pace.pauseAfter(c.took))
	}
}

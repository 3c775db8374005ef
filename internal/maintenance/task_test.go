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

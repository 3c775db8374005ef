package sampler

import (
	"context"
	"log/slog"
	"sync"
	"testing"
	"testing/synctest"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/notifyq/notifyq"
)

func TestPauseGrowsWithSampleDuration(t *testing.T) {
	t.Parallel()
	for took, want := range map[time.Duration]time.Duration{
		0: time.Second, 50 * time.Millisecond: time.Second, 200 * time.Millisecond: 4 * time.Second, 10 * time.Second: 30 * time.Second,
	} {
		require.Equal(t, want, pauseAfter(took))
	}
}

// slow is a slow source for use with synctest's clock.
type slow struct {
	took time.Duration
	busy time.Duration
}

func (s *slow) Stats(context.Context) (notifyq.Stats, error) {
	time.Sleep(s.took)
	s.busy += s.took
	return notifyq.Stats{}, nil
}

// The bound holds for any number of readers and any sample cost.
func TestFreshLimitsDatabaseLoad(t *testing.T) {
	t.Parallel()
	for _, took := range []time.Duration{
		time.Millisecond, 13 * time.Millisecond, 90 * time.Millisecond, 200 * time.Millisecond, 5 * time.Second,
	} {
		synctest.Test(t, func(t *testing.T) {
			const minutes = 2
			src := &slow{took: took}
			s := For(src, slog.New(slog.DiscardHandler))
			ctx, cancel := context.WithTimeout(t.Context(), minutes*time.Minute)
			defer cancel()
			var readers sync.WaitGroup
			for range 3 {
				readers.Go(func() {
					for ctx.Err() == nil {
						s.Fresh(ctx)
						time.Sleep(5 * time.Millisecond)
					}
				})
			}
			s.Run(ctx)
			readers.Wait()
			require.LessOrEqual(t, src.busy, minutes*time.Minute/(restFactor+1)+took, took)
			require.Positive(t, src.busy)
		})
	}
}

// A cheap sample is worth waiting for: the reader sees all changes made before its request.
func TestJSONReaderWaitsForANewSampleIfItIsCheap(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		s := For(&slow{took: cheap}, slog.New(slog.DiscardHandler))
		ctx, cancel := context.WithTimeout(t.Context(), time.Minute)
		defer cancel()
		go s.Run(ctx)
		time.Sleep(cheap + time.Millisecond) // worst case: the pause has just begun
		asked := time.Now()
		sample := s.Fresh(ctx)
		require.False(t, sample.At.Before(asked))
		cancel()
		synctest.Wait()
	})
}

func (*slow) Holds(context.Context) ([]notifyq.Hold, error) { return nil, nil }

func (*slow) ChannelStates(context.Context) ([]notifyq.ChannelState, error) { return nil, nil }

// A sample that is already running may miss the caller's latest write.
func TestFreshWaitsForASampleThatStartsLater(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		s := For(&slow{took: 10 * time.Millisecond}, nil)
		go s.Run(t.Context())
		time.Sleep(5 * time.Millisecond)
		called := time.Now()
		require.True(t, s.Fresh(t.Context()).At.After(called))
	})
}

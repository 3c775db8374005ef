package sampler

import (
	"context"
	"errors"
	"log/slog"
	"sync"
	"testing"
	"testing/synctest"
	"time"

	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"

	"github.com/notifyq/notifyq"
)

// slow is a slow source for use with synctest's clock.
type slow struct {
	took    time.Duration
	err     error
	busy    time.Duration
	samples int
}

func (s *slow) Stats(context.Context) (notifyq.Stats, error) {
	time.Sleep(s.took)
	s.busy += s.took
	s.samples++
	return notifyq.Stats{}, s.err
}

// started returns a sampler that has finished its first sample and its rest.
func started(t *testing.T, src *slow) *Sampler {
	s := For(src, nil)
	var running sync.WaitGroup
	running.Go(func() { s.Run(t.Context()) })
	t.Cleanup(running.Wait)
	time.Sleep(src.took + restAfter(src.took))
	synctest.Wait()
	return s
}

// A distant database makes every sample slow, although its queries are cheap.
const distant = 200 * time.Millisecond

func TestWithoutScrapesThereAreTwoSamplesAMinute(t *testing.T) {
	t.Parallel()
	for _, took := range []time.Duration{time.Millisecond, distant} {
		synctest.Test(t, func(t *testing.T) {
			src := &slow{took: took}
			s := started(t, src)
			go s.Run(t.Context()) // an application may run its collector twice
			time.Sleep(10*time.Minute - 10*time.Second)
			synctest.Wait()
			require.Equal(t, 20, src.samples, took)
		})
	}
}

func TestConcurrentScrapesShareASample(t *testing.T) {
	t.Parallel()
	// Those that arrive during a cheap sample wait for one more, which shows their writes.
	for took, want := range map[time.Duration]int{10 * time.Millisecond: 2, distant: 1} {
		synctest.Test(t, func(t *testing.T) {
			src := &slow{took: took}
			s, began := started(t, src), time.Now()
			var scrapes sync.WaitGroup
			for range 100 {
				scrapes.Go(func() { assert.False(t, s.Fresh(t.Context()).At.Before(began), took) })
				time.Sleep(50 * time.Microsecond)
			}
			scrapes.Wait()
			time.Sleep(20 * time.Second)
			synctest.Wait()
			require.Equal(t, 1+want, src.samples, took)
		})
	}
}

func TestAScrapeDoesNotWaitLongForASlowDatabase(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		src := &slow{took: time.Millisecond}
		s := started(t, src)
		src.took = 5 * time.Second
		waited := func() time.Duration {
			began := time.Now()
			require.NotNil(t, s.Fresh(t.Context()))
			return time.Since(began)
		}
		require.Equal(t, maxFreshWait, waited())
		time.Sleep(time.Second)
		require.Zero(t, waited(), "the sample is overdue")
		time.Sleep(time.Minute)
		require.Zero(t, waited(), "samples are known to be slow")
	})
}

func TestAFailedSampleIsTriedAgainAfterASecond(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		src := &slow{err: errors.New("unavailable")}
		s := started(t, src)
		src.err = nil
		require.Nil(t, s.Fresh(t.Context()), "a scrape does not wait for a database that is unavailable")
		time.Sleep(time.Second)
		synctest.Wait()
		last, failures := s.Current()
		require.NotNil(t, last)
		require.EqualValues(t, 1, failures)
	})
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
			require.LessOrEqual(t, src.busy, minutes*time.Minute/(cheapRestFactor+1)+took, took)
			require.Positive(t, src.busy)
		})
	}
}

// A cheap sample is worth waiting for: the reader sees all changes made before its request.
func TestJSONReaderWaitsForANewSampleIfItIsCheap(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		s := For(&slow{took: maxCheapDuration}, slog.New(slog.DiscardHandler))
		ctx, cancel := context.WithTimeout(t.Context(), time.Minute)
		defer cancel()
		go s.Run(ctx)
		time.Sleep(maxCheapDuration + time.Millisecond) // worst case: the pause has just begun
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

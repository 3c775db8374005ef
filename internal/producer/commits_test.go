package producer

import (
	"context"
	"errors"
	"math/rand/v2"
	"slices"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"

	"github.com/notifyq/notifyq/internal/base/timing"
)

// watched is a commitWatcher whose transactions all end, or all fail to be checked, when a test says so.
type watched struct {
	commitWatcher
	committed, rolledBack, broken atomic.Bool
	checks, wakes                 atomic.Int64
}

// inBubble also shows that the watcher's goroutine ends, because the bubble fails otherwise.
func inBubble(t *testing.T, test func(t *testing.T, w *watched)) {
	synctest.Test(t, func(t *testing.T) {
		w := new(watched)
		w.wake = func(context.Context) { w.wakes.Add(1) }
		w.findEnded = func(_ context.Context, ids []int64) ([]int64, bool, error) {
			w.checks.Add(1)
			assert.LessOrEqual(t, len(ids), maxWatched)
			switch {
			case w.broken.Load():
				return nil, false, errors.New("the pool is closed")
			case w.committed.Load(), w.rolledBack.Load():
				return slices.Clone(ids), w.committed.Load(), nil
			}
			return nil, false, nil
		}
		test(t, w)
		time.Sleep(watchFor + time.Second)
	})
}

func TestWorkersWakeSoonAfterACommitAndNotBefore(t *testing.T) {
	t.Parallel()
	for open, within := range map[time.Duration]time.Duration{
		0: firstCheck, 3 * time.Millisecond: 3 * time.Millisecond, 300 * time.Millisecond: timing.PaceGap, 4 * time.Second: timing.PaceGap,
	} {
		inBubble(t, func(t *testing.T, w *watched) {
			w.watch(t.Context(), rand.Int64())
			time.Sleep(open)
			synctest.Wait()
			require.Zero(t, w.wakes.Load(), open)
			w.committed.Store(true)
			time.Sleep(within)
			synctest.Wait()
			require.EqualValues(t, 1, w.wakes.Load(), open)
		})
	}
}

func TestOpenTransactionsAndErrorsWakeNoWorker(t *testing.T) {
	t.Parallel()
	inBubble(t, func(t *testing.T, w *watched) {
		for range 1000 {
			w.watch(t.Context(), rand.Int64())
		}
		time.Sleep(watchFor + time.Second)
		before := w.checks.Load()
		w.broken.Store(true)
		w.watch(t.Context(), rand.Int64())
		time.Sleep(time.Minute)
		require.Equal(t, before+1, w.checks.Load())
		require.Zero(t, w.wakes.Load())
	})
}

func TestTransactionWithManyJobsDoesNotHideAnothersCommit(t *testing.T) {
	t.Parallel()
	inBubble(t, func(t *testing.T, w *watched) {
		w.findEnded = func(ctx context.Context, ids []int64) ([]int64, bool, error) {
			return []int64{1}, slices.Contains(ids, 1), ctx.Err()
		}
		request, end := context.WithCancel(t.Context())
		w.watch(request, 1)
		for range maxWatched {
			w.watch(request, 2)
		}
		end()
		time.Sleep(timing.PaceGap)
		require.EqualValues(t, 1, w.wakes.Load())
	})
}

func TestRollbackEndsTheChecksAndWakesNoWorker(t *testing.T) {
	t.Parallel()
	inBubble(t, func(t *testing.T, w *watched) {
		w.rolledBack.Store(true)
		w.watch(t.Context(), 1)
		time.Sleep(time.Minute)
		require.EqualValues(t, 1, w.checks.Load())
		require.Zero(t, w.wakes.Load())
	})
}

func TestAStreamOfCommitsSharesItsChecks(t *testing.T) {
	t.Parallel()
	inBubble(t, func(t *testing.T, w *watched) {
		w.committed.Store(true)
		for range 1000 {
			w.watch(t.Context(), rand.Int64())
			time.Sleep(timing.PaceGap / 10)
		}
		require.InDelta(t, 100, w.checks.Load(), 10)
	})
}

package producer

import (
	"context"
	"errors"
	"slices"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"github.com/google/uuid"
	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"

	"github.com/notifyq/notifyq/internal/base/timing"
)

// watched is a commitWatcher whose jobs all commit, or all fail to be checked, when a test says so.
type watched struct {
	commitWatcher
	visible, broken atomic.Bool
	checks, wakes   atomic.Int64
}

// inBubble also shows that the watcher's goroutine ends, because the bubble fails otherwise.
func inBubble(t *testing.T, test func(t *testing.T, w *watched)) {
	synctest.Test(t, func(t *testing.T) {
		w := new(watched)
		w.wake = func(context.Context) { w.wakes.Add(1) }
		w.committed = func(_ context.Context, ids []uuid.UUID) ([]uuid.UUID, error) {
			w.checks.Add(1)
			assert.LessOrEqual(t, len(ids), maxWatched)
			switch {
			case w.broken.Load():
				return nil, errors.New("the pool is closed")
			case w.visible.Load():
				return slices.Clone(ids), nil
			}
			return nil, nil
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
			w.watch(t.Context(), uuid.New())
			time.Sleep(open)
			synctest.Wait()
			require.Zero(t, w.wakes.Load(), open)
			w.visible.Store(true)
			time.Sleep(within)
			synctest.Wait()
			require.EqualValues(t, 1, w.wakes.Load(), open)
		})
	}
}

func TestRollbacksAndErrorsWakeNoWorker(t *testing.T) {
	t.Parallel()
	inBubble(t, func(t *testing.T, w *watched) {
		for range 1000 {
			w.watch(t.Context(), uuid.New())
		}
		time.Sleep(watchFor + time.Second)
		before := w.checks.Load()
		w.broken.Store(true)
		w.watch(t.Context(), uuid.New())
		time.Sleep(time.Minute)
		require.Equal(t, before+1, w.checks.Load())
		require.Zero(t, w.wakes.Load())
	})
}

func TestOpenTransactionDoesNotHideAnotherTenantsCommit(t *testing.T) {
	t.Parallel()
	inBubble(t, func(t *testing.T, w *watched) {
		type tenantKey struct{}
		committed := uuid.New()
		w.committed = func(ctx context.Context, _ []uuid.UUID) ([]uuid.UUID, error) {
			if ctx.Value(tenantKey{}) == "acme" {
				return []uuid.UUID{committed}, ctx.Err()
			}
			return nil, nil
		}
		request, end := context.WithCancel(context.WithValue(t.Context(), tenantKey{}, "acme"))
		w.watch(request, committed)
		end()
		w.watch(t.Context(), uuid.New())
		time.Sleep(timing.PaceGap)
		require.EqualValues(t, 1, w.wakes.Load())
	})
}

func TestAStreamOfCommitsSharesItsChecks(t *testing.T) {
	t.Parallel()
	inBubble(t, func(t *testing.T, w *watched) {
		w.visible.Store(true)
		for range 1000 {
			w.watch(t.Context(), uuid.New())
			time.Sleep(timing.PaceGap / 10)
		}
		require.InDelta(t, 100, w.checks.Load(), 10)
	})
}

package maintenance

import (
	"context"
	"time"

	"github.com/notifyq/notifyq/internal/store"
)

// sweepRetry is the wait after a failed batch, or after finding a group locked by another worker.
const sweepRetry = time.Second

// sweepGroups advances each cancellation or resumption of a large group by one batch.
func (q Queue) sweepGroups(ctx context.Context) time.Duration {
	var groups []store.GroupKey
	q.repeat(ctx, "worker.group_failed", func(ctx context.Context, _ int) (_ int, err error) {
		groups, err = q.Store.SweepingGroups(ctx, q.Pool)
		return 0, err
	})
	if len(groups) == 0 {
		return Idle
	}
	began, more := time.Now(), false
	for _, g := range groups {
		q.repeat(ctx, "worker.group_failed", func(ctx context.Context, _ int) (int, error) {
			done, err := q.Store.SweepGroup(ctx, q.Pool, g)
			q.Changed(Changes{Resumed: done.Resumed})
			more = more || done.More
			return 0, err
		})
	}
	if !more {
		return sweepRetry
	}
	return time.Since(began) // leave the connection free half of the time
}

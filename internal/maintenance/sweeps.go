package maintenance

import (
	"context"
	"time"

	"github.com/notifyq/notifyq/internal/store"
)

// sweepRetry is the wait after a failed batch, or after finding nothing that can advance.
const sweepRetry = time.Second

// advanceSweeps advances each purge, and each cancellation or resumption of a large group, by one batch.
func (q Queue) advanceSweeps(ctx context.Context) time.Duration {
	var groups []store.GroupKey
	var purges []string
	q.runBatches(ctx, "worker.group_failed", func(ctx context.Context, _ int) (int, error) {
		var err error
		groups, purges, err = q.Store.Sweeps(ctx, q.Pool)
		return 0, err
	})

	if len(groups)+len(purges) == 0 {
		return Idle
	}

	began := time.Now()
	more := false
	failed := false
	for _, g := range groups {
		q.runBatches(ctx, "worker.group_failed", func(ctx context.Context, _ int) (int, error) {
			done, err := q.Store.SweepGroup(ctx, q.Pool, g)
			q.Changed(Changes{Resumed: done.Resumed})
			more = more || done.More
			if err != nil {
				failed = true
			}
			return 0, err
		})
	}

	if q.continuePurges(ctx, purges) {
		more = true
	}

	moreGroups := !failed && len(groups) >= store.MaxSweepingGroups
	if !more && !moreGroups {
		return sweepRetry
	}

	return time.Since(began) // leave the connection free half of the time
}

// continuePurges runs one batch of each tenant's purge, and reports whether any advanced.
func (q Queue) continuePurges(ctx context.Context, purges []string) (more bool) {
	for _, tenant := range purges {
		q.runBatches(ctx, "worker.purge_failed", func(ctx context.Context, _ int) (int, error) {
			advanced, err := q.Store.ContinuePurge(ctx, q.Pool, tenant)
			if err != nil {
				return 0, err
			}

			more = more || advanced
			return 0, nil
		})
	}

	return more
}

// PurgeTask runs purges in a process that must leave other tenants' jobs alone.
func PurgeTask(db Database, every time.Duration, wake <-chan struct{}) Task {
	q := Queue{Database: db, OutageDelay: func() time.Duration { return 0 }}
	return Task{Name: "purges", Every: every, Step: q.advancePurges, Wake: wake}
}

// advancePurges is advanceSweeps without the groups.
func (q Queue) advancePurges(ctx context.Context) time.Duration {
	var purges []string
	q.runBatches(ctx, "worker.purge_failed", func(ctx context.Context, _ int) (int, error) {
		var err error
		purges, err = q.Store.PurgingTenants(ctx, q.Pool)
		return 0, err
	})
	if len(purges) == 0 {
		return Idle
	}

	began := time.Now()
	if !q.continuePurges(ctx, purges) {
		return sweepRetry
	}
	return time.Since(began)
}

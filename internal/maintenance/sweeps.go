package maintenance

import (
	"context"
	"time"

	"github.com/notifyq/notifyq/internal/store"
)

// sweepRetry is the wait after a failed batch, or after finding nothing that can advance.
const sweepRetry = time.Second

// advanceSweeps advances each purge, each cancellation or resumption of a large group, and the decision about a copy by one batch.
func (q Queue) advanceSweeps(ctx context.Context) time.Duration {
	var sweeps store.Sweeps
	q.runBatches(ctx, "worker.group_failed", func(ctx context.Context, _ int) (int, error) {
		var err error
		sweeps, err = q.Store.Sweeps(ctx, q.Pool)
		return 0, err
	})

	if len(sweeps.Groups)+len(sweeps.Purges) == 0 && !sweeps.Copy {
		return Idle
	}

	began := time.Now()
	more := false
	failed := false
	for _, g := range sweeps.Groups {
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

	if q.continuePurges(ctx, sweeps.Purges) {
		more = true
	}
	if sweeps.Copy && q.sweepCopy(ctx) {
		more = true
	}

	moreGroups := !failed && len(sweeps.Groups) >= store.MaxSweepingGroups
	if !more && !moreGroups {
		return sweepRetry
	}

	return time.Since(began) // leave the connection free half of the time
}

// sweepCopy runs one batch of the decision about a copy of the database, and reports whether another follows.
func (q Queue) sweepCopy(ctx context.Context) (more bool) {
	q.runBatches(ctx, "worker.copy_failed", func(ctx context.Context, _ int) (int, error) {
		done, err := q.Store.SweepCopy(ctx, q.Pool)
		if err != nil {
			return 0, err
		}

		q.Changed(Changes{Resumed: done.Woken})
		more = done.More
		return 0, nil
	})

	return more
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

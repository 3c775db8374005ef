package erase

import (
	"context"
	"slices"

	"github.com/google/uuid"

	"github.com/notifyq/notifyq/internal/action"
	"github.com/notifyq/notifyq/internal/store"
	"github.com/notifyq/notifyq/notifyqtype"
)

// countErasable sets progress to what an erasure would do. It returns the jobs' distinct recipients.
func countErasable(ctx context.Context, c *action.Client, filter store.Filter, progress *erasureProgress) (recipients []string, err error) {
	var total erasureProgress
	page := store.Page{Last: uuid.Max, More: true}
	for page.More {
		page, err = c.Store.List(ctx, c.Pool, filter, page.Last, eraseBatch, action.ListScanTime)
		if err != nil {
			return nil, err
		}

		ids := make([]uuid.UUID, len(page.Jobs))
		for i := range page.Jobs {
			ids[i] = page.Jobs[i].ID
			if to := page.Jobs[i].Recipient; !slices.Contains(recipients, to) {
				recipients = append(recipients, to)
			}

			switch page.Jobs[i].Status {
			case notifyqtype.StatusProcessing:
				total.counts.InFlight++
			case notifyqtype.StatusPending:
				total.counts.Cancelled++
				total.counts.Erased++
			default:
				total.counts.Erased++
			}
		}

		essential, err := c.Store.EssentialCategories(ctx, c.Pool, ids)
		if err != nil {
			return nil, err
		}
		total.addEssential(essential)
	}

	*progress = total
	return recipients, nil
}

// eraseJobs repeats until a pass erases nothing, because jobs can finish during a pass.
func eraseJobs(ctx context.Context, c *action.Client, erasure *store.Erasure, progress *erasureProgress) error {
	total := &progress.counts
	for {
		if err := withdrawForErasure(ctx, c, erasure, progress); err != nil {
			return err
		}

		before := total.Erased
		if err := eraseFinished(ctx, c, erasure, total); err != nil {
			return err
		}
		if total.Erased == before {
			return nil
		}
	}
}

func withdrawForErasure(ctx context.Context, c *action.Client, erasure *store.Erasure, progress *erasureProgress) error {
	after := uuid.Nil
	for {
		found, err := c.Store.Withdrawable(ctx, c.Pool, erasure, after, eraseBatch)
		if err != nil {
			return err
		}
		if len(found) == 0 {
			return nil
		}

		var cancelled int
		var essential []string
		err = c.InPieces(ctx, len(found), func(q store.Querier, limit int) (err error) {
			after = found[limit-1]
			essential, err = c.Store.EssentialCategories(ctx, q, found[:limit])
			if err != nil {
				return err
			}

			cancelled, err = c.Store.Withdraw(ctx, q, found[:limit], notifyqtype.ReasonErased)
			if err != nil {
				return err
			}

			if err := c.Store.EndStateless(ctx, q, found[:limit]); err != nil {
				return err
			}

			if !erasure.Before.IsZero() { // this is a replay
				return c.Store.EndLostClaims(ctx, q, found[:limit])
			}
			return nil
		})
		if err != nil {
			return err
		}

		progress.counts.Cancelled += cancelled
		if !c.IsReplay() { // the original erasure has warned
			progress.addEssential(essential)
		}
	}
}

func eraseFinished(ctx context.Context, c *action.Client, erasure *store.Erasure, total *notifyqtype.Erased) error {
	after := uuid.Nil
	for {
		var erased int
		var last uuid.UUID
		err := c.InPieces(ctx, eraseBatch, func(q store.Querier, limit int) (err error) {
			erased, last, err = c.Store.EraseFinished(ctx, q, erasure, after, limit)
			return err
		})
		if err != nil {
			return err
		}
		if erased == 0 {
			return nil
		}

		total.Erased += erased
		after = last
	}
}

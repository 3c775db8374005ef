package deliveryreport

import (
	"context"
	"time"

	"github.com/google/uuid"

	"github.com/notifyq/notifyq/internal/maintenance"
	"github.com/notifyq/notifyq/internal/store"
)

const (
	recheckEvery = time.Second
	recheckBatch = 1000
	// recheckLookBack allows for reports that commit late or are locked. Even later ones wait for up to recheckRestart.
	recheckLookBack = 10 * time.Second
	recheckRestart  = 30 * time.Second
	// matchFor is how long an unmatched report waits for its job's outcome.
	matchFor = 10 * time.Minute
)

// recheckCursor is where the search for due rechecks starts. An old snapshot keeps an index entry for every earlier recheck,
// so only one search in each interval reads them all.
type recheckCursor struct{ from, restartedAt time.Time }

// advance follows a search at the database's time now that left no due recheck behind.
func (c *recheckCursor) advance(now time.Time, interval time.Duration) {
	if c.from.IsZero() {
		c.restartedAt = now
	}

	c.from = now.Add(-recheckLookBack)
	if now.Sub(c.restartedAt).Abs() >= interval {
		c.from = time.Time{}
	}
}

// Task rechecks the reports that arrived before their job's outcome was recorded. Its first step also stores Events.
func (c Check) Task(db maintenance.Database, _ func()) maintenance.Task {
	announced := false
	var cursor recheckCursor
	return maintenance.Task{
		Name:  "report rechecks",
		Every: c.Every,
		Step: func(ctx context.Context) time.Duration {
			var due store.Rechecks
			err := db.Call(ctx, func(ctx context.Context) (err error) {
				if !announced {
					if err := c.Store.SetRecordEvents(ctx, c.Pool, c.Events); err != nil {
						return err
					}
					announced = true
				}

				due, err = c.Store.ClaimRechecks(ctx, c.Pool, cursor.from, recheckBatch)
				if err != nil {
					return err
				}

				if len(due.Reports) < recheckBatch {
					cursor.advance(due.Now, min(c.Every, recheckRestart))
				}

				if len(due.Reports) == 0 {
					return nil
				}

				return c.recheck(ctx, due)
			})

			switch {
			case err != nil:
				db.Logger.Warn("worker.reports_failed", "error", store.Describe(err))
			case len(due.Reports) == recheckBatch:
				return 0
			case due.Active || len(due.Reports) > 0:
				return recheckEvery
			}
			return maintenance.Idle
		},
	}
}

// recheck settles and matches in one transaction and records the matches in another, to keep Record's lock order.
func (c Check) recheck(ctx context.Context, due store.Rechecks) error {
	reports := make([]Report, len(due.Reports))
	for i, r := range due.Reports {
		reports[i] = Report{
			Report:    r,
			rematch:   r.JobID == uuid.Nil,
			guessed:   r.LikelyTenants,
			arrivedOn: r.Channel,
			counted:   r.Channel != "",
		}
	}

	var matched []Report
	var abandoned []*Report
	var replaced, done []store.Report
	err := store.InTx(ctx, c.Pool, func(tx store.Querier) error {
		b := newBatch(c.Store, tx, reports)
		if err := b.matchAmong(ctx, recheckSearch); err != nil {
			return err
		}
		if err := b.settle(ctx); err != nil {
			return err
		}

		for i, r := range reports {
			switch {
			case r.rematch && r.JobID != uuid.Nil:
				matched = append(matched, r)
				replaced = append(replaced, due.Reports[i])
			case !r.recheck, r.rematch && due.Now.Sub(r.ReceivedAt) > matchFor:
				done = append(done, r.Report)
				if r.guessed != nil {
					r.abandoned, abandoned = true, append(abandoned, &r)
				}
			}
		}

		if err := c.Store.EndRechecks(ctx, tx, done); err != nil {
			return err
		}
		if err := (&batch{store: c.Store, tx: tx, reports: abandoned}).suppress(ctx); err != nil {
			return err
		}

		for i := range done {
			b.changed = append(b.changed, done[i].JobID)
		}

		return b.conclude(ctx) // last, because it can ask for another recheck
	})
	if err != nil {
		return err
	}
	if len(matched) == 0 {
		return nil
	}

	return store.InTx(ctx, c.Pool, func(tx store.Querier) error {
		if err := Record(ctx, c.Store, tx, matched); err != nil {
			return err
		}
		return c.Store.DeleteReports(ctx, tx, replaced)
	})
}

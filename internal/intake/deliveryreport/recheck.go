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
type recheckCursor struct {
	from        time.Time
	restartedAt time.Time
}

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
	task := &recheckTask{check: c, db: db}
	return maintenance.Task{
		Name:  "report rechecks",
		Every: c.Every,
		Step:  task.step,
	}
}

// recheckTask is the state that Check.Task keeps between its steps.
type recheckTask struct {
	check        Check
	db           maintenance.Database
	cursor       recheckCursor
	eventsStored bool
}

// step rechecks one batch, and returns the delay before the next.
func (t *recheckTask) step(ctx context.Context) time.Duration {
	var due store.Rechecks
	err := t.db.Call(ctx, func(ctx context.Context) error {
		var err error
		due, err = t.claim(ctx)
		if err != nil {
			return err
		}
		if len(due.Reports) == 0 {
			return nil
		}
		return t.check.recheck(ctx, due)
	})
	if err != nil {
		t.db.Logger.Warn("worker.reports_failed", "error", store.Describe(err))
		return maintenance.Idle
	}

	switch {
	case len(due.Reports) == recheckBatch:
		return 0
	case due.Active || len(due.Reports) > 0:
		return recheckEvery
	default:
		return maintenance.Idle
	}
}

func (t *recheckTask) claim(ctx context.Context) (store.Rechecks, error) {
	c := t.check
	if !t.eventsStored {
		if err := c.Store.SetRecordEvents(ctx, c.Pool, c.Events); err != nil {
			return store.Rechecks{}, err
		}
		t.eventsStored = true
	}

	due, err := c.Store.ClaimRechecks(ctx, c.Pool, t.cursor.from, recheckBatch)
	if err != nil {
		return store.Rechecks{}, err
	}

	if len(due.Reports) < recheckBatch {
		t.cursor.advance(due.Now, min(c.Every, recheckRestart))
	}
	return due, nil
}

// recheck settles and matches in one transaction and records the matches in another, to keep Record's lock order.
func (c Check) recheck(ctx context.Context, due store.Rechecks) error {
	var matched []Report
	var replaced []store.Report
	err := store.InTx(ctx, c.Pool, func(tx store.Querier) error {
		var err error
		matched, replaced, err = c.matchAndSettle(ctx, tx, due)
		return err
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

// matchAndSettle returns the reports that have found their jobs, and the rows that they will replace.
func (c Check) matchAndSettle(
	ctx context.Context, tx store.Querier, due store.Rechecks,
) (matched []Report, replaced []store.Report, err error) {
	reports := make([]Report, len(due.Reports))
	for i, r := range due.Reports {
		reports[i] = Report{
			Report:         r,
			wasUnmatched:   r.JobID == uuid.Nil,
			guessedTenants: r.LikelyTenants,
			arrivalChannel: r.Channel,
			counted:        r.Channel != "",
		}
	}

	b := newBatch(c.Store, tx, reports)
	if err := b.matchAmong(ctx, recheckSearch); err != nil {
		return nil, nil, err
	}
	if err := b.settle(ctx); err != nil {
		return nil, nil, err
	}

	var done []Report
	for i, r := range reports {
		overdue := r.wasUnmatched && due.Now.Sub(r.ReceivedAt) > matchFor
		switch {
		case r.wasUnmatched && r.JobID != uuid.Nil:
			matched = append(matched, r)
			replaced = append(replaced, due.Reports[i])
		case !r.needsRecheck || overdue:
			done = append(done, r)
			b.changedJobs = append(b.changedJobs, r.JobID)
		}
	}

	if err := c.endRechecks(ctx, tx, done); err != nil {
		return nil, nil, err
	}

	// This comes last, because it can ask for another recheck.
	if err := b.conclude(ctx); err != nil {
		return nil, nil, err
	}
	return matched, replaced, nil
}

// endRechecks stops rechecking the reports. Those with guessed tenants suppress again, to write the events that had waited for
// a match.
func (c Check) endRechecks(ctx context.Context, tx store.Querier, reports []Report) error {
	var rows []store.Report
	var abandoned []Report
	for _, r := range reports {
		rows = append(rows, r.Report)
		if r.guessedTenants != nil {
			r.abandoned = true
			abandoned = append(abandoned, r)
		}
	}

	if err := c.Store.EndRechecks(ctx, tx, rows); err != nil {
		return err
	}
	return newBatch(c.Store, tx, abandoned).suppress(ctx)
}

package engine

import (
	"context"
	"time"

	"github.com/notifyq/notifyq/internal/store"
)

// overlapFrom is the size from which a claim's suppression lookup, an index probe per job, would noticeably delay the next
// claim.
const overlapFrom = 128

func overlaps(jobs []*Job) bool {
	return len(jobs) >= overlapFrom && jobs[0].Rules.Has(store.RuleSuppressions)
}

// checkInBackground runs the gate on jobs while the claimer makes its next claim. Their room stays reserved meanwhile. The
// claimer waits for c.checking before it adds more jobs, so they stay in order, and before it stops.
func (c *claimer) checkInBackground(ctx context.Context, jobs []*Job) {
	c.checking.Go(func() {
		c.e.check(ctx, jobs)
		c.e.releaseSurplus(c.e.board.checked(jobs, time.Now()))
		c.e.startRunners()
		c.e.board.nudge()
	})
}

// checked adds the jobs that claimed held back, and returns the jobs to release.
func (b *board) checked(jobs []*Job, now time.Time) (surplus []*Job) {
	b.mu.Lock()
	defer b.mu.Unlock()
	for _, l := range b.lanes {
		if l.checking > 0 {
			b.promise(l, -l.checking)
			l.checking = 0
			surplus = append(surplus, b.add(l, ofChannel(jobs, l.Channel), now)...)
		}
	}
	return surplus
}

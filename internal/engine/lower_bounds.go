package engine

import (
	"context"
	"time"

	"github.com/notifyq/notifyq/internal/base/timing"
	"github.com/notifyq/notifyq/internal/maintenance"
	"github.com/notifyq/notifyq/internal/store"
)

// An old snapshot keeps the index entries of every job claimed since it began, and a scan from the beginning must read them
// all. That would stop the claimer for longer and longer. While such scans are slow, a background task does them instead. It
// gives each priority a lower bound, which claims and partition scans use in place of the beginning. Each use of the lower
// bounds requests another search, which finds the jobs below them. An idle worker therefore searches only as often as it polls.

const (
	// slowScan is the duration from which a scan is slow, not counting claimCost for each job that it claims.
	slowScan  = 10 * time.Millisecond
	claimCost = 50 * time.Microsecond
	// lowerBoundMargin is how late a job can commit and still be above the lower bound.
	lowerBoundMargin = time.Second
	// The task takes at most one part in lowerBoundShare of the time. A job below the lower bound waits no longer than for a
	// timing.FullLook.
	lowerBoundShare = 8
	// lowerBoundRetry is the pause after a search that set no lower bounds. Every claim looks slow if the database is far away.
	lowerBoundRetry = 5 * time.Second
	// lowerBoundPatience is the least time that the lower bounds wait for a requested search, which other tasks can delay.
	lowerBoundPatience = time.Second
)

// lowerBound is a time before which a priority had no due job when it was last searched.
type lowerBound struct {
	at       time.Time // zero: there is none
	released time.Time // the earliest job that this worker released since the search began, which it may have missed
}

// lower makes claims find a job that was released to its old place, and the jobs that were promoted ahead of it.
func (b *lowerBound) lower(due time.Time) {
	due = due.Add(-time.Millisecond)
	if b.released.IsZero() || due.Before(b.released) {
		b.released = due
	}
	if due.Before(b.at) {
		b.at = due
	}
}

// noteScan requests a search after a claim that used the lower bounds, or was slow from the beginning.
func (c *claimer) noteScan(fullScan bool, took time.Duration, jobs int) {
	slow := took >= slowScan+time.Duration(jobs)*claimCost
	if fullScan {
		c.slowFullScan = slow
	}

	if c.engine.jobs.usesLowerBounds() || (fullScan && slow) {
		signal(c.engine.searchLowerBounds)
	}
}

// lowerBoundSearch is the task that sets the lower bounds.
type lowerBoundSearch struct {
	jobs      *claimedJobs
	oldestDue func(ctx context.Context, channels []string) ([]store.Oldest, time.Duration, error)
	took      time.Duration // the duration of the last search
	rest      time.Duration // the pause that keeps the task within its share of the time
}

func (e *Engine) lowerBoundTask() maintenance.Task {
	s := &lowerBoundSearch{jobs: e.jobs, oldestDue: e.oldestDue}
	return maintenance.Task{Name: "lower bounds", Every: time.Hour, Step: s.step, Wake: e.searchLowerBounds}
}

func (e *Engine) oldestDue(ctx context.Context, channels []string) (oldest []store.Oldest, took time.Duration, err error) {
	err = e.taskCall(ctx, func(ctx context.Context) (err error) {
		oldest, took, err = e.cfg.Store.OldestDue(ctx, e.cfg.Pool, channels, lowerBoundMargin)
		return err
	})
	return oldest, took, err
}

// step searches once. It then rests instead of returning a delay, which the next request would cut short.
func (s *lowerBoundSearch) step(ctx context.Context) time.Duration {
	// If the search is delayed, remove the lower bounds, because they hide any job that has committed below them.
	overdue := time.AfterFunc(s.rest+lowerBoundPatience, func() { s.setBounds(nil) })
	oldest, took, err := s.oldestDue(ctx, s.jobs.beginLowerBoundSearch())
	overdue.Stop()

	s.rest = (lowerBoundShare - 1) * min(took, s.took) // one stalled search must not delay the next
	s.took = took

	if err != nil {
		s.suspend(ctx) // the claimer logs errors that matter
		return maintenance.Idle
	}
	if took < slowScan/2 {
		s.suspend(ctx) // scans from the beginning are fast enough
		return maintenance.Idle
	}

	s.setBounds(oldest)
	timing.Sleep(ctx, s.rest)
	return maintenance.Idle
}

// suspend removes the lower bounds, and delays the next search.
func (s *lowerBoundSearch) suspend(ctx context.Context) {
	s.setBounds(nil)
	timing.Sleep(ctx, lowerBoundRetry)
}

func (s *lowerBoundSearch) setBounds(oldest []store.Oldest) {
	if s.jobs.setLowerBounds(oldest) {
		s.jobs.requestClaim()
	}
}

func (cj *claimedJobs) beginLowerBoundSearch() []string {
	cj.mu.Lock()
	defer cj.mu.Unlock()

	var channels []string
	for _, ch := range cj.channels {
		channels = append(channels, ch.Channel)
		for p := low; p <= high; p++ {
			ch.priorities[p].lowerBound.released = time.Time{}
		}
	}
	return channels
}

// setLowerBounds replaces the lower bounds, or removes them if oldest is nil. It reports whether that may have uncovered a job.
func (cj *claimedJobs) setLowerBounds(oldest []store.Oldest) (lowered bool) {
	cj.mu.Lock()
	defer cj.mu.Unlock()

	if oldest == nil {
		return cj.removeLowerBoundsLocked()
	}

	cj.hasLowerBounds = true
	for _, o := range oldest {
		bound := &cj.byChannel[o.Channel].priorities[o.Priority].lowerBound
		if !bound.released.IsZero() && bound.released.Before(o.At) {
			o.At = bound.released
		}
		lowered = lowered || o.At.Before(bound.at)
		bound.at = o.At
	}
	return lowered
}

func (cj *claimedJobs) removeLowerBoundsLocked() (had bool) {
	had = cj.hasLowerBounds
	cj.hasLowerBounds = false
	for _, ch := range cj.channels {
		for p := low; p <= high; p++ {
			ch.priorities[p].lowerBound.at = time.Time{}
		}
	}
	return had
}

func (cj *claimedJobs) usesLowerBounds() bool {
	cj.mu.Lock()
	defer cj.mu.Unlock()
	return cj.hasLowerBounds
}

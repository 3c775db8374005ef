package engine

import (
	"context"
	"time"

	"github.com/notifyq/notifyq/internal/maintenance"
	"github.com/notifyq/notifyq/internal/store"
)

// An old snapshot keeps the index entries of every job claimed since it began, and a scan from the beginning must read them
// all. That would stop the claimer for longer and longer. While such scans are slow, a background task does them instead. It
// gives each level a floor, which claims and surveys use in place of the beginning.

const (
	// slowScan is the duration from which a scan is slow, not counting claimCost for each job that it claims.
	slowScan  = 10 * time.Millisecond
	claimCost = 50 * time.Microsecond
	// floorMargin is how late a job can commit and still be above the floor.
	floorMargin = time.Second
	// The task takes one part in floorShare of the time. A job below the floor then waits no longer than for a timing.FullLook.
	floorShare = 8
)

// floor is a time before which a level had no due job when it was last searched.
type floor struct {
	at       time.Time // zero: there is none
	released time.Time // the earliest job that this worker released since the search began, which it may have missed
}

// lower makes claims find a job that was released to its old place, and the jobs that were promoted ahead of it.
func (f *floor) lower(due time.Time) {
	due = due.Add(-time.Millisecond)
	if f.released.IsZero() || due.Before(f.released) {
		f.released = due
	}
	if due.Before(f.at) {
		f.at = due
	}
}

// noteScan starts the task if a claim from the beginning was slow.
func (c *claimer) noteScan(took time.Duration, jobs int, now time.Time) {
	if !c.e.jobs.hasFloors(now) && took >= slowScan+time.Duration(jobs)*claimCost && now.Sub(c.slowScanAt) >= time.Second {
		c.slowScanAt = now
		signal(c.e.slowScan)
	}
}

// findFloors is a step of the task.
func (e *Engine) findFloors(ctx context.Context) time.Duration {
	channels := e.jobs.beginFloorSearch()
	var oldest []store.Oldest
	var took time.Duration
	err := e.taskCall(ctx, func(ctx context.Context) (err error) {
		began := time.Now()
		oldest, err = e.cfg.Store.OldestDue(ctx, e.cfg.Pool, channels, floorMargin)
		took = time.Since(began)
		return err
	})
	next := (floorShare - 1) * took
	if err != nil || took < slowScan/2 { // the claimer logs errors that matter
		oldest, next = nil, maintenance.Idle
	}
	// The floors expire, because another task may keep this one from running.
	if e.jobs.setFloors(oldest, time.Now().Add(2*floorShare*took+time.Second)) {
		e.jobs.requestClaim()
	}
	return next
}

func (cj *claimedJobs) beginFloorSearch() (channels []string) {
	cj.mu.Lock()
	defer cj.mu.Unlock()
	for _, ch := range cj.channels {
		channels = append(channels, ch.Channel)
		for p := low; p <= high; p++ {
			ch.levels[p].floor.released = time.Time{}
		}
	}
	return channels
}

// setFloors replaces the floors, or removes them if oldest is nil. It reports whether that may have uncovered a job.
func (cj *claimedJobs) setFloors(oldest []store.Oldest, until time.Time) (lowered bool) {
	cj.mu.Lock()
	defer cj.mu.Unlock()
	if oldest == nil {
		return cj.removeFloors()
	}
	cj.floorsUntil = until
	for _, o := range oldest {
		f := &cj.byChannel[o.Channel].levels[o.Priority].floor
		if !f.released.IsZero() && f.released.Before(o.At) {
			o.At = f.released
		}
		f.at, lowered = o.At, lowered || o.At.Before(f.at)
	}
	return lowered
}

func (cj *claimedJobs) removeFloors() (had bool) {
	had, cj.floorsUntil = !cj.floorsUntil.IsZero(), time.Time{}
	for _, ch := range cj.channels {
		for p := low; p <= high; p++ {
			ch.levels[p].floor.at = time.Time{}
		}
	}
	return had
}

// hasFloors reports whether floors are in use, and removes them if they have expired.
func (cj *claimedJobs) hasFloors(now time.Time) bool {
	cj.mu.Lock()
	defer cj.mu.Unlock()
	if !cj.floorsUntil.IsZero() && now.After(cj.floorsUntil) {
		cj.removeFloors()
	}
	return !cj.floorsUntil.IsZero()
}

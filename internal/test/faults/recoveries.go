//go:build linux

package main

import (
	"slices"
	"time"

	"github.com/google/uuid"
)

const (
	// resumption is within what time deliveries go on when the database is back.
	resumption = 5 * time.Second
	// lateness is how much longer than promised something may take on a busy machine.
	lateness = 2 * time.Second
	// comeback is within what time a provider that was away is called again.
	comeback = 30 * time.Second
)

// accountForRecoveries measures how long it took until the jobs of dead workers were free again, and until deliveries went on after
// the database had been away. A time in which something else was broken proves nothing and is left out.
func (s *system) accountForRecoveries(r *report, jobs map[uuid.UUID]entry, attempts attempts) {
	for id, calls := range s.gateway.calls {
		for _, c := range calls {
			if a, known := attempts.of(id, c); known && a.Class == "lease_expired" {
				s.checkRelease(r, id, c, a)
			}
		}
	}
	s.accountForComebacks(r)
	if s.callers.rate < batchSize {
		return // they ask too seldom to notice
	}
	starts := s.starts(jobs)
	for _, back := range s.history.returns() {
		within := resumption
		if slices.Contains(pairKinds(), back.what) {
			within = takeover
		}
		if within += lateness; back.to.Add(within).Before(s.callers.ended) {
			s.checkResumption(r, starts, back.to, within)
		}
	}
}

// checkRelease is about a job that was held by a worker when it died. Starting that one again takes some of the time.
func (s *system) checkRelease(r *report, id uuid.UUID, c call, a attempt) {
	died, ok := s.history.died(s.gateway.callers[c.who], c.time(), a.Ended)
	if !ok || len(s.history.during(died.Add(lease/2), a.Ended)) > 0 {
		return
	}
	took := a.Ended.Sub(died)
	r.worst("until a dead worker's jobs were recovered", took)
	if took > lease+recoveryInterval+lateness {
		r.violate("recovery", "job %s was recovered %v after its worker died", id, took)
	}
}

// start is the first call for a job.
type start struct{ due, called time.Time }

// starts are those of all jobs that were called for, in the order in which they were due.
func (s *system) starts(jobs map[uuid.UUID]entry) []start {
	starts := make([]start, 0, len(s.gateway.calls))
	for id, calls := range s.gateway.calls {
		starts = append(starts, start{jobs[id].Scheduled, calls[0].time()})
	}
	slices.SortFunc(starts, func(a, b start) int { return a.due.Compare(b.due) })
	return starts
}

// checkResumption looks for the first delivery of what was scheduled when the database was back.
func (s *system) checkResumption(r *report, starts []start, back time.Time, within time.Duration) {
	first, _ := slices.BinarySearchFunc(starts, back, func(s start, back time.Time) int { return s.due.Compare(back) })
	latest := back.Add(within)
	went := latest
	for _, s := range starts[first:] {
		if !s.due.Before(went) {
			break
		}
		if s.called.Before(went) {
			went = s.called
		}
	}
	if len(s.history.during(back.Add(time.Millisecond), went)) > 0 || len(s.history.during(back.Add(-comeback), went, provider)) > 0 {
		return
	}
	r.worst("until deliveries resumed after a database outage", went.Sub(back))
	if went.Equal(latest) {
		r.violate("recovery", "the database recovered at %v, but no new job was delivered for %v", back, went.Sub(back))
	}
}

//go:build linux

package main

import (
	"slices"
	"time"

	"github.com/google/uuid"
)

const (
	// resumption is the time within which deliveries must resume after the database recovers.
	resumption = 5 * time.Second
	// recoveryGrace is how long recovery waits after a database outage, so that workers can first record their results.
	recoveryGrace = 6 * time.Second
	// lateness is the margin added to documented time limits for a busy machine.
	lateness = 2 * time.Second
	// comeback is the time within which a provider must be called again after it recovers.
	comeback = 30 * time.Second
)

// accountForRecoveries measures how long it took to recover dead workers' jobs, and to resume deliveries after database outages.
// It skips periods that overlap another fault, since they are inconclusive.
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
		return // requests are too infrequent to measure resumption
	}

	starts := s.starts(jobs)
	for _, back := range s.history.returns() {
		within := resumption
		if slices.Contains(pairKinds(), back.what) {
			within = takeover
		}

		within += lateness
		if back.to.Add(within).Before(s.callers.ended) {
			s.checkResumption(r, starts, back.to, within)
		}
	}
}

// checkRelease checks how soon a dead worker's job was recovered. It ignores faults in the first half of the lease, which
// includes that worker's restart. A database outage in that half still postpones recovery.
func (s *system) checkRelease(r *report, id uuid.UUID, c call, a attempt) {
	died, ok := s.history.died(s.gateway.callers[c.who], c.time(), a.Ended)
	if !ok || len(s.history.during(died.Add(lease/2), a.Ended)) > 0 {
		return
	}

	took := a.Ended.Sub(died)
	r.worst("until a dead worker's jobs were recovered", took)
	due := died.Add(lease)
	for _, outage := range s.history.returns() {
		if resumed := outage.to.Add(recoveryGrace); outage.to.Before(a.Ended) && resumed.After(due) {
			due = resumed
		}
	}

	if s.cfg.Timed && a.Ended.Sub(due) > recoveryInterval+lateness {
		r.violate("recovery", "job %s was recovered %v after its worker died", id, took)
	}
}

// start is the first call for a job.
type start struct{ due, called time.Time }

// starts returns the first call of every job that had one, ordered by due time.
func (s *system) starts(jobs map[uuid.UUID]entry) []start {
	starts := make([]start, 0, len(s.gateway.calls))
	for id, calls := range s.gateway.calls {
		starts = append(starts, start{jobs[id].Scheduled, calls[0].time()})
	}
	slices.SortFunc(starts, func(a, b start) int { return a.due.Compare(b.due) })
	return starts
}

// checkResumption checks the time to the first delivery of a job that became due after the database recovered.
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
	if s.cfg.Timed && went.Equal(latest) {
		r.violate("recovery", "the database recovered at %v, but no new job was delivered for %v", back, went.Sub(back))
	}
}

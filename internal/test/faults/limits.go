//go:build linux

package main

import (
	"slices"
	"strings"
	"time"

	"github.com/google/uuid"
)

// arrivalSlack is how much closer calls may come to each other on their way from a busy process to a busy provider.
const arrivalSlack = 400 * time.Millisecond

// accountForLimits looks at every window of the rolling limit, by the provider's clock.
func (s *system) accountForLimits(r *report, jobs map[uuid.UUID]entry) {
	recipients := map[string][]time.Time{}
	for id, calls := range s.gateway.calls {
		i, ok := wishOf(jobs[id].Key)
		if !ok {
			continue
		}
		if recipient := s.callers.at(i).Recipient; strings.HasPrefix(recipient, hotPrefix) {
			recipients[recipient] = append(recipients[recipient], s.admissions(calls)...)
		}
	}
	waited := 0 // deliveries that came as soon as the limit let them
	for recipient, admitted := range recipients {
		slices.SortFunc(admitted, time.Time.Compare)
		r.count("rate limit", "deliveries", len(admitted))
		for i := limitMax; i < len(admitted); i++ {
			took := admitted[i].Sub(admitted[i-limitMax])
			if took < limitWindow-arrivalSlack {
				r.violate("limit", "%s got %d deliveries within %v, starting at %v", recipient, limitMax+1, took, admitted[i-limitMax])
			}
			if took < limitWindow+arrivalSlack {
				waited++
			}
		}
	}
	deferred := s.rogue.journal.count("job.rate_limited")
	for _, p := range s.workers {
		deferred += p.journal.count("job.rate_limited")
	}
	r.count("rate limit", "deferrals", deferred)
	if deferred == 0 && waited > limitMax {
		r.violate("limit", "%d deliveries reached the rate limit, but none was deferred", waited)
	}
}

// admissions are the calls for a job that certainly took a slot each: the first, and those that came a whole window after the call
// before. One that came sooner has kept its slot, or taken a new one: that is not seen from here, and so from when the next one counts.
// What counts is when a delivery was admitted. One that was held up comes later than it counts for, and nobody knows by how much. All
// of these are left out, which can only make windows emptier.
func (s *system) admissions(calls []call) (admitted []time.Time) {
	var last call
	for _, c := range calls {
		unseenAttempt := c.attempt > last.attempt+1 // it could not connect, but may have taken the slot
		if c.time().Sub(last.time()) >= limitWindow+arrivalSlack && !unseenAttempt && !s.wasHeldUp(c) {
			admitted = append(admitted, c.time())
		}
		last = c
	}
	return admitted
}

// wasHeldUp tells that whoever called was frozen on the way, or had no processor.
func (s *system) wasHeldUp(c call) bool {
	disturbed := s.history.during(c.time().Add(-arrivalSlack), c.time(), s.gateway.callers[c.who], machine)
	return slices.Contains(disturbed, workerFrozen) || slices.Contains(disturbed, machineBusy)
}

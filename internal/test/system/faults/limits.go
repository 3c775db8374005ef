//go:build linux

package main

import (
	"slices"
	"strings"
	"time"

	"github.com/google/uuid"
)

// arrivalSlack is how much the gap between two calls may shrink on the way from a busy worker to a busy provider.
const arrivalSlack = 400 * time.Millisecond

// accountForLimits checks every window of the rolling rate limit, using the provider's clock.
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

	waited := 0 // deliveries that came as soon as the limit allowed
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

// admissions returns the times of a job's calls that certainly took a rate-limit slot: the first, and any
// that came a full window after the previous call. A sooner call may have kept its slot or taken a new one,
// which cannot be observed here. The limit applies at admission, and a stalled call arrives an unknown time
// after that. Both kinds are omitted, which can only undercount a window.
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

// wasHeldUp reports whether the calling worker was frozen or starved of CPU just before the call.
func (s *system) wasHeldUp(c call) bool {
	disturbed := s.history.during(c.time().Add(-arrivalSlack), c.time(), s.gateway.callers[c.who], machine)
	return slices.Contains(disturbed, workerFrozen) || slices.Contains(disturbed, machineBusy)
}

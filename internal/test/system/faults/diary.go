//go:build linux

package main

import (
	"fmt"
	"slices"
	"time"

	"github.com/google/uuid"
)

// plan returns the fault schedule: either faults of all kinds, or one provider incident that lasts long
// enough for the backoff to reach its maximum.
func (c config) plan() []fault {
	switch {
	case !c.Calm:
		plan := append(makePlan(c.Seed, c.Faults, c.For), makeFailovers(c.Seed, c.Failovers, c.For)...)
		slices.SortStableFunc(plan, func(a, b fault) int { return int(a.At - b.At) })
		return plan
	case c.Day == booking:
		return bookingPlan(c.Seed, c.For)
	case c.Day == "":
		return nil
	}

	return []fault{{At: c.For / 8, Kind: providerIll, For: c.For * 5 / 8, Day: c.Day, Ages: c.Ages}}
}

// diary summarizes a provider incident.
type diary struct {
	Day        day
	Jobs       int
	Sent       int
	Lasted     time.Duration
	Calls      int           // during the incident
	First      time.Duration // from the incident's end to the first delivery
	AfterEnd   int           // calls in the second after its end
	AfterFirst int           // calls in the second after that delivery
	Before     int           // calls in the busiest second before the incident
	Busiest    int           // calls in the busiest second after it
	Waits      string        // of healthy jobs on the mixed and failover days
}

func (d *diary) String() string {
	return fmt.Sprintf("%-8s %d jobs, %d sent; %d calls in %.0f s; recovery: first delivery after %.1f s, %d calls in the first second, "+
		"%d in the second after that delivery, peak %d/s (%d/s before the incident)",
		d.Day, d.Jobs, d.Sent, d.Calls, d.Lasted.Seconds(), d.First.Seconds(), d.AfterEnd, d.AfterFirst, d.Busiest, d.Before) + d.Waits
}

// accountForDay checks that the incident lost no message and that deliveries resumed in time.
func (s *system) accountForDay(r *report, jobs map[uuid.UUID]entry) {
	from, to := s.history.last(provider)
	d := s.gateway.diary(from, to)
	d.Day = s.cfg.Day
	d.Jobs = len(jobs)

	d.Sent = s.checkSent(r, jobs)
	if s.cfg.Timed && d.First > comeback+lateness {
		r.violate("recovery", "nothing was delivered for %v after the provider recovered", d.First)
	}
	if d.Day == mixed {
		d.Waits = s.accountForWaits(r, jobs)
	}

	r.Diary = d
}

// checkSent checks that poisoned jobs failed and all others were sent.
func (s *system) checkSent(r *report, jobs map[uuid.UUID]entry) (sent int) {
	for id, e := range jobs {
		poisoned := s.gateway.isPoisoned(id)
		switch {
		case e.Status == statusSent && !poisoned:
			sent++
		case e.Status != statusFailed || !poisoned:
			r.violate("lost", "job %s has status %d (%s) after %d attempts during a temporary provider incident", id, e.Status, e.Reason, e.Attempts)
		}
	}
	return sent
}

func (g *gateway) diary(from, to time.Time) *diary {
	g.mu.Lock()
	defer g.mu.Unlock()

	var before, during, after []time.Time
	first := time.Time{}
	for _, calls := range g.calls {
		for _, c := range calls {
			switch at := c.time(); {
			case at.Before(from):
				before = append(before, at)
			case at.Before(to):
				during = append(during, at)
			default:
				after = append(after, at)
				if c.ending.accepts() && (first.IsZero() || at.Before(first)) {
					first = at
				}
			}
		}
	}

	return &diary{
		Lasted:     to.Sub(from),
		Calls:      len(during),
		First:      first.Sub(to),
		AfterEnd:   within(after, to),
		AfterFirst: within(after, first),
		Before:     busiest(before),
		Busiest:    busiest(after),
	}
}

// within counts the times in the second that starts at from.
func within(times []time.Time, from time.Time) (n int) {
	for _, t := range times {
		if d := t.Sub(from); d >= 0 && d < time.Second {
			n++
		}
	}
	return n
}

// busiest returns the largest number of times in any one-second window.
func busiest(times []time.Time) (most int) {
	slices.SortFunc(times, time.Time.Compare)
	first := 0
	for i, t := range times {
		for t.Sub(times[first]) >= time.Second {
			first++
		}
		most = max(most, i-first+1)
	}
	return most
}

package engine

import (
	"slices"
	"time"
)

// startingSoon lists up to n waiting jobs that will start so soon that the rate limit can be asked about them now, together with
// those that can start already. Where deliveries take a few milliseconds, an admission for each Concurrency of them would take
// longer than they do. An admission is good for the lane's slack, so only those are listed that start within half of it at the
// present pace.
//
// Left out are jobs that were tried before, which may have a slot already, and those that need the database anyway: they ask when
// they can start.
func (b *board) startingSoon(n int, now time.Time) (jobs []*Job) {
	b.mu.Lock()
	defer b.mu.Unlock()
	for _, l := range b.lanes {
		starts := int(int64(l.deliveries.perWindow(now)) * int64(l.slack/2) / int64(rateWindow))
		if starts < len(l.slots) {
			continue // each delivery takes longer than that
		}
		for p := high; p >= low; p-- {
			groups := l.levels[p].groups
			for i, g := range groups {
				if l.gate(g.front(), now).Restricted {
					continue
				}
				for _, j := range g.first(min(ceilDiv(starts, len(groups)-i), n-len(jobs))) {
					starts--
					if j.admittedAt.IsZero() && j.AttemptCount == 1 && j.RedriveCount == 0 && !j.Park && !j.uncertain(now) {
						jobs = append(jobs, j)
					}
				}
			}
		}
	}
	slices.SortFunc(jobs, b.order) // of one recipient's jobs, whatever the channel, the first is asked about
	return jobs
}

// admitted notes the slot of jobs that the rate limit has admitted: they wait, or are starting meanwhile.
func (b *board) admitted(jobs []*Job, slot time.Time) {
	b.mu.Lock()
	defer b.mu.Unlock()
	for _, j := range jobs {
		j.admittedAt = slot
	}
}

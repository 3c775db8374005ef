//go:build linux

package main

import (
	"context"
	"slices"
	"sync"
	"time"
)

// Names under which faults that affect every process are recorded.
const (
	database = "the database"
	provider = "the provider"
	machine  = "the machine"
)

// machineBusy is not a planned fault: other load starved this process of CPU, and probably its children too.
const machineBusy kind = "machine busy"

// disturbance is a period during which a fault affected a component.
type disturbance struct {
	who      string
	what     kind
	from, to time.Time // to is zero while ongoing
}

// loss is an unclean exit of a process, which may have had unrecorded results.
type loss struct {
	who          string
	at, replaced time.Time // replaced is zero until the process runs again
}

// history records which component was affected when.
type history struct {
	mu     sync.Mutex
	past   []*disturbance
	losses []loss
}

// begin records a disturbance that lasts until the returned function is called.
func (h *history) begin(who string, what kind) (end func()) {
	h.mu.Lock()
	defer h.mu.Unlock()

	d := &disturbance{who: who, what: what, from: time.Now()}
	h.past = append(h.past, d)
	return func() {
		h.mu.Lock()
		defer h.mu.Unlock()
		d.to = time.Now()
	}
}

// pulse records scheduling stalls as machineBusy until ctx ends.
func (h *history) pulse(ctx context.Context) {
	const every, late = 20 * time.Millisecond, 150 * time.Millisecond
	for last := time.Now(); ctx.Err() == nil; {
		time.Sleep(every)
		now := time.Now()
		if now.Sub(last) > every+late {
			h.mu.Lock()
			h.past = append(h.past, &disturbance{machine, machineBusy, last, now})
			h.mu.Unlock()
		}
		last = now
	}
}

// forget records that a process has just exited uncleanly.
func (h *history) forget(who string) {
	h.mu.Lock()
	defer h.mu.Unlock()
	h.losses = append(h.losses, loss{who: who, at: time.Now()})
}

// started records that a process runs, which ends its absence after an unclean exit.
func (h *history) started(who string) {
	h.mu.Lock()
	defer h.mu.Unlock()

	for i, l := range h.losses {
		if l.who == who && l.replaced.IsZero() {
			h.losses[i].replaced = time.Now()
		}
	}
}

// absent reports whether a process had exited uncleanly by the given time, and was started again only later.
func (h *history) absent(who string, at time.Time) bool {
	h.mu.Lock()
	defer h.mu.Unlock()
	return slices.ContainsFunc(h.losses, func(l loss) bool { return l.who == who && !l.at.After(at) && l.replaced.After(at) })
}

// during returns the faults that affected the named components between from and to. Without names, it includes all components.
func (h *history) during(from, to time.Time, names ...string) (found []kind) {
	h.mu.Lock()
	defer h.mu.Unlock()

	for _, d := range h.past {
		if (len(names) == 0 || slices.Contains(names, d.who)) && !d.from.After(to) && (d.to.IsZero() || !d.to.Before(from)) {
			found = append(found, d.what)
		}
	}
	return found
}

// died returns when a process exited uncleanly between from and to, if it did.
func (h *history) died(who string, from, to time.Time) (at time.Time, ok bool) {
	h.mu.Lock()
	defer h.mu.Unlock()

	for _, l := range h.losses {
		if l.who == who && l.at.After(from) && l.at.Before(to) {
			return l.at, true
		}
	}
	return at, false
}

// returns lists the database disturbances that have ended.
func (h *history) returns() (past []disturbance) {
	h.mu.Lock()
	defer h.mu.Unlock()

	for _, d := range h.past {
		if d.who == database && !d.to.IsZero() {
			past = append(past, *d)
		}
	}
	return past
}

// last returns the period of a component's latest disturbance.
func (h *history) last(who string) (from, to time.Time) {
	h.mu.Lock()
	defer h.mu.Unlock()

	for _, d := range h.past {
		if d.who == who {
			from = d.from
			to = d.to
		}
	}
	return from, to
}

const (
	// writing is the longest that a process needs to record a result on a busy machine while the database is available.
	writing = 2 * time.Second
	// longestPause is the maximum backoff of a process while the database is unavailable.
	longestPause = 5 * time.Second
)

// aftermath returns when a disturbance ends for a process that retries with exponential backoff, where each delay is about as
// long as all earlier ones together.
func (d *disturbance) aftermath(now time.Time) time.Time {
	if d.to.IsZero() {
		return now
	}
	return d.to.Add(min(longestPause, 2*d.to.Sub(d.from)))
}

// barred returns what prevented a process from recording, before until, a result that it had at from: its death, or a chain of
// disturbances. It returns "" if the process had enough time.
func (h *history) barred(who string, from, until time.Time) (by string) {
	const death = "its process died"
	if h.absent(who, from) { // the provider can read a request after its sender has died
		return death
	}

	if died, ok := h.died(who, from, until); ok {
		until = died
		by = death
	}

	h.mu.Lock()
	defer h.mu.Unlock()

	idle := from // start of the current undisturbed period
	slices.SortFunc(h.past, func(a, b *disturbance) int { return a.from.Compare(b.from) })

	for _, d := range h.past {
		end := d.aftermath(until)
		if !slices.Contains([]string{who, database, machine}, d.who) || d.from.After(until) || end.Before(idle) {
			continue
		}
		if d.what == workerStopped || d.what == rogueStopped {
			continue // a graceful shutdown either had enough time or is recorded as a loss
		}
		if d.from.Sub(idle) > writing {
			return ""
		}

		idle = end
		if by == "" {
			by = string(d.what)
		}
	}

	if until.Sub(idle) > writing {
		return ""
	}
	return by
}

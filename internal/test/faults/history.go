//go:build linux

package main

import (
	"context"
	"slices"
	"sync"
	"time"
)

// Under these names what strikes everybody is remembered.
const (
	database = "the database"
	provider = "the provider"
	machine  = "the machine"
)

// machineBusy is no fault of the plan: others have kept the processors from this process, and so probably from its neighbours.
const machineBusy kind = "machine busy"

// disturbance is a time in which somebody was not at its best.
type disturbance struct {
	who      string
	what     kind
	from, to time.Time // to is zero while it lasts
}

// loss is the end of a process that may have known what it had not written down.
type loss struct {
	who string
	at  time.Time
}

// history remembers who was disturbed when.
type history struct {
	mu     sync.Mutex
	past   []*disturbance
	losses []loss
}

// begin notes a disturbance that lasts until the function it returns is called.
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

// pulse watches over the machine until ctx ends.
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

// forget notes that a process has ended now, and not in good order.
func (h *history) forget(who string) {
	h.mu.Lock()
	defer h.mu.Unlock()
	h.losses = append(h.losses, loss{who, time.Now()})
}

// during returns what disturbed some, or anybody if none is named, within a time.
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

// died is when a process ended within a time.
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

// returns are the disturbances of the database that have ended.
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

// last is the last time in which somebody was disturbed.
func (h *history) last(who string) (from, to time.Time) {
	h.mu.Lock()
	defer h.mu.Unlock()
	for _, d := range h.past {
		if d.who == who {
			from, to = d.from, d.to
		}
	}
	return from, to
}

const (
	// writing is how long a process with a database takes at most to write down what it knows, on a busy machine.
	writing = 2 * time.Second
	// longestPause is the longest between two tries of a process whose database is away.
	longestPause = 5 * time.Second
)

// aftermath is the end of a disturbance for those who try again after pauses that grow: one is as long as what went before.
func (d *disturbance) aftermath(now time.Time) time.Time {
	if d.to.IsZero() {
		return now
	}
	return d.to.Add(min(longestPause, 2*d.to.Sub(d.from)))
}

// barred returns what kept somebody from writing down, until some time, what it knew from another on: its death, or one
// disturbance after the other. It returns nothing if there was time enough.
func (h *history) barred(who string, from, until time.Time) (by string) {
	if died, ok := h.died(who, from, until); ok {
		until, by = died, "its process died"
	}
	h.mu.Lock()
	defer h.mu.Unlock()
	idle := from // since when nothing had kept it from writing
	slices.SortFunc(h.past, func(a, b *disturbance) int { return a.from.Compare(b.from) })
	for _, d := range h.past {
		end := d.aftermath(until)
		if !slices.Contains([]string{who, database, machine}, d.who) || d.from.After(until) || end.Before(idle) {
			continue
		}
		if d.what == workerStopped || d.what == rogueStopped {
			continue // it had all the time it needed, or its end is a loss
		}
		if d.from.Sub(idle) > writing {
			return ""
		}
		if idle = end; by == "" {
			by = string(d.what)
		}
	}
	if until.Sub(idle) > writing {
		return ""
	}
	return by
}

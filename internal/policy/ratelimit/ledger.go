package ratelimit

import (
	"bytes"
	"slices"
	"time"

	"github.com/google/uuid"

	"github.com/notifyq/notifyq/internal/store"
)

// ledger is what one recipient has reserved. Times are in microseconds.
type ledger struct {
	now   int64
	lines []line
	// searched is up to where there is no free slot, by channel: the next search begins there.
	searched map[string]int64
	// firm is the same ledger without the bookings that an urgent job displaces. It is nil unless the recipient has an urgent
	// job or booking.
	firm *ledger
}

func newLedger(rules []rule, now int64) *ledger {
	g := &ledger{now: now, lines: make([]line, len(rules)), searched: make(map[string]int64)}
	for i, r := range rules {
		g.lines[i].rule = r
	}
	return g
}

// add takes in what the database holds, in any order. sort has to follow.
func (g *ledger) add(r *store.Reservation) {
	e := entry{r.At.UnixMicro(), r.JobID, r.Booked, r.Urgent}
	if e.slot > g.now+maxLead.Microseconds() {
		e.booked = true // if it was an admission, the database's clock has been set back since
	}
	for i := range g.lines {
		if g.lines[i].counts(r.Channel) {
			g.lines[i].entries = append(g.lines[i].entries, e)
		}
	}
}

func (g *ledger) sort() {
	for i := range g.lines {
		g.lines[i].sort(g.now)
	}
	for i := range g.lines {
		if slices.ContainsFunc(g.lines[i].entries, func(e entry) bool { return e.booked && e.urgent }) {
			g.buildFirm()
		}
	}
}

// buildFirm sets g.firm if it is nil. From then on, insert and remove keep it up to date.
func (g *ledger) buildFirm() {
	if g.firm != nil {
		return
	}
	g.firm = &ledger{now: g.now, lines: slices.Clone(g.lines), searched: make(map[string]int64)}
	for i := range g.firm.lines {
		l := &g.firm.lines[i]
		l.entries = slices.DeleteFunc(slices.Clone(l.entries), func(e entry) bool { return !e.firm() })
		l.sort(g.now)
	}
}

// decide answers one ask. own is the job's reservation, or nil.
func (g *ledger) decide(a *Ask, own *store.Reservation) Answer {
	delivered := own != nil && !own.Booked && !a.Unstarted // or may have been
	if delivered && !a.Recount && g.windowsWith(own) == len(g.linesOf(a.Channel)) {
		return Answer{Admitted: true} // a retry keeps its slot
	}
	counts := delivered && g.windowsWith(own) > 0
	if own != nil {
		g.remove(own.Channel, own.JobID)
	}
	plan := g
	if a.Urgent {
		g.buildFirm()
		plan = g.firm
	}
	slot := plan.slotFor(a, own)
	switch {
	case slot > g.now:
		return g.deferTo(slot, a, own, counts)
	case !a.CanStart:
		g.restore(own)
		return Answer{Admitted: true} // it asks again, and gets its slot, when it can start
	default:
		return g.reserve(a, slot+leadOf(a.StartsIn).Microseconds(), false)
	}
}

// windowsWith tells in how many windows an admission still stands.
func (g *ledger) windowsWith(own *store.Reservation) (n int) {
	for _, l := range g.linesOf(own.Channel) {
		if own.At.UnixMicro() > g.now-l.window {
			n++
		}
	}
	return n
}

// linesOf lists the lines that count channel.
func (g *ledger) linesOf(channel string) []*line {
	var lines []*line
	for i := range g.lines {
		if g.lines[i].counts(channel) {
			lines = append(lines, &g.lines[i])
		}
	}
	return lines
}

// slotFor finds the slot of a job whose own reservation, if it has one, has been taken out. Up to now, it may start.
//
// A job that has none takes the first slot at which it breaks nobody's booking. One that booked, or was admitted and could
// not start, goes before whoever booked later: those give way, and book again when they are due themselves. So when a line
// is late, each job in it books once more, and in the old order.
func (g *ledger) slotFor(a *Ask, own *store.Reservation) int64 {
	opens := g.opensAt(a.Channel)
	if own != nil && (own.Booked || a.Unstarted || a.Recount) {
		if slot, known := g.slotInLine(a, own, opens); known {
			return slot
		}
	}
	slot := g.freeSlot(a.Channel, max(opens, g.searched[a.Channel]))
	g.searched[a.Channel] = slot
	return slot
}

// opensAt is the first slot from now on at which fewer than max admissions stand in each window. No job starts before it.
func (g *ledger) opensAt(channel string) int64 {
	slot := g.now
	for _, l := range g.linesOf(channel) {
		slot = max(slot, l.opensAt())
	}
	return slot
}

// slotInLine is the first slot from opens on behind what was admitted and whoever booked before, or the one that the job has
// booked, if that is just due. It tells false if it is not known.
func (g *ledger) slotInLine(a *Ask, own *store.Reservation, opens int64) (slot int64, known bool) {
	goesFirst := func(e entry) bool { // ids are given out in order
		return !e.booked || (e.urgent && !a.Urgent) || (own.Booked && bytes.Compare(e.job[:], a.JobID[:]) < 0)
	}
	booked := own.At.UnixMicro()
	late := time.Duration(g.now-booked) * time.Microsecond
	if own.Booked && opens <= g.now && late >= 0 && late+a.StartsIn <= Slack {
		if slot, known := g.slotBehind(a.Channel, booked, goesFirst); known && slot == booked {
			return booked, true
		}
	}
	return g.slotBehind(a.Channel, opens, goesFirst)
}

// slotBehind is the first slot from the given one on in whose windows stand fewer than max of those that go first, and
// that delays no urgent booking. It returns false if too little of the line was read.
func (g *ledger) slotBehind(channel string, slot int64, goesFirst func(entry) bool) (_ int64, known bool) {
	lines := g.linesOf(channel)
	for settled := false; !settled; {
		settled = true
		if g.firm != nil {
			slot = g.firm.freeSlot(channel, slot)
		}
		for _, l := range lines {
			if next := l.slotBehind(slot, goesFirst); next > slot {
				slot, settled = next, false
			}
			if slot > l.known {
				return 0, false
			}
		}
	}
	return slot, true
}

// freeSlot is the first slot from the given one on at which one more reservation breaks no rule, or, if what is known does
// not tell, one behind everything.
func (g *ledger) freeSlot(channel string, slot int64) int64 {
	lines := g.linesOf(channel)
	for settled := false; !settled; {
		settled = true
		for _, l := range lines {
			next, known := l.freeSlot(slot)
			if !known {
				next = l.lastSlot(next)
			}
			if next > slot {
				slot, settled = next, false
			}
		}
	}
	return slot
}

// deferTo sends a job back to wait for a later slot. Its own reservation has been taken out, and counts if a delivery that may
// have come of it stands in a window.
func (g *ledger) deferTo(slot int64, a *Ask, own *store.Reservation, counts bool) Answer {
	switch {
	case counts:
		// A job has one reservation. That delivery must not be forgotten, so it can't book.
		g.restore(own)
		return Answer{At: time.UnixMicro(slot)}
	case a.ExpiresIn > 0 && slot >= g.now+a.ExpiresIn.Microseconds():
		// The slot would come too late. The job waits for its end without one; a booking goes, an admission stays. Due
		// at its end, it would be claimed once more by a clock that is a little behind.
		if own != nil && !own.Booked {
			g.restore(own)
		}
		return Answer{At: time.UnixMicro(g.now + (a.ExpiresIn + time.Second).Microseconds())}
	default:
		return g.reserve(a, slot, true)
	}
}

func (g *ledger) reserve(a *Ask, slot int64, booked bool) Answer {
	g.insert(a.Channel, entry{slot, a.JobID, booked, a.Urgent})
	r := &store.Reservation{JobID: a.JobID, Key: a.Key, Channel: a.Channel, At: time.UnixMicro(slot), Booked: booked, Urgent: booked && a.Urgent}
	return Answer{Admitted: !booked, At: r.At, Reserve: r}
}

// restore puts back what a job had reserved.
func (g *ledger) restore(own *store.Reservation) {
	if own != nil {
		g.insert(own.Channel, entry{own.At.UnixMicro(), own.JobID, own.Booked, own.Urgent})
	}
}

func (g *ledger) insert(channel string, e entry) {
	if g.firm != nil && e.firm() {
		g.firm.insert(channel, e)
	}
	for i := range g.lines {
		if l := &g.lines[i]; l.counts(channel) {
			l.insert(e)
		}
	}
}

func (g *ledger) remove(channel string, job uuid.UUID) {
	if g.firm != nil {
		g.firm.remove(channel, job)
	}
	clear(g.searched)
	for i := range g.lines {
		if l := &g.lines[i]; l.counts(channel) {
			l.remove(job)
		}
	}
}

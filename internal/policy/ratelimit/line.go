package ratelimit

import (
	"cmp"
	"math"
	"slices"

	"github.com/google/uuid"
)

// line is what one rule counts of a recipient's reservations.
type line struct {
	rule
	entries []entry // by slot
	known   int64   // up to here entries is whole; behind it only the last max are known
}

type entry struct {
	slot   int64
	job    uuid.UUID
	booked bool // not admitted yet
	urgent bool
}

// firm reports whether the entry cannot be displaced.
func (e entry) firm() bool { return !e.booked || e.urgent }

// sort makes the line ready after everything that was read is in.
func (l *line) sort(now int64) {
	slices.SortFunc(l.entries, func(a, b entry) int { return cmp.Compare(a.slot, b.slot) })
	l.known = math.MaxInt64
	if last := l.insertAt(now) + l.near() - 1; last < len(l.entries) {
		l.known = l.entries[last].slot
	}
}

// insertAt is the index that an entry of that slot gets: behind those of the same slot.
func (l *line) insertAt(slot int64) int {
	i, _ := slices.BinarySearchFunc(l.entries, slot+1, func(e entry, slot int64) int { return cmp.Compare(e.slot, slot) })
	return i
}

func (l *line) insert(e entry) { l.entries = slices.Insert(l.entries, l.insertAt(e.slot), e) }

func (l *line) remove(job uuid.UUID) {
	l.entries = slices.DeleteFunc(l.entries, func(e entry) bool { return e.job == job })
}

// opensAt is the first slot whose window has fewer than max admissions. This is the rule that must hold: no job is admitted
// before it.
func (l *line) opensAt() int64 {
	admitted := 0
	for _, e := range slices.Backward(l.entries) {
		if e.booked {
			continue
		}
		if admitted++; admitted == l.max {
			return e.slot + l.window
		}
	}
	return math.MinInt64
}

// slotBehind is the given slot if fewer than max of those that go first stand in its window, and otherwise the next one that
// may do.
func (l *line) slotBehind(slot int64, goesFirst func(entry) bool) int64 {
	first := 0
	for _, e := range slices.Backward(l.entries[:l.insertAt(slot)]) {
		if e.slot <= slot-l.window {
			break
		}
		if !goesFirst(e) {
			continue
		}
		if first++; first == l.max {
			return e.slot + l.window
		}
	}
	return slot
}

// freeSlot is the first slot from the given one on at which one more entry keeps any max+1 in a row at least a window apart.
// It stops and tells false where the line is not known well enough to say.
func (l *line) freeSlot(slot int64) (_ int64, known bool) {
	for slot <= l.known-l.window {
		next := l.pastFull(slot)
		if next == slot {
			return slot, true
		}
		slot = next
	}
	return slot, false
}

// pastFull is the given slot if one more entry fits there, and otherwise the next one that may do.
func (l *line) pastFull(slot int64) int64 {
	index := l.insertAt(slot)
	for i := max(0, index-l.max); i <= index && i+l.max <= len(l.entries); i++ {
		first, last := l.span(i, index, slot)
		switch {
		case last-first >= l.window:
		case i+l.max == index:
			return first + l.window // the new one is the last of them: it has to wait for the first to leave
		case last-first >= l.window-l.shift && !slices.ContainsFunc(l.entries[index:i+l.max], entry.firm):
			// It fits if the bookings behind it start slightly later.
		default:
			return last // it stands among bookings that are full: past them
		}
	}
	return slot
}

// span is the first and the last slot of max+1 entries in a row, from i on, as if one more stood at index.
func (l *line) span(i, index int, slot int64) (first, last int64) {
	slotAt := func(k int) int64 {
		switch {
		case k < index:
			return l.entries[k].slot
		case k == index:
			return slot
		default:
			return l.entries[k-1].slot
		}
	}
	return slotAt(i), slotAt(i + l.max)
}

// lastSlot is the first slot from the given one on that lies behind every entry and keeps the rule.
func (l *line) lastSlot(slot int64) int64 {
	n := len(l.entries)
	if n > 0 {
		slot = max(slot, l.entries[n-1].slot)
	}
	if n >= l.max {
		slot = max(slot, l.entries[n-l.max].slot+l.window)
	}
	return slot
}

package ratelimit

import (
	"cmp"
	"math"
	"slices"

	"github.com/google/uuid"
)

// line holds the reservations of one recipient that one rule counts.
type line struct {
	rule
	allowed       int     // entries in a window, for the jobs that are planned against this line
	entries       []entry // sorted by slot
	completeUntil int64   // entries is complete up to this slot; after it, only the last max were read
}

type entry struct {
	slot   int64
	job    uuid.UUID
	booked bool // not admitted yet
	high   bool
}

// firm reports whether the entry cannot be displaced.
func (e entry) firm() bool { return !e.booked || e.high }

// sort prepares the line after all reservations are loaded.
func (l *line) sort(now int64) {
	slices.SortFunc(l.entries, func(a, b entry) int { return cmp.Compare(a.slot, b.slot) })

	// If the read of upcoming bookings reached its limit, others may be missing after the last one that it returned.
	l.completeUntil = math.MaxInt64
	if last := l.insertIndex(now) + l.bookingsToRead() - 1; last < len(l.entries) {
		l.completeUntil = l.entries[last].slot
	}
}

// insertIndex returns the index for a new entry, after any entries with the same slot.
func (l *line) insertIndex(slot int64) int {
	i, _ := slices.BinarySearchFunc(l.entries, slot+1, func(e entry, slot int64) int { return cmp.Compare(e.slot, slot) })
	return i
}

func (l *line) insert(e entry) { l.entries = slices.Insert(l.entries, l.insertIndex(e.slot), e) }

func (l *line) remove(job uuid.UUID) {
	l.entries = slices.DeleteFunc(l.entries, func(e entry) bool { return e.job == job })
}

// opensAt returns the first slot whose window has fewer than allowed admissions. It enforces the invariant: no job is
// admitted earlier.
func (l *line) opensAt() int64 {
	admitted := 0
	for _, e := range slices.Backward(l.entries) {
		if e.booked {
			continue
		}

		admitted++
		if admitted == l.allowed {
			return e.slot + l.window
		}
	}

	return math.MinInt64
}

// slotBehind returns slot if its window has fewer than allowed entries matching goesFirst, and otherwise the next
// candidate.
func (l *line) slotBehind(slot int64, goesFirst func(entry) bool) int64 {
	ahead := 0
	for _, e := range slices.Backward(l.entries[:l.insertIndex(slot)]) {
		if e.slot <= slot-l.window {
			break
		}
		if !goesFirst(e) {
			continue
		}

		ahead++
		if ahead == l.allowed {
			return e.slot + l.window
		}
	}

	return slot
}

// freeSlot returns the first time at or after slot at which a new entry leaves every allowed+1 consecutive entries spanning
// at least a window. known is false if the search reaches the incomplete part of the line.
func (l *line) freeSlot(slot int64) (at int64, known bool) {
	for slot <= l.completeUntil-l.window {
		next := l.skipIfFull(slot)
		if next == slot {
			return slot, true
		}
		slot = next
	}
	return slot, false
}

// skipIfFull returns slot if another entry fits there, and otherwise the next candidate.
func (l *line) skipIfFull(slot int64) int64 {
	index := l.insertIndex(slot)

	// Check every run of allowed+1 entries that would include the new one. Each must span at least a window.
	for i := max(0, index-l.allowed); i <= index && i+l.allowed <= len(l.entries); i++ {
		first, last := l.span(i, index, slot)
		if last-first >= l.window {
			continue
		}
		if i+l.allowed == index {
			return first + l.window // the new entry is last, so it waits for the first to leave the window
		}

		// It may still fit if the bookings behind it can start slightly later.
		behind := l.entries[index : i+l.allowed]
		canShift := last-first >= l.window-l.shift && !slices.ContainsFunc(behind, entry.firm)
		if !canShift {
			return last // skip the fully booked range
		}
	}

	return slot
}

// span returns the first and last slots of allowed+1 consecutive entries from i, as if slot were inserted at index.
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

	return slotAt(i), slotAt(i + l.allowed)
}

// lastSlot returns the first time at or after slot that follows every entry and satisfies the rule.
func (l *line) lastSlot(slot int64) int64 {
	n := len(l.entries)
	if n > 0 {
		slot = max(slot, l.entries[n-1].slot)
	}
	if n >= l.allowed {
		slot = max(slot, l.entries[n-l.allowed].slot+l.window)
	}
	return slot
}

package replica

import "time"

// maxMarks limits the primary's WAL positions kept while the standby lags.
const maxMarks = 128

// stalenessBound tracks a standby's maximum staleness: the latest time for which it has replayed all earlier writes. It uses the
// monotonic clock.
type stalenessBound struct {
	marks   []walMark     // the oldest first
	spacing time.Duration // interval between marks, except the last, which is always the newest sample
	asOf    time.Time
}

// walMark records that the WAL had not passed lsn at a given time.
type walMark struct {
	at  time.Time
	lsn int64
}

// recordWritten adds a sample of the primary's WAL position.
func (b *stalenessBound) recordWritten(at time.Time, lsn int64) {
	// The standby is far behind. Keep every second mark, and space new marks further apart.
	if len(b.marks) == maxMarks {
		for i := range maxMarks / 2 {
			b.marks[i] = b.marks[2*i]
		}
		b.marks = b.marks[:maxMarks/2]
		b.spacing = 2 * max(b.spacing, checkInterval)
	}

	// Until the spacing has passed, each sample replaces the previous one.
	if n := len(b.marks); n > 1 && at.Sub(b.marks[n-2].at) < b.spacing {
		b.marks = b.marks[:n-1]
	}

	b.marks = append(b.marks, walMark{at: at, lsn: lsn})
}

// recordReplayed drops the marks up to lsn, and reports whether the standby has replayed all known writes.
func (b *stalenessBound) recordReplayed(lsn int64) bool {
	for len(b.marks) > 0 && b.marks[0].lsn <= lsn {
		b.asOf = b.marks[0].at
		b.marks = b.marks[1:]
	}

	if len(b.marks) > 0 {
		return false
	}

	b.spacing = 0
	return true
}

// lag returns the observed age of the oldest write that the standby has not replayed.
func (b *stalenessBound) lag() time.Duration {
	if len(b.marks) == 0 {
		return 0
	}
	return time.Since(b.marks[0].at)
}

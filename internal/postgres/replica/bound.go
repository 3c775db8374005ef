package replica

import "time"

// maxMarks bounds what is remembered of a primary while its standby lags.
const maxMarks = 128

// bound knows how old a standby is at most: no older than the latest moment before which everything was written that it has
// replayed by now. Times are compared on the monotonic clock.
type bound struct {
	marks  []mark        // the oldest first
	spaces time.Duration // between them, but for the last, which is the newest there is
	asOf   time.Time
}

// mark says that at this moment the log had not got beyond lsn.
type mark struct {
	at  time.Time
	lsn int64
}

func (b *bound) written(at time.Time, lsn int64) {
	if len(b.marks) == maxMarks { // the standby is far behind: every other mark will do
		for i := range maxMarks / 2 {
			b.marks[i] = b.marks[2*i]
		}
		b.marks = b.marks[:maxMarks/2]
		b.spaces = 2 * max(b.spaces, interval)
	}
	if n := len(b.marks); n > 1 && at.Sub(b.marks[n-2].at) < b.spaces {
		b.marks = b.marks[:n-1]
	}
	b.marks = append(b.marks, mark{at, lsn})
}

// replayed returns whether the standby has all that is known to be written.
func (b *bound) replayed(lsn int64) bool {
	for len(b.marks) > 0 && b.marks[0].lsn <= lsn {
		b.asOf, b.marks = b.marks[0].at, b.marks[1:]
	}
	if len(b.marks) > 0 {
		return false
	}
	b.spaces = 0
	return true
}

// behind is for how long something has been written that the standby has not replayed, as far as that was watched.
func (b *bound) behind() time.Duration {
	if len(b.marks) == 0 {
		return 0
	}
	return time.Since(b.marks[0].at)
}

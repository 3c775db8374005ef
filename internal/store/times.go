package store

import (
	"math"
	"time"

	"github.com/jackc/pgx/v5/pgtype"
)

// Substitutes for times that Go or its JSON encoding cannot represent: 'infinity', '-infinity' and five-digit years. An
// operator may write these by hand, and one unreadable row would fail a whole list.
var (
	farPast   = time.Date(1, 1, 2, 0, 0, 0, 0, time.UTC) // one day after the zero time, which means unset
	farFuture = time.Date(9999, 12, 31, 0, 0, 0, 0, time.UTC)
	lastTime  = farFuture.AddDate(0, 0, 1).Add(-1)
)

// moment scans any timestamp, mapping NULL to the zero time.
type moment struct{ t *time.Time }

// ScanTimestamptz implements pgtype.TimestamptzScanner.
func (m moment) ScanTimestamptz(v pgtype.Timestamptz) error {
	switch {
	case !v.Valid:
		*m.t = time.Time{}
	case v.InfinityModifier == pgtype.Infinity, v.Time.After(lastTime):
		*m.t = farFuture
	case v.InfinityModifier == pgtype.NegativeInfinity, !v.Time.After(time.Time{}):
		*m.t = farPast
	default:
		*m.t = v.Time
	}
	return nil
}

// stored converts a time scanned by moment back to its database value.
func stored(t time.Time) pgtype.Timestamptz {
	switch {
	case t.Equal(farFuture):
		return pgtype.Timestamptz{InfinityModifier: pgtype.Infinity, Valid: true}
	case t.Equal(farPast):
		return pgtype.Timestamptz{InfinityModifier: pgtype.NegativeInfinity, Valid: true}
	default:
		return optionalTime(t)
	}
}

// span converts microseconds to a duration. It saturates, because database intervals can exceed Go's limit of 292
// years.
func span(micros int64) time.Duration {
	const most = math.MaxInt64 / int64(time.Microsecond)
	return time.Duration(min(max(micros, -most), most)) * time.Microsecond
}

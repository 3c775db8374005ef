package tenant

import (
	"testing"
	"time"

	"github.com/google/uuid"
	"github.com/stretchr/testify/require"

	"github.com/notifyq/notifyq/internal/store"
)

var leapNoon = time.Date(2028, 2, 28, 12, 0, 0, 0, time.UTC)

func TestQuotaCountsItsPeriod(t *testing.T) {
	t.Parallel()
	today, job := store.DayOf(leapNoon), uuid.New()
	tomorrow, march := (today + 1).Start(), time.Date(2028, 3, 1, 0, 0, 0, 0, time.UTC)
	type sent = map[store.Day]int64
	for name, c := range map[string]struct {
		sent     sent
		reserved store.QuotaReservation
		until    time.Time
	}{
		"day is full":              {sent: sent{today: 1}, until: tomorrow},
		"month is full":            {sent: sent{today: 1, today - 27: 4}, until: march},
		"earlier periods":          {sent: sent{today - 1: 4, today - 28: 9}},
		"released":                 {reserved: store.QuotaReservation{Day: today}},
		"in flight since midnight": {reserved: store.QuotaReservation{Day: today - 1, InFlight: true}, until: tomorrow},
		"unknown today":            {reserved: store.QuotaReservation{Day: today, Unknown: true}, until: tomorrow},
		"unknown yesterday":        {reserved: store.QuotaReservation{Day: today - 1, Unknown: true}},
		"own reservation":          {reserved: store.QuotaReservation{JobID: job, Day: today, Unknown: true}},
		"own from yesterday": {
			sent: sent{today: 1}, reserved: store.QuotaReservation{JobID: job, Day: today - 1, Unknown: true}, until: tomorrow,
		},
	} {
		use := &store.QuotaUse{Limit: store.Quota{Daily: 1, Monthly: 5}, Sent: c.sent, Reservations: []store.QuotaReservation{c.reserved}}
		var until time.Time
		if p := newQuota(use, leapNoon, &store.QuotaChanges{}).full(job); p != nil {
			until = p.End
		}
		require.Equal(t, c.until, until, name)
	}
}

// Each worker takes tokens until it is refused, and returns when it was asked to. Worker 0 has HIGH jobs in the second half.
func TestRateIsSharedInFullAndPrefersUrgentJobs(t *testing.T) {
	t.Parallel()
	for _, rate := range []float64{0.5, 3, 50, 2000} {
		var stored store.RateBucket
		var retryAt [10]time.Time
		var all, overtook float64
		for at := time.Duration(0); at < time.Minute; at += 10 * time.Millisecond {
			now := leapNoon.Add(at)
			for w := range retryAt {
				for b := newBucket(&stored, rate, 0, now); !retryAt[w].After(now); {
					if retryAt[w] = b.take(w == 0 && at > 27*time.Second, 0.5); retryAt[w].IsZero() {
						if all++; w > 0 && at > 30*time.Second {
							overtook++
						}
					}
				}
			}
			require.LessOrEqual(t, all, 1.001+rate*(at+burst).Seconds())
		}
		require.GreaterOrEqual(t, all, 59*rate)
		require.Zero(t, overtook)
	}
}

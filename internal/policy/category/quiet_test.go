package category

import (
	"math/rand/v2"
	"testing"
	"time"
	_ "time/tzdata"

	"github.com/stretchr/testify/require"

	"github.com/notifyq/notifyq/internal/base/timing"
	"github.com/notifyq/notifyq/internal/policy/presend"
	"github.com/notifyq/notifyq/internal/store"
)

func TestOpeningWhenClocksChange(t *testing.T) {
	t.Parallel()
	for _, c := range []struct {
		zone      string
		until     int
		now, want string
	}{
		{"America/New_York", 150, "2027-03-13T23:00:00-05:00", "2027-03-14T03:00:00-04:00"}, // 02:30 is skipped
		{"America/New_York", 90, "2027-11-06T23:00:00-04:00", "2027-11-07T01:30:00-04:00"},  // 01:30 occurs twice
		{"America/New_York", 90, "2027-11-07T01:10:00-05:00", "2027-11-07T01:30:00-05:00"},
		{"Europe/Berlin", 480, "2027-10-30T21:00:00+02:00", "2027-10-31T08:00:00+01:00"},
		{"Europe/Berlin", 480, "2040-12-31T23:00:00+01:00", "2041-01-01T08:00:00+01:00"},
		{"Pacific/Apia", 480, "2011-12-29T23:00:00-10:00", "2011-12-31T08:00:00+14:00"}, // a day is skipped
	} {
		now, err := time.Parse(time.RFC3339, c.now)
		require.NoError(t, err)
		got, _ := Opening([]Period{{From: 21 * 60, Until: c.until}}, "SMS", now.In(timing.Zone(c.zone)))
		require.Equal(t, c.want, got.Format(time.RFC3339))
	}
}

const weekMinutes = 7 * 1440

// randomPeriods also returns the minutes of the week that are quiet for SMS. Many periods start or end at night.
func randomPeriods(r *rand.Rand) (periods []Period, quiet [weekMinutes]bool) {
	minute := func() int { return []int{r.IntN(1440), r.IntN(17) * 15}[r.IntN(2)] }
	for range 1 + r.IntN(3) {
		p := Period{From: minute(), Until: minute(), Channel: []string{"", "SMS", "EMAIL"}[r.IntN(3)]}
		for _, d := range r.Perm(7)[:1+r.IntN(6)] {
			p.Days = append(p.Days, time.Weekday(d))
			for m := p.From; m%1440 != p.Until && p.Channel != "EMAIL"; m++ {
				quiet[(d*1440+m)%weekMinutes] = true
			}
		}
		periods = append(periods, p)
	}
	return periods, quiet
}

func TestOpeningMatchesAMinuteByMinuteSearch(t *testing.T) {
	t.Parallel()
	r := rand.New(rand.NewPCG(1, 2))
	zones := []string{
		"America/New_York", "Europe/Berlin", "Australia/Lord_Howe", "America/Santiago", "America/Havana", "Africa/Cairo",
		"Pacific/Chatham", "Antarctica/Troll", "America/Nuuk",
	}
	crossed := 0
	for range 5000 {
		periods, quiet := randomPeriods(r)
		_, change := time.Date(2025, 1, r.IntN(3000), 12, 0, 0, 0, timing.Zone(zones[r.IntN(len(zones))])).ZoneBounds()
		now := change.Add(2*time.Hour - time.Duration(r.Int64N(int64(12*time.Hour))))
		want := now
		for quiet[int(want.Weekday())*1440+want.Hour()*60+want.Minute()] && want.Sub(now) < 3*week {
			want = want.Truncate(time.Minute).Add(time.Minute)
		}
		got, ok := Opening(periods, "SMS", now)
		require.Equal(t, want.Sub(now) < 3*week, ok)
		require.True(t, !ok || got.Equal(want), "%+v at %v: got %v, want %v", periods, now, got, want)
		if now.Before(change) && !want.Before(change) {
			crossed++
		}
	}
	require.Greater(t, crossed, 500)
}

func TestJobDoesNotPassJustBeforeQuietHours(t *testing.T) {
	t.Parallel()
	p := Policy{Rules: Rules{TimeZone: "UTC", QuietHours: []Period{{From: 21 * 60, Until: 8 * 60}}}}
	start := time.Date(2027, 1, 1, 21, 0, 0, 0, time.UTC)
	v, err := p.verdict(&store.Claimed{}, presend.QuietHours{}, start.Add(-presend.MaxAge))
	require.NoError(t, err)
	require.Equal(t, 11*time.Hour, v.Until.Sub(start))
}

func FuzzWaitKeepsItsTenant(f *testing.F) {
	f.Add("")
	f.Add(" a b ")
	p := Decode(store.Policy{PolicyKey: store.PolicyKey{Category: "news"}, Rules: "{}"})
	f.Fuzz(func(t *testing.T, tenant string) {
		require.Equal(t, Wait{WaitLimit, tenant, "news", p.revision}, ParseWait(p.encodeWait(WaitLimit, tenant, "news")))
	})
}

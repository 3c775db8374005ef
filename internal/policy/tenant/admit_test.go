package tenant

import (
	"testing"
	"time"

	"github.com/google/uuid"
	"github.com/stretchr/testify/require"
	"pgregory.net/rapid"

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
		if p := newQuota(use, leapNoon, &store.QuotaChanges{}).fullPeriod(job, false); p != nil {
			until = p.End
		}
		require.Equal(t, c.until, until, name)
	}
}

func TestOnlyHighJobsUseAQuotasReserve(t *testing.T) {
	t.Parallel()
	today, job := store.DayOf(leapNoon), uuid.New()
	type sent = map[store.Day]int64
	retry := func(day store.Day, high bool) store.QuotaReservation {
		return store.QuotaReservation{JobID: job, Day: day, Unknown: true, ActiveAt: leapNoon, High: high}
	}
	for name, c := range map[string]struct {
		sent           sent
		reserved       store.QuotaReservation
		ordinary, high bool // some job of that priority can start
	}{
		"room":                          {sent: sent{today: 2}, ordinary: true, high: true},
		"daily reserve is left":         {sent: sent{today: 3}, high: true},
		"monthly reserve is left":       {sent: sent{today - 1: 18}, high: true},
		"full":                          {sent: sent{today: 5}},
		"in flight":                     {sent: sent{today: 2}, reserved: store.QuotaReservation{JobID: job, Day: today, InFlight: true}, high: true},
		"ordinary retry keeps its unit": {sent: sent{today: 4}, reserved: retry(today, false), ordinary: true},
		"ordinary retry of yesterday":   {sent: sent{today: 3}, reserved: retry(today-1, false), high: true},
		"HIGH retry of yesterday":       {sent: sent{today: 3, today - 1: 16}, reserved: retry(today-1, true), high: true},
	} {
		use := &store.QuotaUse{Limit: store.Quota{Daily: 5, Monthly: 20, Reserve: 2}, Sent: c.sent, Reservations: []store.QuotaReservation{c.reserved}}
		q := newQuota(use, leapNoon, &store.QuotaChanges{})
		require.Equal(t, [2]bool{c.ordinary, c.high}, [2]bool{!q.blocksAll(false), !q.blocksAll(true)}, name)
	}
}

func TestOrdinaryRetryIsPromotedAfterHighJobsHaveUsedTheReserve(t *testing.T) {
	t.Parallel()
	today, limits := store.DayOf(leapNoon), &store.TenantLimits{Quotas: map[string]store.Quota{"SMS": {Daily: 5, Reserve: 2}}}
	for _, high := range []bool{false, true} {
		holder := store.QuotaReservation{JobID: uuid.New(), Day: today, Unknown: true, ActiveAt: leapNoon, High: high}
		requests := []Request{{Claimed: &store.Claimed{ID: uuid.New(), Channel: "SMS", NextAttemptAt: leapNoon.Add(-time.Hour)}, Limits: limits}}
		state := StateFor(requests...)
		use := state.Quotas[requests[0].quotaKey()]
		state.Now = leapNoon
		use.Sent = map[store.Day]int64{today: 4}
		use.Reservations = []store.QuotaReservation{holder}
		changes := Decide(state, requests, 0)
		if high {
			require.Equal(t, (today + 1).Start(), requests[0].RetryAt, "no ordinary job can start today")
			continue
		}
		require.Equal(t, leapNoon.Add(minRecheck), requests[0].RetryAt)
		require.Equal(t, []uuid.UUID{holder.JobID}, changes.Promote[0].Jobs)
	}
}

// The tokens that are never refunded must fit the rate, however late and in whatever order the others come back.
func TestRefundsAllowNoBurst(t *testing.T) {
	t.Parallel()
	rapid.Check(t, func(t *rapid.T) {
		type admission struct {
			at     time.Time
			tokens int
		}
		rate := rapid.SampledFrom([]float64{0.5, 4, 20}).Draw(t, "rate")
		var stored store.RateBucket
		var all []admission
		now := leapNoon
		for range 30 {
			now = now.Add(time.Duration(rapid.SampledFrom([]int{0, 10, 100, 400, 3000}).Draw(t, "ms")) * time.Millisecond)
			if len(all) > 0 && rapid.Bool().Draw(t, "refund") {
				a := &all[len(all)-1-rapid.IntRange(0, min(len(all)-1, 3)).Draw(t, "age")]
				Refund(&stored, a.tokens, a.at)
				a.tokens = 0
				continue
			}
			b, a := newBucket(&stored, rate, now), admission{at: now}
			for wanted := rapid.IntRange(1, 12).Draw(t, "wanted"); a.tokens < wanted && b.take(false, 0).IsZero(); {
				a.tokens++
			}
			all = append(all, a)
		}
		for i, first := range all {
			used := 0
			for _, a := range all[i:] {
				used += a.tokens
				require.LessOrEqual(t, float64(used), 1.001+rate*(a.at.Sub(first.at)+burst).Seconds())
			}
		}
	})
}

func TestRefusedWorkerGetsARefundedToken(t *testing.T) {
	t.Parallel()
	const rate = 0.001
	var stored store.RateBucket
	take := func(now time.Time) time.Time { return newBucket(&stored, rate, now).take(false, 0) }
	require.Zero(t, take(leapNoon))
	retryAt := take(leapNoon.Add(time.Millisecond))
	require.WithinDuration(t, leapNoon, retryAt, 2*maxRetryDelay)
	Refund(&stored, 1, leapNoon)
	require.Zero(t, take(retryAt))
	require.Greater(t, take(take(retryAt)).Sub(retryAt), 15*time.Minute, "it checks for a refund only once")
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
				for b := newBucket(&stored, rate, now); !retryAt[w].After(now); {
					if retryAt[w] = b.take(w == 0 && at > 27*time.Second, 0.5); retryAt[w].IsZero() {
						all++
						if w > 0 && at > 30*time.Second {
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

func TestEarlyJobsAreAdmittedOnlyFarFromTheLimits(t *testing.T) {
	t.Parallel()
	for name, c := range map[string]struct {
		rate        float64
		daily, sent int64
		admitted    int // of 1 job that can start and 100 early ones
	}{
		"ample":           {rate: 10_000, daily: 10_000, admitted: 101},
		"5% of the burst": {rate: 400, admitted: 10},
		"low rate":        {rate: 1, admitted: 1},
		"nearly full":     {daily: 10_000, sent: 9_000, admitted: 1},
	} {
		limits := &store.TenantLimits{Tenant: "a", Rate: c.rate, Quotas: map[string]store.Quota{"EMAIL": {Daily: c.daily}}}
		requests := make([]Request, 101)
		for i := range requests {
			requests[i] = Request{Claimed: &store.Claimed{ID: uuid.New(), Tenant: "a", Channel: "EMAIL"}, Token: uuid.New(), Limits: limits, Early: i > 0}
		}
		state := StateFor(requests...)
		state.Now = leapNoon
		for _, use := range state.Quotas {
			use.Sent = map[store.Day]int64{store.DayOf(leapNoon): c.sent}
		}
		changes, admitted := Decide(state, requests, 0), 0
		for _, r := range requests {
			require.False(t, r.OverQuota, name)
			if r.RetryAt.IsZero() {
				admitted++
			}
		}
		require.Equal(t, c.admitted, admitted, name)
		if c.daily > 0 {
			require.Len(t, changes.Insert, admitted, name)
		}
		for _, b := range state.Rates {
			require.Zero(t, b.RetryAt, "%s: other workers must not be told to wait", name)
		}
	}
}

// The tenant's change has an earlier timestamp than the defaults, but commits after them.
func TestRefusalUnderOutdatedLimitsHoldsNothing(t *testing.T) {
	t.Parallel()
	var ls Limits
	ls.Put(store.TenantLimits{UpdatedAt: leapNoon, Quotas: map[string]store.Quota{"EMAIL": {Daily: 1}}})
	outdated := ls.Of("acme")
	ls.Put(store.TenantLimits{Tenant: "acme", UpdatedAt: leapNoon.Add(-time.Millisecond), Quotas: map[string]store.Quota{"EMAIL": {Daily: 9}}})
	ls.Hold(outdated, "EMAIL", 2, leapNoon.Add(time.Hour))
	require.False(t, ls.Held("acme", "EMAIL", 2, leapNoon))
	ls.Hold(ls.Of("acme"), "EMAIL", 2, leapNoon.Add(time.Hour))
	require.True(t, ls.Held("acme", "EMAIL", 2, leapNoon))
}
